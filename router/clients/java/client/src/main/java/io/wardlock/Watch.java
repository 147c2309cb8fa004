package io.wardlock;

import com.google.gson.JsonObject;
import io.wardlock.internal.Blocking;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.ExecutionException;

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
 * <p>A watch fetches events only while you ask for them, so a slow reader needs no memory. One thread at a time may
 * read it, and any thread may close it.
 */
public final class Watch implements AutoCloseable {
    /** A short wait reveals a dead connection soon, and keeps the age of a cache low. */
    private static final Duration PAGE_WAIT = Duration.ofSeconds(4);
    /** The gateway reads this many events from each shard, so only a shorter page has all that there are. */
    private static final int PAGE_SIZE = 256;

    private final Wardlock client;
    private final String query;
    private final Queue<Event> events = new ArrayDeque<>();
    /** The token after the last page that was delivered completely, and that after {@link #events} (rule 8). */
    private volatile String token;
    private String next;
    private Moment completeAt;
    private volatile Call request;
    private volatile boolean closed;

    private Watch(Wardlock client, String query, String since) {
        this.client = client;
        this.query = query;
        next = since != null ? since : currentToken();
        token = next;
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
        var open = request;
        if (open != null) {
            open.result.completeExceptionally(WardlockException.closed());
        }
    }

    /** Waits for the next page. It is empty if there was no event, or no service. */
    List<Event> nextPage() {
        fetch(Moment.in(Moment.FOREVER));
        var page = List.copyOf(events);
        events.clear();
        return page;
    }

    /** Returns a time up to which the last page has all events, or null if more events may have been waiting. */
    Moment completeAt() {
        return completeAt;
    }

    /** Tries to fetch a page. Returns false if the time has run out; the request then stays open for the next call. */
    private boolean fetch(Moment end) {
        if (request == null) {
            var path = query + "limit=" + PAGE_SIZE + "&wait=" + PAGE_WAIT.toSeconds() + "&since=" + Json.escape(next);
            request = new Call("GET", path, null, Moment.FOREVER).waiting(PAGE_WAIT).in(Outbox.Lane.URGENT);
            client.send(request);
        }
        if (closed) {
            close();
            throw WardlockException.closed();
        }
        var call = request;
        try {
            if (!Blocking.await(call.result, end.nanosLeft())) {
                return false;
            }
            accept(call, call.result.get());
            return true;
        } catch (InterruptedException e) {
            throw Futures.interrupted(e);
        } catch (ExecutionException e) {
            request = null;
            var error = WardlockException.from(e).copy();
            if (error instanceof UnavailableException || error.is("tls") || error.is("no-socket")) {
                return true;
            }
            if (error instanceof WatchGapException) {
                next = error.field("resume").orElseGet(this::currentToken);
                token = next;
            }
            throw error;
        }
    }

    private void accept(Call call, JsonObject page) {
        request = null;
        events.addAll(Json.list(page, "events", Event::new));
        next = Json.string(page, "next");
        completeAt = events.size() < PAGE_SIZE ? call.lastSent : null;
        if (events.isEmpty()) {
            token = next;
        }
    }

    private String currentToken() {
        return Json.string(Futures.await(client.read(query + "wait=0")), "next");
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
            return new Watch(client, "/watch?" + String.join("&", parameters) + "&", since);
        }
    }
}
