package io.wardlock;

import java.time.Duration;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;

/** Turns futures into blocking calls. Errors are thrown as copies, so that they have the caller's stack trace. */
final class Futures {
    private Futures() {
    }

    /** Waits for the result. An interrupt fails the future, which cancels the work behind it. */
    static <T> T await(CompletableFuture<T> future) {
        try {
            return future.get();
        } catch (InterruptedException e) {
            future.completeExceptionally(interrupted(e));
            // A result that won the race is returned, because it may be a lock.
            return join(future);
        } catch (ExecutionException | CancellationException e) {
            throw WardlockException.from(e).copy();
        }
    }

    /** Waits for the result, even if the thread is interrupted. */
    static <T> T join(CompletableFuture<T> future) {
        try {
            return future.join();
        } catch (CompletionException | CancellationException e) {
            throw WardlockException.from(e).copy();
        }
    }

    /** Waits for a limited time, even if the thread is interrupted, and throws the future's error if it has one. */
    static void join(CompletableFuture<?> future, Duration limit) {
        var end = Moment.in(limit);
        boolean interrupted = false;
        while (!future.isDone() && !end.hasPassed()) {
            try {
                future.get(end.nanosLeft(), TimeUnit.NANOSECONDS);
            } catch (InterruptedException e) {
                interrupted = true;
            } catch (ExecutionException | TimeoutException e) {
                break;
            }
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
        if (future.isDone()) {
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
