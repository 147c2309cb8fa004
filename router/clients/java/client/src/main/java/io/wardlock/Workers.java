package io.wardlock;

import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * The threads of a client. None is shared with the application, which could keep it busy.
 *
 * <p>As an executor, it lets no task wait for one that blocks. But it adds only one thread at a time, so the callbacks
 * of 10,000 locks that are lost together need few threads.
 */
final class Workers implements Executor {
    private final List<ThreadPoolExecutor> executors = new ArrayList<>();
    private final Executor threads = adopt("wardlock-worker",
            new ThreadPoolExecutor(0, Integer.MAX_VALUE, 0, TimeUnit.SECONDS, new SynchronousQueue<>()));
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean adding = new AtomicBoolean();

    /** Gives an executor daemon threads that end when they are idle. */
    <T extends ThreadPoolExecutor> T adopt(String name, T executor) {
        executor.setThreadFactory(task -> {
            var daemon = new Thread(task, name);
            daemon.setDaemon(true);
            return daemon;
        });
        executor.setKeepAliveTime(2, TimeUnit.SECONDS);
        executor.allowCoreThreadTimeOut(true);
        executors.add(executor);
        return executor;
    }

    @Override
    public void execute(Runnable task) {
        tasks.add(task);
        addThread();
    }

    void close() {
        executors.forEach(executor -> executor.setKeepAliveTime(1, TimeUnit.MILLISECONDS));
    }

    private void addThread() {
        if (!tasks.isEmpty() && adding.compareAndSet(false, true)) {
            try {
                threads.execute(this::work);
            } catch (OutOfMemoryError e) {
                // The process is at its limit of threads. The tasks stay queued for the next thread that is free.
                adding.set(false);
            }
        }
    }

    private void work() {
        adding.set(false);
        for (var task = tasks.poll(); task != null; task = tasks.poll()) {
            addThread();
            task.run();
            // A callback's interrupt is not meant for the next one.
            Thread.interrupted();
        }
    }
}
