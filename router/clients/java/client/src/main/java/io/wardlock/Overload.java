package io.wardlock;

import java.time.Duration;

/**
 * Knows whether one {@link Outbox.Lane} has more calls than it can get answered in time. It is thread-safe.
 *
 * <p>In an overload, a plain queue serves each call just as its time runs out. So for a second after a call has waited
 * too long for its place or its answer, or its caller has given up in the queue, the lane <em>sheds</em> load. Its
 * {@link Intake} then serves the newest call first and refuses those with little time, and its {@link Window} keeps the
 * answers in time.
 */
final class Overload {
    /** A shorter wait counts as this long, so that a pause of the JVM refuses no call. */
    static final long MIN_WAIT_NANOS = Duration.ofMillis(200).toNanos();
    private static final long SHED_NANOS = Duration.ofSeconds(1).toNanos();
    /** Callers that retry at once look like an overload, so only a pause of the refusals shows that it is over. */
    private static final long MAX_PROLONGED_NANOS = Duration.ofSeconds(3).toNanos();
    /** A smaller target would leave the cluster idle. */
    private static final long MIN_TARGET_NANOS = Duration.ofMillis(15).toNanos();

    private volatile long shedUntil = System.nanoTime();
    private volatile long lastSignAt;
    private volatile long patienceNanos;

    /** Returns the error of a refused call. It has no stack trace, which would cost more than the rest of the call. */
    static WardlockException error() {
        return new UnavailableException("the client is overloaded: it has more calls than it can get answered in time");
    }

    boolean isShedding() {
        return System.nanoTime() - shedUntil < 0;
    }

    /** Sheds load for another second, for the sake of callers who have this much time. */
    void shed(long callersNanos) {
        patienceNanos = callersNanos;
        lastSignAt = System.nanoTime();
        shedUntil = lastSignAt + SHED_NANOS;
    }

    /** Goes on shedding for a while, because only the refusals keep the queue short. */
    void onRefused() {
        shedUntil = lastSignAt + Math.min(System.nanoTime() - lastSignAt + SHED_NANOS, MAX_PROLONGED_NANOS);
    }

    /** Returns the time that the callers have for whom it sheds load. */
    long patienceNanos() {
        return patienceNanos;
    }

    /** Returns the time in which an answer should come. A caller also needs time for the queue, work and release. */
    long targetNanos() {
        return Math.max(patienceNanos * 3 / 10, MIN_TARGET_NANOS);
    }
}
