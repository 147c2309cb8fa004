package io.wardlock;

import java.time.Duration;

/** The highest rate at which something has happened lately. It belongs to the loop. */
final class PeakRate {
    /** The time over which a rate is counted. Answers come in batches, so a shorter one would overstate it. */
    private static final long PERIOD_NANOS = Duration.ofMillis(250).toNanos();
    private static final int PERIODS = 5;

    private final int[] counts = new int[PERIODS];
    private int present;
    private long presentSince;

    PeakRate(long now) {
        presentSince = now;
    }

    void count(long now) {
        advance(now);
        counts[present]++;
    }

    /** Returns the number of events that this rate gives in so many nanoseconds. */
    double eventsIn(long nanos, long now) {
        advance(now);
        int peak = 0;
        for (int count : counts) {
            peak = Math.max(peak, count);
        }
        return (double) peak * nanos / PERIOD_NANOS;
    }

    private void advance(long now) {
        long passed = (now - presentSince) / PERIOD_NANOS;
        presentSince += passed * PERIOD_NANOS;
        for (int i = 0; i < Math.min(passed, PERIODS); i++) {
            present = (present + 1) % PERIODS;
            counts[present] = 0;
        }
    }
}
