package io.wardlock;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;

/** Feeds the log and the event listener. Either may block or throw, so each has a thread and a bounded queue. */
final class Reporter {
    /** The minimum time between two warnings of a failure that lasts. */
    static final Duration WARNING_INTERVAL = Duration.ofMinutes(1);
    private static final int MAX_QUEUED = 4096;

    private final Executor logs;
    private final Executor events;
    private final Consumer<ClientEvent> listener;
    private final Supplier<UnaryOperator<Runnable>> contexts;

    /** Creates a reporter. The listener may be null. */
    Reporter(Workers workers, Consumer<ClientEvent> listener, Supplier<UnaryOperator<Runnable>> contexts) {
        this.logs = workers.adopt("wardlock-log", queue());
        this.events = workers.adopt("wardlock-events", queue());
        this.listener = listener;
        this.contexts = contexts;
    }

    /** Logs a message. The cause may be null. */
    void log(Level level, String message, Throwable cause) {
        logs.execute(() -> {
            try {
                System.getLogger("io.wardlock").log(level, message, cause);
            } catch (RuntimeException | Error e) {
                // There is no place to report a log that fails.
            }
        });
    }

    /** Returns what runs the listener in the context of the current thread. */
    UnaryOperator<Runnable> captureContext() {
        return listener == null ? UnaryOperator.identity() : contexts.get();
    }

    void emit(Supplier<ClientEvent> source) {
        emit(UnaryOperator.identity(), source);
    }

    void emit(UnaryOperator<Runnable> context, Supplier<ClientEvent> source) {
        if (listener != null) {
            var event = source.get();
            events.execute(() -> {
                try {
                    context.apply(() -> listener.accept(event)).run();
                } catch (RuntimeException | Error e) {
                    log(Level.WARNING, "the event listener failed on " + event, e);
                }
            });
        }
    }

    private static ThreadPoolExecutor queue() {
        return new ThreadPoolExecutor(1, 1, 0, TimeUnit.SECONDS, new LinkedBlockingQueue<>(MAX_QUEUED),
                new ThreadPoolExecutor.DiscardPolicy());
    }
}
