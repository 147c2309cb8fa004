package io.wardlock;

import io.wardlock.internal.Blocking;
import java.time.Duration;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.stream.Stream;

/** Turns futures into blocking calls. Errors are thrown as copies, so that they have the caller's stack trace. */
final class Futures {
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
        try {
            return future.join();
        } catch (CompletionException | CancellationException e) {
            throw WardlockException.from(e).copy();
        }
    }

    /** Waits for a limited time, even if the thread is interrupted, and throws the future's error if it has one. */
    static void join(CompletableFuture<?> future, Duration limit) {
        if (Blocking.awaitUninterruptibly(future, limit.toNanos())) {
            join(future);
        }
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
