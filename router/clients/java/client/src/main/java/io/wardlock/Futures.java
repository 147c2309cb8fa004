package io.wardlock;

import io.wardlock.internal.Blocking;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

/** Turns futures into blocking calls. Errors are thrown as copies, so that they have the caller's stack trace. */
final class Futures {
    /** The time for which a caller that has given up still waits for a release. */
    private static final Duration GRACE = Duration.ofMillis(50);

    private Futures() {
    }

    /** Waits for the result. An interrupt fails the future, which cancels the work behind it. */
    static <T> T await(CompletableFuture<T> future) {
        try {
            Blocking.await(future, Long.MAX_VALUE);
        } catch (InterruptedException e) {
            future.completeExceptionally(interrupted(e));
        } catch (RuntimeException | Error e) {
            if (future.completeExceptionally(e)) {
                throw e;
            }
        }
        // A result that won the race is returned, because it may be a lock.
        return join(future);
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
     * Waits for a step that also finishes in the background, and returns whether it has. An interrupt shortens the
     * wait, and stays in the thread's status.
     */
    static boolean awaitCleanUp(CompletableFuture<?> step, boolean isHurried) {
        if (!isHurried) {
            try {
                return Blocking.await(step, Call.GIVE_UP.toNanos());
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        }
        return Blocking.awaitUninterruptibly(step, GRACE.toNanos());
    }

    static CompletableFuture<Void> all(Stream<? extends CompletableFuture<?>> futures) {
        return CompletableFuture.allOf(futures.toArray(CompletableFuture<?>[]::new));
    }

    /** Restores the thread's interrupt status, and returns the error for it. */
    static WardlockException interrupted(InterruptedException cause) {
        Thread.currentThread().interrupt();
        return WardlockException.of("cancelled", "the thread was interrupted", cause);
    }
}
