package io.wardlock;

import io.wardlock.internal.Blocking;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.function.BooleanSupplier;
import java.util.stream.Stream;

/** Turns futures into blocking calls. Errors are thrown as copies, so that they have the caller's stack trace. */
final class Futures {
    /** The cause of a cancellation. Its stack trace would only repeat that of the error. */
    private static final class Interrupt extends InterruptedException {
        private static final long serialVersionUID = 1L;

        @Override
        public Throwable fillInStackTrace() {
            return this;
        }
    }

    private static final String INTERRUPTED = "the thread was interrupted";
    /** The time for which a caller that has given up still waits for a release. */
    private static final Duration GRACE = Duration.ofMillis(50);

    private Futures() {
    }

    /** Waits for the result. An interrupt fails the future, which cancels the work behind it. */
    static <T> T await(CompletableFuture<T> future) {
        return await(future, () -> false);
    }

    /** Waits for the result. While {@code isOverloaded}, the error for an interrupt saves the cost of a stack trace. */
    static <T> T await(CompletableFuture<T> future, BooleanSupplier isOverloaded) {
        try {
            Blocking.park(future, Long.MAX_VALUE);
        } catch (RuntimeException | Error e) {
            if (future.completeExceptionally(e)) {
                throw e;
            }
        }
        cancelIfInterrupted(future, isOverloaded);
        // A result that won the race is returned, because it may be a lock.
        return join(future);
    }

    /** Fails a future that is not done, and throws its error, if the thread is interrupted. */
    static void cancelIfInterrupted(CompletableFuture<?> future, BooleanSupplier isOverloaded) {
        if (!future.isDone() && Thread.currentThread().isInterrupted()) {
            var cancelled = isOverloaded.getAsBoolean()
                    ? new WardlockException("cancelled", INTERRUPTED, new Interrupt())
                    : WardlockException.of("cancelled", INTERRUPTED, new Interrupt());
            if (future.completeExceptionally(cancelled)) {
                throw cancelled;
            }
        }
    }

    /** Waits for the result, even if the thread is interrupted. */
    static <T> T join(CompletableFuture<T> future) {
        Blocking.awaitUninterruptibly(future, Long.MAX_VALUE);
        // The future's own join would make one more exception, which is costly in an overload.
        return switch (future.state()) {
            case SUCCESS -> future.resultNow();
            case FAILED -> throw WardlockException.from(future.exceptionNow()).copy();
            default -> throw WardlockException.of("cancelled", "the call was cancelled", null);
        };
    }

    /**
     * Waits up to {@code nanos} for a step that also finishes in the background, and returns whether it has. An
     * interrupt shortens the wait, and stays in the thread's status.
     */
    static boolean awaitCleanUp(CompletableFuture<?> step, long nanos, boolean isHurried) {
        if (!isHurried && Blocking.park(step, nanos)) {
            return true;
        }
        boolean hasGivenUp = isHurried || Thread.currentThread().isInterrupted();
        return hasGivenUp && Blocking.awaitUninterruptibly(step, GRACE.toNanos());
    }

    static CompletableFuture<Void> all(Stream<? extends CompletableFuture<?>> futures) {
        return CompletableFuture.allOf(futures.toArray(CompletableFuture<?>[]::new));
    }

    /** Restores the thread's interrupt status, and returns the error for it. */
    static WardlockException interrupted(InterruptedException cause) {
        Thread.currentThread().interrupt();
        return WardlockException.of("cancelled", INTERRUPTED, cause);
    }
}
