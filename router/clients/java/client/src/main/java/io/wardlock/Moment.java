package io.wardlock;

import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;

/**
 * A point in time on both the monotonic and the wall clock.
 *
 * <p>The monotonic clock stops while the machine is suspended, and the wall clock can be set back. So a moment has
 * passed as soon as either clock says so (rule 2).
 */
record Moment(long nanos, long millis) {
    /** Stands for "no limit", and still fits into a {@code long} as nanoseconds. */
    static final Duration FOREVER = Duration.ofDays(100 * 365);

    static Moment now() {
        return new Moment(System.nanoTime(), System.currentTimeMillis());
    }

    static Moment in(Duration duration) {
        return now().plus(duration);
    }

    /** Returns the time of a retry. The delay doubles with each failure up to {@code max}, and is jittered. */
    static Moment afterBackoff(int failures, Duration max) {
        long millis = Math.min(50L << Math.min(failures, 16), max.toMillis());
        return in(Duration.ofMillis(ThreadLocalRandom.current().nextLong(millis / 2, millis)));
    }

    static Duration min(Duration a, Duration b) {
        return a.compareTo(b) <= 0 ? a : b;
    }

    Moment plus(Duration duration) {
        var limited = min(duration, FOREVER);
        return new Moment(nanos + limited.toNanos(), millis + limited.toMillis());
    }

    /** Adds 99 % of a time that the cluster counts, because its clock may run 1 % faster (rule 1). */
    Moment plusCertain(Duration duration) {
        return plus(Duration.ofNanos(min(duration, FOREVER).toNanos() / 100 * 99));
    }

    /** Returns the time until this moment, which is negative once it has passed. */
    long nanosLeft() {
        return Math.min(nanos - System.nanoTime(), (millis - System.currentTimeMillis()) * 1_000_000);
    }

    boolean hasPassed() {
        return nanosLeft() <= 0;
    }

    boolean isBefore(Moment other) {
        return nanos - other.nanos < 0;
    }
}
