package io.wardlock;

import java.lang.System.Logger.Level;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;

/**
 * The thread that owns a client's state: its connection, its open calls and its sessions. It never blocks, and never
 * runs the application's code.
 *
 * <p>There is one timer. At each tick every part asks {@link #isDue} about its deadlines, and the earliest of them sets
 * the next tick. So a call that is answered in time costs no timer.
 *
 * <p>The executors are never shut down, because their threads end when they are idle. A call on a closed client
 * therefore takes the usual path, and fails there.
 */
final class Loop implements Executor {
    static final System.Logger LOG = System.getLogger("io.wardlock");

    /** The timer does not count suspended time, so it must look at the clocks regularly (rule 2). */
    private static final long MAX_SLEEP_NANOS = TimeUnit.MILLISECONDS.toNanos(400);
    /** Deadlines that are close together share a tick. */
    private static final long MIN_SLEEP_NANOS = TimeUnit.MILLISECONDS.toNanos(2);

    private final Executor workers = new ThreadPoolExecutor(
            0, Integer.MAX_VALUE, 2, TimeUnit.SECONDS, new SynchronousQueue<>(), daemons("wardlock-worker"));
    private final ScheduledThreadPoolExecutor executor = new ScheduledThreadPoolExecutor(1, daemons("wardlock-loop"));
    private final Runnable onTick;
    private volatile Thread thread;
    private Future<?> timer;
    private long timerNanos;

    Loop(Runnable onTick) {
        this.onTick = onTick;
        executor.setRemoveOnCancelPolicy(true);
        executor.setKeepAliveTime(2, TimeUnit.SECONDS);
        executor.allowCoreThreadTimeOut(true);
    }

    @Override
    public void execute(Runnable task) {
        executor.execute(() -> run(task));
    }

    /** Returns the threads for callbacks of the application, and for all else that may block. */
    Executor workers() {
        return workers;
    }

    /** Passes the result or the error of a future to a handler, on the loop. */
    <T> void whenDone(CompletableFuture<T> future, BiConsumer<T, WardlockException> handler) {
        future.whenComplete((value, error) -> {
            Runnable task = () -> handler.accept(value, error == null ? null : WardlockException.from(error));
            if (Thread.currentThread() == thread) {
                run(task);
            } else {
                execute(task);
            }
        });
    }

    /** Returns whether the moment has passed. If it has not, there is a tick when it does. */
    boolean isDue(Moment moment) {
        long left = moment.nanosLeft();
        if (left > 0) {
            tickWithin(left);
        }
        return left <= 0;
    }

    void tickBy(Moment moment) {
        tickWithin(moment.nanosLeft());
    }

    private void tickWithin(long nanos) {
        long sleep = Math.max(MIN_SLEEP_NANOS, Math.min(nanos, MAX_SLEEP_NANOS));
        long at = System.nanoTime() + sleep;
        if (timer != null) {
            if (timerNanos - at <= 0) {
                return;
            }
            timer.cancel(false);
        }
        timerNanos = at;
        timer = executor.schedule(() -> {
            timer = null;
            run(onTick);
        }, sleep, TimeUnit.NANOSECONDS);
    }

    private void run(Runnable task) {
        thread = Thread.currentThread();
        try {
            task.run();
        } catch (RuntimeException e) {
            LOG.log(Level.ERROR, "unexpected error in the Wardlock client", e);
            tickWithin(MAX_SLEEP_NANOS);
        }
    }

    private static ThreadFactory daemons(String name) {
        return task -> {
            var daemon = new Thread(task, name);
            daemon.setDaemon(true);
            return daemon;
        };
    }
}
