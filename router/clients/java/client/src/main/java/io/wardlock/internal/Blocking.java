package io.wardlock.internal;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;

/**
 * Waits for futures. It is not part of the API.
 *
 * <p>In a fork-join pool, a future's own {@code get} and {@code join} run other tasks meanwhile, which may ask for a
 * lock that the thread holds. They also throw when the pool cannot add a thread, and would leave the acquire running.
 */
public final class Blocking {
    private Blocking() {
    }

    /** Waits until the future is done or the time has run out, and returns whether it is done. */
    public static boolean await(CompletableFuture<?> future, long nanos) throws InterruptedException {
        if (future.isDone()) {
            return true;
        } else if (Thread.interrupted()) {
            throw new InterruptedException();
        } else if (nanos <= 0) {
            return false;
        }
        var done = new CountDownLatch(1);
        future.whenComplete((value, error) -> done.countDown());
        var blocker = new ForkJoinPool.ManagedBlocker() {
            private boolean began;

            @Override
            public boolean block() throws InterruptedException {
                began = true;
                done.await(nanos, TimeUnit.NANOSECONDS);
                return true;
            }

            @Override
            public boolean isReleasable() {
                return future.isDone();
            }
        };
        try {
            ForkJoinPool.managedBlock(blocker);
        } catch (RejectedExecutionException | InterruptedException e) {
            // The pool refuses the wait when it is full or shutting down.
            if (blocker.began) {
                throw e;
            }
            blocker.block();
        }
        return future.isDone();
    }

    /** Like {@link #await}, but an interrupt only stays in the thread's status. */
    public static boolean awaitUninterruptibly(CompletableFuture<?> future, long nanos) {
        long start = System.nanoTime();
        boolean interrupted = false;
        try {
            while (true) {
                try {
                    return await(future, nanos - (System.nanoTime() - start));
                } catch (InterruptedException e) {
                    interrupted = true;
                }
            }
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }
}
