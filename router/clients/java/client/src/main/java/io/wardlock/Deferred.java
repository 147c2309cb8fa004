package io.wardlock;

import io.wardlock.internal.Blocking;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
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
        if (result instanceof CompletionStage<?> stage) {
            var end = new CompletableFuture<>();
            stage.whenComplete((value, error) -> complete(end, value, error));
            return end.isDone() ? null : end;
        } else if (result instanceof Future<?> future && !future.isDone()) {
            var end = new CompletableFuture<>();
            workers.execute(() -> {
                try {
                    end.complete(future.get());
                } catch (ExecutionException | CancellationException | InterruptedException e) {
                    end.completeExceptionally(e);
                }
            });
            return end;
        }
        return null;
    }

    /** Returns work that ends only when the future that it may return has completed. */
    static <G extends Guard, T, E extends Exception> Locker.Work<G, T, E> awaiting(Locker.Work<G, T, E> work) {
        return guard -> {
            var result = work.run(guard);
            var end = of(result, guard.session.loop.workers());
            if (end != null) {
                // Cancelling a future does not stop the work behind it.
                Blocking.awaitUninterruptibly(end, Long.MAX_VALUE);
            }
            return result;
        };
    }

    static void complete(CompletableFuture<Object> future, Object value, Throwable error) {
        if (error == null) {
            future.complete(value);
        } else {
            future.completeExceptionally(error);
        }
    }
}
