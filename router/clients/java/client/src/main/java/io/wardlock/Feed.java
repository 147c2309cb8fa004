package io.wardlock;

import com.google.gson.JsonObject;
import io.wardlock.internal.Blocking;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;

/**
 * The updates that a call with several answers brings: the pages of a watch, or the states of a prefix (rule 8).
 *
 * <p>The loop adds whole updates, and one thread at a time takes them. Every attempt continues from the token of the
 * last one that was kept. If the reader falls behind, the call is given up until it has taken them all.
 */
final class Feed implements AutoCloseable {
    /**
     * Describes the answers of a call.
     *
     * @param tokenField the field that ends an update
     * @param firstSilence the silence before the first answer after which the gateway is considered dead
     * @param silence the same between two answers
     * @param canStartOver whether a call without a token makes up for all that was missed
     * @param follows whether a call that the gateway ends must be made again
     */
    record Shape(String tokenField, Duration firstSilence, Duration silence, boolean canStartOver, boolean follows) {
        /** The gateway pauses for up to 20 s. */
        static final Shape EVENTS = new Shape("next", Duration.ofSeconds(25), Duration.ofSeconds(25), false, true);
        /** The gateway pauses for 4 s, and then asks the shards. */
        static final Shape CONFIRMED_EVENTS =
                new Shape("next", Duration.ofSeconds(15), Duration.ofSeconds(15), false, true);
        /** The gateway allows 60 s for a large read. */
        static final Shape VALUES = new Shape("token", Duration.ofSeconds(65), Duration.ofSeconds(25), true, true);
        static final Shape SNAPSHOT = new Shape("token", VALUES.firstSilence, VALUES.silence, true, false);
    }

    private record Kept(Update update, long bytes) {
    }

    /** The update that crosses this bound is still kept, or a larger one would never arrive. */
    private static final long MAX_KEPT_BYTES = 4 << 20;

    private final Wardlock client;
    private final Shape shape;
    private final String path;

    // The monitor guards these.
    private final Queue<Kept> kept = new ArrayDeque<>();
    private long keptBytes;
    private String since;
    private Call call;
    private CompletableFuture<Void> news = new CompletableFuture<>();
    private boolean closed;

    /** Makes no call yet. The path has a query, and {@code since} may be null. */
    Feed(Wardlock client, Shape shape, String path, String since) {
        this.client = client;
        this.shape = shape;
        this.path = path;
        this.since = since;
    }

    /** Waits for the first update. That fails like any other read, which closes the feed. */
    Update first(Duration timeout) {
        try {
            open(timeout);
            return take(Moment.in(Moment.FOREVER)).orElseThrow();
        } catch (RuntimeException e) {
            close();
            throw e;
        }
    }

    /** Returns a future that completes when there is an update to take, or a call to make again. */
    synchronized CompletableFuture<Void> news() {
        boolean isQuiet = kept.isEmpty() && call != null && !call.result.isDone();
        news = isQuiet ? new CompletableFuture<>() : CompletableFuture.completedFuture(null);
        return news;
    }

    /** Waits for the next update, however long the cluster is unavailable. */
    Update next() {
        return poll(Moment.in(Moment.FOREVER)).orElseThrow();
    }

    /** Like {@link #next}, but returns nothing at {@code end}. The call then stays open. */
    Optional<Update> poll(Moment end) {
        while (true) {
            try {
                return take(end);
            } catch (WardlockException e) {
                if (!(e instanceof UnavailableException || e.is("tls") || e.is("no-socket"))) {
                    startOverIfPossible();
                    throw e;
                }
            }
        }
    }

    /** Waits for the next update, and returns it with all that have arrived behind it. */
    List<Update> nextBatch() {
        var batch = new ArrayList<>(List.of(next()));
        synchronized (this) {
            while (!kept.isEmpty()) {
                batch.add(remove());
            }
        }
        return batch;
    }

    /** Gives up the call. A thread that waits for an update fails with the code {@code closed}. */
    @Override
    public synchronized void close() {
        closed = true;
        kept.clear();
        if (call != null) {
            call.result.complete(null);
            call = null;
        }
    }

    private Optional<Update> take(Moment end) {
        while (true) {
            CompletableFuture<Void> awaited;
            synchronized (this) {
                if (closed) {
                    throw WardlockException.closed();
                } else if (!kept.isEmpty()) {
                    return Optional.of(remove());
                }
                awaited = expectNews();
            }
            try {
                if (!Blocking.await(awaited, end.nanosLeft())) {
                    return Optional.empty();
                }
            } catch (InterruptedException e) {
                throw Futures.interrupted(e);
            }
        }
    }

    private Update remove() {
        var oldest = kept.remove();
        keptBytes -= oldest.bytes();
        return oldest.update();
    }

    /** Makes sure that a call is open, or throws the error of the last one. */
    private CompletableFuture<Void> expectNews() {
        news = new CompletableFuture<>();
        if (call != null && call.result.isDone()) {
            var ended = call;
            call = null;
            Futures.join(ended.result);
        }
        if (call == null) {
            open(Moment.FOREVER);
        }
        return news;
    }

    private synchronized void open(Duration timeout) {
        if (closed) {
            throw WardlockException.closed();
        }
        var opened = new Call("GET", path, null, timeout).attaching(List.of()).in(Outbox.Lane.URGENT);
        opened.receiver = new Collector(opened);
        client.send(opened);
        call = opened;
        opened.result.whenComplete((response, error) -> onEnded(opened, response, error));
    }

    private void onEnded(Call ended, JsonObject lastAnswer, Throwable error) {
        continueAfter(ended, lastAnswer, error).complete(null);
    }

    /** Returns the future that the reader waits for. */
    private synchronized CompletableFuture<Void> continueAfter(Call ended, JsonObject lastAnswer, Throwable error) {
        if (error != null && WardlockException.from(error).is("closed")) {
            close();
        } else if (lastAnswer != null && ended == call && shape.follows() && keptBytes <= MAX_KEPT_BYTES) {
            // If this waited for a busy reader, the cluster could drop the events behind the token meanwhile.
            open(Moment.FOREVER);
        }
        return news;
    }

    /** Other paths may be visible after a refusal, and no update from the old token would bring them. */
    private synchronized void startOverIfPossible() {
        if (shape.canStartOver()) {
            since = null;
        }
    }

    /** Puts the answers of one call together. It belongs to the loop. */
    private final class Collector implements Call.Receiver {
        private final Call own;
        private final List<Answer> parts = new ArrayList<>();

        Collector(Call own) {
            this.own = own;
        }

        @Override
        public String onAttempt() {
            parts.clear();
            synchronized (Feed.this) {
                return since == null ? path : path + "&since=" + Json.escape(since);
            }
        }

        @Override
        public Duration maxSilence(boolean hasAnswer) {
            return hasAnswer ? shape.silence() : shape.firstSilence();
        }

        @Override
        public void onAnswer(Answer answer) {
            var body = answer.body();
            synchronized (Feed.this) {
                if (keptBytes > MAX_KEPT_BYTES) {
                    own.result.complete(null);
                } else if (!own.result.isDone()) {
                    parts.add(answer);
                    var token = Json.string(body, shape.tokenField());
                    if (token != null) {
                        keep(new Update(List.copyOf(parts), token, completeAt(body)));
                    }
                }
            }
        }

        @Override
        public void onCredentialRefused() {
            startOverIfPossible();
        }

        private void keep(Update update) {
            long bytes = 0;
            for (var part : parts) {
                bytes += part.weight();
            }
            parts.clear();
            kept.add(new Kept(update, bytes));
            keptBytes += bytes;
            since = update.token();
            own.deadline = Moment.in(Moment.FOREVER);
            // A reader that woke up now would only block on the monitor.
            var awaited = news;
            client.loop().executeFirst(() -> awaited.complete(null));
        }

        private Moment completeAt(JsonObject body) {
            if (Json.string(body, "completeAfterMs") == null) {
                return null;
            }
            var claimed = own.lastSent.plus(Duration.ofMillis(Json.number(body, "completeAfterMs")));
            var now = Moment.now();
            return claimed.isBefore(now) ? claimed : now;
        }
    }
}
