package io.wardlock;

import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.Queue;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedTransferQueue;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TransferQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;

/**
 * Owns a client's state: its connection, its open calls and its sessions. Its tasks run one at a time. They never
 * block, and never run the application's code, which includes its log.
 *
 * <p>The client's own threads take turns at it, because waking another thread costs more than most tasks do. The reader
 * of the connection handles its answers, and the writer, if it is idle, runs the tasks that make its next message. A
 * thread that never blocks runs all others, and the alarms.
 *
 * <p>The executors are never shut down, because their threads end when they are idle. A call on a closed client
 * therefore takes the usual path, and fails there.
 */
final class Loop implements Executor {
    /** The timer does not count suspended time, so it must look at the clocks regularly (rule 2). */
    private static final long MAX_SLEEP_NANOS = TimeUnit.MILLISECONDS.toNanos(400);
    /** Deadlines that are close together share a tick. */
    private static final long MIN_SLEEP_NANOS = TimeUnit.MILLISECONDS.toNanos(2);
    /** When the two clocks have moved apart by more than this, every alarm is set anew. */
    private static final long MAX_DRIFT_MILLIS = 10;
    /** After this many tasks, alarms and responses get their turn, so a flood of calls delays no keep-alive. */
    private static final int MAX_BATCH_TASKS = 256;

    final Reporter reporter;
    private final Workers workers = new Workers();
    private final ScheduledThreadPoolExecutor executor =
            workers.adopt("wardlock-loop", new ScheduledThreadPoolExecutor(1));
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final Queue<Runnable> firstTasks = new ConcurrentLinkedQueue<>();
    /** It is fair, so that answers and alarms get their turn between two batches. */
    private final ReentrantLock turn = new ReentrantLock(true);
    private final AtomicBoolean batchQueued = new AtomicBoolean();
    private final TreeSet<Alarm> alarms = new TreeSet<>();
    private volatile TransferQueue<Runnable> preferred = new LinkedTransferQueue<>();
    private Future<?> timer;
    private long timerNanos;
    private long alarmsSet;
    private long clockOffset = clockOffset();

    Loop(Consumer<ClientEvent> listener, Supplier<UnaryOperator<Runnable>> contexts) {
        reporter = new Reporter(workers, listener, contexts);
        executor.setRemoveOnCancelPolicy(true);
    }

    @Override
    public void execute(Runnable task) {
        tasks.add(task);
        queueBatch();
    }

    /** Runs a task ahead of the backlog of {@link #execute}. */
    void executeFirst(Runnable task) {
        firstTasks.add(task);
        if (!turn.isHeldByCurrentThread()) {
            queueBatch();
        }
    }

    /** Runs a task on the current thread, which must be one of the client's, and then those that come first. */
    void takeTurn(Runnable task) {
        turn.lock();
        try {
            run(task);
            runFirstTasks();
        } finally {
            turn.unlock();
        }
    }

    /** Hands each batch of tasks to the thread that takes from this queue, if that is waiting. */
    void prefer(TransferQueue<Runnable> jobs) {
        preferred = jobs;
    }

    /** Returns the threads for callbacks of the application, and for all else that may block. */
    Executor workers() {
        return workers;
    }

    /** Passes the result or the error of a future to a handler, on the loop. A cancel thus passes the new calls. */
    <T> void whenDone(CompletableFuture<T> future, BiConsumer<T, WardlockException> handler) {
        future.handle((value, error) -> {
            Runnable task = () -> handler.accept(value, error == null ? null : WardlockException.from(error));
            if (turn.isHeldByCurrentThread()) {
                run(task);
            } else {
                executeFirst(task);
            }
            return null;
        });
    }

    /** Runs an action unless the future is done by {@code limit}. The JDK's timeouts share a thread with others. */
    void unlessDone(CompletableFuture<?> future, Moment limit, Runnable action) {
        var alarm = new Alarm(self -> {
            if (self.isDue(limit)) {
                action.run();
            }
        });
        alarm.ringBy(limit);
        whenDone(future, (value, error) -> alarm.cancel());
    }

    Alarm alarm(Runnable task) {
        return new Alarm(self -> task.run());
    }

    /** Drops all alarms, and lets all threads end as soon as they are idle. */
    void close() {
        alarms.clear();
        cancelTimer();
        workers.close();
    }

    /** Runs a task of the loop in place, and keeps its failure from all others. */
    void run(Runnable task) {
        try {
            task.run();
        } catch (RuntimeException | Error e) {
            reporter.log(Level.ERROR, "unexpected error in the Wardlock client", e);
        }
    }

    private void queueBatch() {
        if (!(tasks.isEmpty() && firstTasks.isEmpty()) && batchQueued.compareAndSet(false, true)) {
            Runnable batch = this::runBatch;
            if (!preferred.tryTransfer(batch)) {
                executor.execute(batch);
            }
        }
    }

    private void runBatch() {
        takeTurn(() -> {
            runFirstTasks();
            for (int i = 0; i < MAX_BATCH_TASKS && !tasks.isEmpty(); i++) {
                run(tasks.remove());
            }
        });
        batchQueued.set(false);
        queueBatch();
    }

    private void runFirstTasks() {
        for (var task = firstTasks.poll(); task != null; task = firstTasks.poll()) {
            run(task);
        }
    }

    private void tickWithin(long nanos) {
        long sleep = Math.clamp(nanos, MIN_SLEEP_NANOS, MAX_SLEEP_NANOS);
        long at = System.nanoTime() + sleep;
        if (timer == null || at - timerNanos < 0) {
            cancelTimer();
            timerNanos = at;
            timer = executor.schedule(() -> takeTurn(this::tick), sleep, TimeUnit.NANOSECONDS);
        }
    }

    private void cancelTimer() {
        if (timer != null) {
            timer.cancel(false);
            timer = null;
        }
    }

    private void tick() {
        // Another timer may have been set while this one was waiting for its turn.
        cancelTimer();
        boolean drifted = Math.abs(clockOffset() - clockOffset) > MAX_DRIFT_MILLIS;
        if (drifted) {
            clockOffset = clockOffset();
        }
        long now = System.nanoTime();
        var due = new ArrayList<Alarm>();
        for (var alarm : alarms) {
            if (!drifted && alarm.nanos - now > 0) {
                break;
            }
            due.add(alarm);
        }
        due.forEach(Alarm::ring);
        if (!alarms.isEmpty()) {
            tickWithin(alarms.first().nanos - System.nanoTime());
        }
    }

    private static long clockOffset() {
        return System.currentTimeMillis() - System.nanoTime() / 1_000_000;
    }

    /** Runs a task by the earliest deadline of one object. It can ring early, so the task asks {@link #isDue}. */
    final class Alarm implements Comparable<Alarm> {
        private final Consumer<Alarm> task;
        private long nanos;
        /** Orders alarms with the same time; 0 while it is not set. */
        private long number;

        private Alarm(Consumer<Alarm> task) {
            this.task = task;
        }

        /** Returns whether the moment has passed. If it has not, the alarm rings when it does. */
        boolean isDue(Moment moment) {
            boolean due = moment.hasPassed();
            if (!due) {
                ringBy(moment);
            }
            return due;
        }

        void ringBy(Moment moment) {
            long left = moment.nanosLeft();
            long at = System.nanoTime() + left;
            if (number == 0 || at - nanos < 0) {
                cancel();
                nanos = at;
                number = ++alarmsSet;
                alarms.add(this);
                tickWithin(left);
            }
        }

        void cancel() {
            if (number != 0) {
                alarms.remove(this);
                number = 0;
            }
        }

        private void ring() {
            if (number != 0) {
                cancel();
                run(() -> task.accept(this));
            }
        }

        @Override
        public int compareTo(Alarm other) {
            return Long.signum(nanos != other.nanos ? nanos - other.nanos : number - other.number);
        }
    }
}
