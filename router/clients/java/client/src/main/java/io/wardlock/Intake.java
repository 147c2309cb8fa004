package io.wardlock;

import java.time.Duration;
import java.util.Deque;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BooleanSupplier;

/**
 * Hands the application's calls of one {@link Outbox.Lane} to the loop, as fast as its {@link Window} has room. A call
 * that waits here has no session, no request and no alarm yet, so refusing or cancelling it costs almost nothing.
 *
 * <p>Any thread may add a call, and only the loop takes one. Without a connection it holds nothing back, because the
 * {@link Transport} knows when and why the calls must fail then.
 */
final class Intake {
    /** A call of the application. */
    abstract static class Entry {
        private final CompletableFuture<?> result;
        private final long limitNanos;
        private final long waitNanos;
        private final long addedAt = System.nanoTime();
        /** The time that it has spent in the queue, once it has left. */
        private volatile long queuedNanos = Long.MAX_VALUE;

        /** Takes the time after which the call fails, and the time that its caller means to wait. */
        Entry(CompletableFuture<?> result, long limitNanos, long waitNanos) {
            this.result = result;
            this.limitNanos = limitNanos;
            this.waitNanos = waitNanos;
        }

        /** Runs on the loop, even if the caller has given up. */
        abstract void start();

        /** Runs on the loop, in place of {@link #start}. */
        abstract void refuse();

        private long age() {
            return System.nanoTime() - addedAt;
        }
    }

    /** A queue of this length keeps the window busy. */
    private static final int MAX_BACKLOG = 256;
    /** A call that is cancelled sooner has not suffered from the queue. */
    private static final long MIN_CANCEL_AGE_NANOS = Duration.ofMillis(20).toNanos();
    /** In an overload, a shorter wait counts as this long. */
    private static final long MIN_SHED_WAIT_NANOS = Duration.ofMillis(50).toNanos();
    /** The oldest call still gets one in so many places, so that a call without a deadline cannot starve. */
    private static final int PLACES_PER_OLDEST = 16;
    /** The pause between two searches for late calls, and what each queued call adds to it. */
    private static final Duration SWEEP_PAUSE = Duration.ofMillis(10);
    private static final long SWEEP_NANOS_PER_CALL = 8000;

    private final Loop loop;
    private final Window window;
    private final Overload overload;
    private final BooleanSupplier isConnected;
    private final Loop.Alarm sweepAlarm;
    private final Runnable drain = this::drain;
    private final Deque<Entry> entries = new ConcurrentLinkedDeque<>();
    private final AtomicInteger backlog = new AtomicInteger();
    /** Whether the loop will look at the queue without being told. */
    private final AtomicBoolean isAttended = new AtomicBoolean();
    /** Whether the queue waits for room in the window. */
    private volatile boolean isHeld;
    // These belong to the loop.
    private long lastHeldAt = System.nanoTime();
    private long places;

    Intake(Loop loop, Window window, BooleanSupplier isConnected) {
        this.loop = loop;
        this.window = window;
        this.overload = window.overload;
        this.isConnected = isConnected;
        this.sweepAlarm = loop.alarm(this::sweep);
    }

    /** Queues a call, or returns false if it has too little time for that. */
    boolean offer(Entry entry) {
        if (isHeld || isCrowded()) {
            if (isTooSlowFor(entry)) {
                return false;
            }
            entry.result.handle((_, error) -> onEnded(entry, error));
        }
        backlog.incrementAndGet();
        entries.addLast(entry);
        attend();
        return true;
    }

    /** Goes on if the window has room again. Only the loop may call this. */
    void resume() {
        if (isHeld && hasRoom()) {
            isHeld = false;
            lastHeldAt = System.nanoTime();
            loop.executeFirst(drain);
        }
    }

    private boolean isTooSlowFor(Entry entry) {
        long budget = budgetOf(entry);
        if (!overload.isShedding()) {
            var oldest = entries.peekFirst();
            return oldest != null && oldest.age() > budget / 4;
        } else if (isCrowded() && budget < Call.GIVE_UP.toNanos()) {
            overload.onRefused();
            return true;
        }
        return false;
    }

    /** Notices a caller that the queue has made give up. That is the only sign of a deadline which interrupts. */
    private Void onEnded(Entry entry, Throwable error) {
        boolean isCancelled = error instanceof WardlockException known ? known.is("cancelled") : error != null;
        long age = entry.age();
        if (isCancelled && age >= MIN_CANCEL_AGE_NANOS && entry.queuedNanos > age / 2) {
            overload.shed(age);
        }
        return null;
    }

    /** Returns the time that a call has. While none succeeds, the client cannot tell an overload from busy locks. */
    private long budgetOf(Entry entry) {
        if (!window.isMoving()) {
            return entry.limitNanos;
        }
        long minWait = overload.isShedding() ? MIN_SHED_WAIT_NANOS : Overload.MIN_WAIT_NANOS;
        return Math.min(entry.limitNanos, Math.max(entry.waitNanos, minWait));
    }

    private boolean isCrowded() {
        return backlog.get() > MAX_BACKLOG;
    }

    private boolean hasRoom() {
        return window.hasRoom() || !isConnected.getAsBoolean();
    }

    private void attend() {
        if (!isAttended.get() && !entries.isEmpty() && isAttended.compareAndSet(false, true)) {
            loop.execute(drain);
        }
    }

    private void drain() {
        // A longer run would keep answers and keep-alives waiting.
        for (int i = 0; i < MAX_BACKLOG && !entries.isEmpty(); i++) {
            if (!hasRoom()) {
                isHeld = true;
                setSweepAlarm();
                return;
            }
            var entry = next();
            leave(entry, isLate(entry));
        }
        isAttended.set(false);
        attend();
    }

    private Entry next() {
        var oldest = entries.getFirst();
        if (!overload.isShedding() || oldest.result.isDone()) {
            return entries.removeFirst();
        }
        // A call that is about as old as the others' deadline would be given up in flight.
        boolean isOldestDue = ++places % PLACES_PER_OLDEST == 0 && oldest.age() > 2 * overload.patienceNanos();
        return isOldestDue ? entries.removeFirst() : entries.removeLast();
    }

    /** Returns whether half of a call's time is gone, and begins to shed load when a quarter is. */
    private boolean isLate(Entry entry) {
        boolean wasHeldBack = isHeld || lastHeldAt - entry.addedAt > 0 || isCrowded();
        if (!wasHeldBack || entry.result.isDone()) {
            return false;
        }
        long budget = budgetOf(entry);
        long age = entry.age();
        if (age > budget / 4) {
            overload.shed(Math.min(budget, entry.waitNanos));
        }
        return age > budget / 2;
    }

    private void leave(Entry entry, boolean isLate) {
        backlog.decrementAndGet();
        entry.queuedNanos = entry.age();
        loop.run(isLate ? entry::refuse : entry::start);
    }

    /** Ends the calls that are late or given up, wherever they are in the queue. */
    private void sweep() {
        var queued = entries.iterator();
        // The bound keeps a flood of new calls from prolonging the search.
        for (int left = backlog.get(); left > 0 && queued.hasNext(); left--) {
            var entry = queued.next();
            boolean isLate = isLate(entry);
            if (isLate || entry.result.isDone()) {
                queued.remove();
                leave(entry, isLate);
            }
        }
        if (isHeld) {
            setSweepAlarm();
            resume();
        }
    }

    private void setSweepAlarm() {
        sweepAlarm.ringBy(Moment.in(SWEEP_PAUSE.plusNanos(backlog.get() * SWEEP_NANOS_PER_CALL)));
    }
}
