package io.wardlock;

import io.wardlock.internal.Blocking;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;

/** Work that guarded code has started, and returns as a future. */
final class Deferred {
    private Deferred() {
    }

    /** Returns a future that completes like {@code result}, or null if that is no future or has completed. */
    static CompletableFuture<Object> of(Object result, Executor workers) {
        var end = endOf(result, workers);
        return end.isDone() ? null : end;
    }

    /** Returns work that ends only when the future that it may return has completed. */
    static <G extends Guard, T, E extends Exception> Locker.Work<G, T, E> awaiting(Locker.Work<G, T, E> work) {
        return guard -> {
            var result = work.run(guard);
            awaitEnd(result, guard);
            return result;
        };
    }

    /** Returns a job that ends like the future that it returns. */
    static <E extends Exception> Locker.Action<E> joining(Locker.Work<HeldLock, ?, E> job) {
        return lock -> {
            var end = awaitEnd(job.run(lock), lock);
            switch (WardlockException.unwrap(end.handle((_, error) -> error).join())) {
                case null -> { }
                case RuntimeException unchecked -> throw unchecked;
                case Error error -> throw error;
                case Throwable checked -> throw new CompletionException(checked);
            }
        };
    }

    private static CompletableFuture<Object> awaitEnd(Object result, Guard guard) {
        var end = endOf(result, guard.session.loop.workers());
        // Cancelling a future does not stop the work behind it.
        Blocking.awaitUninterruptibly(end, Long.MAX_VALUE);
        return end;
    }

    /** Returns a future that completes like {@code result}, or one that is complete if that is no future. */
    private static CompletableFuture<Object> endOf(Object result, Executor workers) {
        var end = new CompletableFuture<>();
        if (result instanceof CompletionStage<?> stage) {
            stage.whenComplete((value, error) -> complete(end, value, error));
        } else if (result instanceof Future<?> future) {
            Executor waiter = future.isDone() ? Runnable::run : workers;
            waiter.execute(() -> {
                try {
                    // For a future that is done, a pending interrupt must neither count as its failure nor get lost.
                    switch (future.state()) {
                        case SUCCESS -> end.complete(future.resultNow());
                        case FAILED -> end.completeExceptionally(future.exceptionNow());
                        case CANCELLED -> end.cancel(false);
                        default -> end.complete(future.get());
                    }
                } catch (ExecutionException | InterruptedException | RuntimeException e) {
                    end.completeExceptionally(e);
                }
            });
        } else {
            end.complete(result);
        }
        return end;
    }

    static void complete(CompletableFuture<Object> future, Object value, Throwable error) {
        if (error == null) {
            future.complete(value);
        } else {
            future.completeExceptionally(error);
        }
    }
}
