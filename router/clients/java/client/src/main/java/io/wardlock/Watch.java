package io.wardlock;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Queue;

/**
 * The events of some names. You get each event once, and those of one name in order, also across outages.
 *
 * <pre>{@code
 * try (var watch = client.watch().prefix(Kind.CONFIG, "payments/").open()) {
 *     while (true) {
 *         apply(watch.next());
 *     }
 * }
 * }</pre>
 *
 * <p>A watch keeps a few megabytes of events for a slow reader, and fetches the rest when that has caught up. One
 * thread at a time may read it, and any thread may close it.
 */
public final class Watch implements AutoCloseable {
    private final Wardlock client;
    private final String path;
    private final Queue<Event> events = new ArrayDeque<>();
    /** The token after the last page that was delivered completely, and that after {@link #events} (rule 8). */
    private volatile String token;
    private String next;
    private volatile Feed feed;
    private volatile boolean closed;

    private Watch(Wardlock client, String path, String since) {
        this.client = client;
        this.path = path;
        start(since);
    }

    /**
     * Waits for the next event, however long the cluster is unavailable.
     *
     * @throws WatchGapException if events were missed; the next call continues after the gap
     * @throws WardlockException with the code {@code closed} if the watch or its client is closed
     */
    public Event next() {
        return poll(Moment.FOREVER).orElseThrow();
    }

    /** Like {@link #next()}, but returns nothing if there is no event within {@code timeout}. */
    public Optional<Event> poll(Duration timeout) {
        var end = Moment.in(timeout);
        while (events.isEmpty() || closed) {
            if (!fetch(end)) {
                return Optional.empty();
            }
        }
        var event = events.remove();
        if (events.isEmpty()) {
            token = next;
        }
        return Optional.of(event);
    }

    /**
     * Returns a watch token from which another watch can {@linkplain Builder#since continue}, as after a restart. That
     * one misses nothing, but may repeat the latest events.
     */
    public String token() {
        return token;
    }

    /** Ends the watch. A thread that waits for an event fails with the code {@code closed}. */
    @Override
    public void close() {
        closed = true;
        feed.close();
    }

    /** Continues from a token, or from the present if that is null. After a failure, the watch stays where it was. */
    private void start(String since) {
        var started = new Feed(client, Feed.Shape.EVENTS, path, since);
        // The events of a first page without a token are older than the watch.
        next = since != null ? since : started.first(client.timeout()).token();
        token = next;
        feed = started;
        if (closed) {
            started.close();
        }
    }

    /** Takes a page. Returns false if the time has run out. */
    private boolean fetch(Moment end) {
        try {
            var page = feed.poll(end);
            page.ifPresent(this::accept);
            return page.isPresent();
        } catch (WatchGapException gap) {
            start(gap.field("resume").orElse(null));
            throw gap;
        }
    }

    private void accept(Update page) {
        events.addAll(page.events());
        next = page.token();
        if (events.isEmpty()) {
            token = next;
        }
    }

    /** Describes a watch of up to 64 names and prefixes. Get one from {@link Wardlock#watch()}. */
    public static final class Builder {
        private final Wardlock client;
        private final List<String> parameters = new ArrayList<>();
        private Kind prefixKind;
        private String since;

        Builder(Wardlock client) {
            this.client = client;
        }

        /** Adds one name. */
        public Builder name(Kind kind, String name) {
            parameters.add(Json.name(kind) + "=" + Json.escape(name));
            return this;
        }

        /**
         * Adds all names that begin with {@code prefix}, which may be empty.
         *
         * @throws IllegalArgumentException if the watch already has a prefix of another kind
         */
        public Builder prefix(Kind kind, String prefix) {
            if (prefixKind == null) {
                parameters.add("kind=" + Json.name(kind));
                prefixKind = kind;
            } else if (kind != prefixKind) {
                throw new IllegalArgumentException("the prefixes of one watch must be of one kind");
            }
            parameters.add("prefix=" + Json.escape(prefix));
            return this;
        }

        /** Continues from a {@linkplain Watch#token() watch token}. By default the watch begins when it is opened. */
        public Builder since(String token) {
            since = Objects.requireNonNull(token, "token");
            return this;
        }

        /**
         * Opens the watch. It gets every change that begins after this method has returned.
         *
         * @throws IllegalStateException if it has neither a name nor a prefix
         */
        public Watch open() {
            if (parameters.isEmpty()) {
                throw new IllegalStateException("a watch needs a name or a prefix");
            }
            return new Watch(client, "/watch?" + String.join("&", parameters), since);
        }
    }
}
