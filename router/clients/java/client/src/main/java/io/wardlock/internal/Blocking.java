package io.wardlock.internal;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinWorkerThread;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.locks.LockSupport;

/**
 * Waits for futures. It is not part of the API.
 *
 * <p>In a fork-join pool, a future's own {@code get} and {@code join} run other tasks meanwhile, which may ask for a
 * lock that the thread holds. They also throw when the pool cannot add a thread, and would leave the acquire running.
 */
public final class Blocking {
    /** A longer wait has no limit. A limit costs a virtual thread a timer, and often a switch of threads. */
    private static final long MAX_TIMED_NANOS = Duration.ofDays(50 * 365).toNanos();

    private Blocking() {
    }

    /** Waits until the future is done or the time has run out, and returns whether it is done. */
    public static boolean await(CompletableFuture<?> future, long nanos) throws InterruptedException {
        if (park(future, nanos)) {
            return true;
        } else if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        return false;
    }

    /** Like {@link #await}, but an interrupt only stays in the thread's status. */
    public static boolean awaitUninterruptibly(CompletableFuture<?> future, long nanos) {
        long start = System.nanoTime();
        boolean interrupted = false;
        while (!park(future, nanos - (System.nanoTime() - start)) && Thread.interrupted()) {
            interrupted = true;
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
        return future.isDone();
    }

    /** Like {@link #await}, but an interrupt ends the wait without an exception, and stays in the thread's status. */
    public static boolean park(CompletableFuture<?> future, long nanos) {
        var thread = Thread.currentThread();
        if (future.isDone() || nanos <= 0 || thread.isInterrupted()) {
            return future.isDone();
        }
        future.handle((_, _) -> {
            LockSupport.unpark(thread);
            return null;
        });
        var blocker = new Parking(future, nanos, System.nanoTime());
        if (thread instanceof ForkJoinWorkerThread) {
            try {
                ForkJoinPool.managedBlock(blocker);
                return future.isDone();
            } catch (RejectedExecutionException | InterruptedException e) {
                // The pool refuses the wait when it is full or shutting down.
            }
        }
        blocker.block();
        return future.isDone();
    }

    private record Parking(CompletableFuture<?> future, long nanos, long start) implements ForkJoinPool.ManagedBlocker {
        @Override
        public boolean block() {
            for (long left = nanos; left > 0 && !isReleasable(); left = nanos - (System.nanoTime() - start)) {
                if (left > MAX_TIMED_NANOS) {
                    LockSupport.park(future);
                } else {
                    LockSupport.parkNanos(future, left);
                }
            }
            return true;
        }

        @Override
        public boolean isReleasable() {
            return future.isDone() || Thread.currentThread().isInterrupted();
        }
    }
}
