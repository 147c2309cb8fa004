package io.wardlock.overload;

import io.wardlock.UnavailableException;
import io.wardlock.Wardlock;
import io.wardlock.WardlockException;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;

/** One load on a client, and what becomes of its calls. Each call takes and releases a lock with a new name. */
final class Round {
    /** The ways in which a caller keeps its deadline. With none, the client refuses nothing. */
    enum Limit { NONE, WAIT, INTERRUPT }

    private static final Duration MAX_DELAY = Duration.ofMillis(100);
    private static final Duration LONG_WAIT = Duration.ofMinutes(1);
    private static final Duration TICK = Duration.ofMillis(1);
    private static final ScheduledThreadPoolExecutor TIMER =
            new ScheduledThreadPoolExecutor(1, Thread.ofPlatform().name("deadlines").daemon().factory());

    static {
        TIMER.setRemoveOnCancelPolicy(true);
    }

    final String prefix = "overload/" + UUID.randomUUID() + "/";
    final AtomicLong started = new AtomicLong();
    final AtomicLong inTime = new AtomicLong();
    final AtomicLong refused = new AtomicLong();
    final AtomicLong failed = new AtomicLong();
    final AtomicLong late = new AtomicLong();

    private final Wardlock client;
    private final Limit limit;
    private final Duration deadline;
    private final Duration length;
    private final long began = System.nanoTime();

    Round(Wardlock client, Limit limit, Duration deadline, Duration length) {
        this.client = client;
        this.limit = limit;
        this.deadline = deadline;
        this.length = length;
    }

    /** Starts calls at a steady rate, whatever becomes of the earlier ones. Each has its own virtual thread. */
    Round offer(double rate) {
        long offered = 0;
        try (var threads = Executors.newVirtualThreadPerTaskExecutor()) {
            for (long passed = 0; passed < length.toNanos(); passed = System.nanoTime() - began) {
                for (; offered < passed * rate / 1e9; offered++) {
                    // The deadline also covers the time until the thread runs.
                    long due = System.nanoTime() + deadline.toNanos();
                    threads.execute(() -> call(due));
                }
                LockSupport.parkNanos(TICK.toNanos());
            }
        }
        return this;
    }

    /** Has each of the callers make one call after another. */
    Round repeat(int callers) {
        try (var threads = Executors.newVirtualThreadPerTaskExecutor()) {
            for (int i = 0; i < callers; i++) {
                threads.execute(() -> {
                    for (long now = System.nanoTime(); now - began < length.toNanos(); now = System.nanoTime()) {
                        call(now + deadline.toNanos());
                        Thread.interrupted();
                    }
                });
            }
        }
        return this;
    }

    double rate() {
        return perSecond(inTime);
    }

    double perSecond(AtomicLong count) {
        return count.get() * 1e9 / length.toNanos();
    }

    private void call(long due) {
        WardlockException failure = null;
        try {
            lock(prefix + started.incrementAndGet(), due);
        } catch (WardlockException e) {
            failure = e;
        }
        long now = System.nanoTime();
        long delay = now - due;
        if (delay <= 0 && failure == null) {
            // The calls that end after the round would overstate its rate.
            inTime.addAndGet(now - began < length.toNanos() ? 1 : 0);
        } else if (delay <= 0 && failure instanceof UnavailableException) {
            refused.incrementAndGet();
        } else {
            failed.incrementAndGet();
        }
        if (delay > MAX_DELAY.toNanos()) {
            late.incrementAndGet();
        }
    }

    private void lock(String name, long due) {
        if (limit != Limit.INTERRUPT) {
            client.runWithLock(name, limit == Limit.WAIT ? deadline : LONG_WAIT, _ -> { });
            return;
        }
        var alarm = TIMER.schedule(Thread.currentThread()::interrupt, due - System.nanoTime(), TimeUnit.NANOSECONDS);
        try {
            client.runWithLock(name, _ -> { });
        } finally {
            alarm.cancel(false);
        }
    }
}
