package io.wardlock;

import java.time.Duration;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.SequencedSet;
import java.util.Set;

/**
 * Limits the calls of one {@link Outbox.Lane} that the gateway works on, and queues the others. It turns away a call
 * whose time limit it cannot keep, and in an {@link Overload} it shrinks until answers come in time. It belongs to the
 * loop.
 */
final class Window {
    private static final int MAX_SIZE = 512;
    private static final int MIN_SIZE = 64;

    private final Overload overload;
    private final SequencedSet<Call> queue = new LinkedHashSet<>();
    private final Set<Call> active = new HashSet<>();
    private long lastFullAt = System.nanoTime();
    private long places;
    /** The size while the client sheds load. */
    private int shedSize = MAX_SIZE;

    Window(Overload overload) {
        this.overload = overload;
    }

    void add(Call call) {
        active.remove(call);
        if (queue.add(call)) {
            call.queuedAt = System.nanoTime();
            overload.backlog.incrementAndGet();
        }
    }

    /** Returns the call that gets the next place, or null. */
    Call next() {
        if (queue.isEmpty()) {
            return null;
        }
        return overload.prefersNewest(places) ? queue.getLast() : queue.getFirst();
    }

    boolean isFull() {
        boolean isFull = active.size() >= MAX_SIZE || active.size() >= shedSize && overload.isShedding();
        if (isFull) {
            lastFullAt = System.nanoTime();
        }
        return isFull;
    }

    void activate(Call call) {
        if (wasHeldBack(call) && call.mayBeShed()) {
            overload.onWaited(waited(call), call.limitNanos);
        }
        dequeue(call);
        active.add(call);
        places++;
    }

    void deactivate(Call call) {
        active.remove(call);
    }

    void remove(Call call) {
        dequeue(call);
        active.remove(call);
    }

    /** Returns whether a new call would spend too much of its time limit in the queue. */
    boolean isTooSlowFor(Call call) {
        return !queue.isEmpty() && isFull() && !overload.isShedding() && waited(queue.getFirst()) > call.limitNanos / 4;
    }

    /** Returns whether a call has waited so long for a place that its answer would probably come too late. */
    boolean hasDelayed(Call call) {
        return wasHeldBack(call) && waited(call) > call.limitNanos / 2;
    }

    /** Restarts the waits, because the time to connect says nothing about the load. */
    void onConnected() {
        long now = System.nanoTime();
        queue.forEach(call -> call.queuedAt = now);
    }

    void onCancelled(Call call) {
        if (call.mayBeShed() && queue.contains(call) && isFull()) {
            overload.onCancelled(waited(call));
        }
    }

    void onSucceeded(Call call, Answer answer) {
        if (overload.isShedding()) {
            long lockWait = Duration.ofMillis(Json.number(answer.body(), "waitedMs")).toNanos();
            boolean isLate = System.nanoTime() - call.lastSent.nanos() - lockWait > overload.targetNanos();
            shedSize = Math.clamp(shedSize + (isLate ? -1 : 1), MIN_SIZE, MAX_SIZE);
        }
    }

    private void dequeue(Call call) {
        if (queue.remove(call)) {
            overload.backlog.decrementAndGet();
        }
    }

    private boolean wasHeldBack(Call call) {
        return lastFullAt - call.queuedAt > 0;
    }

    private static long waited(Call call) {
        return System.nanoTime() - call.queuedAt;
    }
}
