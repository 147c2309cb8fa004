package io.wardlock;

import java.time.Duration;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Knows whether the client has more calls than it can get answered in time. It is thread-safe.
 *
 * <p>In an overload, a plain queue serves each call just as its time runs out. So for a second after a call has waited
 * too long, or its caller has given up in a queue, the client <em>sheds</em> load. The {@link Intake} and the
 * {@link Window} then serve the newest call first, and a call with a short time limit fails without joining them.
 */
final class Overload {
    private static final int MAX_BACKLOG = 256;
    /** A call that is cancelled sooner has not suffered from the queue. */
    private static final long MIN_CANCEL_AGE_NANOS = Duration.ofMillis(20).toNanos();
    private static final long SHED_NANOS = Duration.ofSeconds(1).toNanos();
    /** The oldest call still gets one in so many places, so that a call without a deadline cannot starve. */
    private static final int PLACES_PER_OLDEST = 16;

    /** The number of calls that wait in the intake or for a place in a window. */
    final AtomicInteger backlog = new AtomicInteger();
    private volatile long shedUntil = System.nanoTime();
    private volatile long targetNanos;

    static WardlockException error() {
        var message = "the client is overloaded: it has more calls than it can get answered in time";
        return WardlockException.of("unavailable", message, null);
    }

    boolean isShedding() {
        return System.nanoTime() - shedUntil < 0;
    }

    boolean isCrowded() {
        return backlog.get() > MAX_BACKLOG;
    }

    /** Returns whether a new call with this time limit fails at once. */
    boolean refuses(long limitNanos) {
        return isCrowded() && limitNanos < Call.GIVE_UP.toNanos() && isShedding();
    }

    /** Returns whether the place with this number goes to the newest call of a queue. */
    boolean prefersNewest(long place) {
        return place % PLACES_PER_OLDEST != 0 && isShedding();
    }

    /** Returns the time in which an answer should come while the client sheds load. */
    long targetNanos() {
        return targetNanos;
    }

    /** Notes that a caller has given up in a long queue. That is the only sign of a deadline which interrupts. */
    void onCancelled(long waitedNanos) {
        if (waitedNanos >= MIN_CANCEL_AGE_NANOS) {
            shed(waitedNanos);
        }
    }

    /** Notes the time that a call with this limit has spent, or would spend, in a long queue. */
    void onWaited(long waitedNanos, long limitNanos) {
        if (waitedNanos > limitNanos / 4) {
            shed(limitNanos / 4);
        } else if (waitedNanos > targetNanos && isShedding()) {
            shedUntil = System.nanoTime() + SHED_NANOS;
        }
    }

    private void shed(long patienceNanos) {
        // Two thirds of the callers' time remain for their work.
        targetNanos = patienceNanos / 3;
        shedUntil = System.nanoTime() + SHED_NANOS;
    }
}
