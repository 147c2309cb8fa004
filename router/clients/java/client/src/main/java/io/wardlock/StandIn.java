package io.wardlock;

import java.lang.reflect.Modifier;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ForkJoinTask;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.ScheduledFuture;

/** Makes the future that takes the place of one that guarded work has returned, and that can also report a loss. */
final class StandIn {
    private StandIn() {
    }

    /**
     * Returns a future that completes like {@code outcome}, and that has every type which the caller can have declared
     * for {@code original}. Returns null if there is no such future.
     */
    static Object of(Object original, CompletableFuture<Object> outcome) {
        var type = original.getClass();
        boolean isHidden = isInternalToJdk(type);
        if (type == CompletableFuture.class || isHidden && original instanceof CompletableFuture) {
            return outcome;
        } else if (original instanceof ScheduledFuture) {
            return null;
        } else if ((type == FutureTask.class || isHidden) && original instanceof FutureTask<?> task) {
            return new Task(task, outcome);
        } else if (isHidden && original instanceof ForkJoinTask<?> task) {
            return new PoolTask(task, outcome);
        }
        return null;
    }

    /** Ends a future that has no stand-in, so that it does not report a success after a loss. */
    static void fail(Object original, LockLostException loss) {
        if (original instanceof CompletableFuture<?> future) {
            future.completeExceptionally(loss);
        } else if (original instanceof Future<?> future) {
            future.cancel(true);
        }
    }

    private static boolean isInternalToJdk(Class<?> type) {
        var module = type.getModule();
        return module.isNamed() && module.getName().startsWith("java.")
                && !(Modifier.isPublic(type.getModifiers()) && module.isExported(type.getPackageName()));
    }

    private static final class Task extends FutureTask<Object> {
        private final FutureTask<?> original;

        Task(FutureTask<?> original, CompletableFuture<Object> outcome) {
            super(original, null);
            this.original = original;
            outcome.whenComplete((value, error) -> {
                switch (WardlockException.unwrap(error)) {
                    case null -> set(value);
                    case CancellationException _ -> super.cancel(false);
                    case Throwable failure -> setException(failure);
                }
            });
        }

        @Override
        public void run() {
            original.run();
        }

        @Override
        public boolean cancel(boolean mayInterrupt) {
            original.cancel(mayInterrupt);
            return super.cancel(false);
        }
    }

    @SuppressWarnings("serial")
    private static final class PoolTask extends ForkJoinTask<Object> {
        private final ForkJoinTask<?> original;
        private Object result;

        PoolTask(ForkJoinTask<?> original, CompletableFuture<Object> outcome) {
            this.original = original;
            outcome.whenComplete((value, error) -> {
                switch (WardlockException.unwrap(error)) {
                    case null -> complete(value);
                    case CancellationException _ -> super.cancel(false);
                    case Throwable failure -> completeExceptionally(failure);
                }
            });
        }

        @Override
        public Object getRawResult() {
            return result;
        }

        @Override
        protected void setRawResult(Object value) {
            result = value;
        }

        @Override
        protected boolean exec() {
            original.quietlyInvoke();
            return false;
        }

        @Override
        public boolean cancel(boolean mayInterrupt) {
            original.cancel(mayInterrupt);
            return super.cancel(false);
        }
    }
}
