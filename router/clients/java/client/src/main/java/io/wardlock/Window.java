package io.wardlock;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.Queue;
import java.util.SequencedSet;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Limits the calls of one {@link Outbox.Lane} that the gateway works on, and queues the others. In an {@link Overload}
 * it takes the size at which answers come in time. It belongs to the loop.
 */
final class Window {
    /** A place that is kept for work before or after a call. It lapses after a short time. */
    final class Reservation {
        private final long end = System.nanoTime() + MAX_RESERVATION_NANOS;
        private final AtomicBoolean isOver = new AtomicBoolean();

        /** Frees the place. Any thread may call this, also twice. */
        void release() {
            if (isOver.compareAndSet(false, true)) {
                reserved.decrementAndGet();
            }
        }

        private boolean hasEnded() {
            return isOver.get() || System.nanoTime() - end > 0;
        }
    }

    /** The usual size of a lane of the application. */
    private static final int SIZE = 512;
    /** An overload brings long collections. If deadlines allow it, this many calls keep the cluster busy meanwhile. */
    private static final int MAX_SIZE = 1024;
    private static final int MIN_SIZE = 64;
    /** The changes of the size with each answer. They show only a round trip later, so larger ones would overshoot. */
    private static final double GROWTH = 0.125;
    private static final double SHRINKAGE = 0.25;
    /**
     * The share of the acquires' peak rate that the size keeps possible. A stall or an earlier backlog makes a whole
     * window of answers late, and without this floor the cluster would be half idle afterwards.
     */
    private static final double KEPT_RATE = 0.7;
    private static final long MAX_RESERVATION_NANOS = Duration.ofMillis(200).toNanos();
    /** A lane whose last success is older is stalled, or its calls wait for busy locks. */
    private static final long MAX_GAP_NANOS = Duration.ofMillis(100).toNanos();

    final Overload overload = new Overload();
    private final int size;
    private final SequencedSet<Call> queue = new LinkedHashSet<>();
    private final Set<Call> active = new HashSet<>();
    private final Queue<Reservation> reservations = new ArrayDeque<>();
    private final AtomicInteger reserved = new AtomicInteger();
    private final PeakRate grants = new PeakRate(System.nanoTime());
    /** The size while the lane sheds load. */
    private double shedSize = SIZE;
    /** Whether the present overload has had its first late answer. */
    private boolean hasShrunk;
    /** The time of the last acquire without its wait for a lock, and the least such time, which is no sign of load. */
    private long latencyNanos;
    private long leastLatencyNanos = Long.MAX_VALUE;
    private volatile long movingUntil = System.nanoTime();

    Window(Outbox.Lane lane) {
        // Releases must keep up with the largest window of acquires.
        size = lane == Outbox.Lane.UPKEEP ? MAX_SIZE : SIZE;
    }

    void add(Call call) {
        active.remove(call);
        queue.add(call);
    }

    /** Returns the call that gets the next place, or null. */
    Call next() {
        return queue.isEmpty() ? null : queue.getFirst();
    }

    boolean isFull() {
        return isFullWith(active.size());
    }

    /** Returns whether one more call would get a place at once. */
    boolean hasRoom() {
        while (!reservations.isEmpty() && reservations.peek().hasEnded()) {
            reservations.remove().release();
        }
        return !isFullWith(active.size() + queue.size() + reserved.get());
    }

    /** Keeps a place from new calls, so that they wait in the {@link Intake}, where giving up costs nothing. */
    Reservation reserve() {
        var reservation = new Reservation();
        reservations.add(reservation);
        reserved.incrementAndGet();
        return reservation;
    }

    void activate(Call call) {
        queue.remove(call);
        active.add(call);
    }

    void deactivate(Call call) {
        active.remove(call);
    }

    void remove(Call call) {
        queue.remove(call);
        active.remove(call);
    }

    /** Returns whether its calls are succeeding. Any thread may call this. */
    boolean isMoving() {
        return System.nanoTime() - movingUntil < 0;
    }

    void onSucceeded(Call call, Answer answer) {
        long now = System.nanoTime();
        movingUntil = now + MAX_GAP_NANOS;
        long lockWait = call.isAcquire ? Duration.ofMillis(Json.number(answer.body(), "waitedMs")).toNanos() : 0;
        long latency = now - call.lastSent.nanos() - lockWait;
        if (call.isAcquire) {
            grants.count(now);
            latencyNanos = latency;
            leastLatencyNanos = Math.min(leastLatencyNanos, latency);
            if (call.wait.isPositive()) {
                shedIfSlowFor(Math.max(call.wait.toNanos(), Overload.MIN_WAIT_NANOS));
            }
        }
        if (!overload.isShedding()) {
            hasShrunk = false;
        } else if (latency > overload.targetNanos() && !hasShrunk) {
            shrinkAtOnce(now);
        } else {
            double change = latency > overload.targetNanos() ? -SHRINKAGE : GROWTH;
            shedSize = Math.clamp(shedSize + change, floor(now), MAX_SIZE);
        }
    }

    /**
     * Begins to shed load if many calls in flight take half of their callers' time. A slow cluster gets there before
     * the window is full, so the {@link Intake} would not notice.
     */
    void shedIfSlowFor(long callersNanos) {
        boolean isSlow = latencyNanos > callersNanos / 2 && latencyNanos / 2 > leastLatencyNanos;
        if (isSlow && active.size() > MIN_SIZE && !overload.isShedding()) {
            overload.shed(callersNanos);
            shrinkAtOnce(System.nanoTime());
        }
    }

    /** Small steps from the usual size would take most of a second, in which every answer comes too late. */
    private void shrinkAtOnce(long now) {
        shedSize = floor(now);
        hasShrunk = true;
    }

    /** Returns the size at which most of the peak rate is answered in time, by Little's law. */
    private double floor(long now) {
        return Math.clamp(KEPT_RATE * grants.eventsIn(overload.targetNanos(), now), MIN_SIZE, MAX_SIZE);
    }

    private boolean isFullWith(int calls) {
        return calls >= Math.min(size, shedSize) && calls >= (overload.isShedding() ? shedSize : size);
    }
}
