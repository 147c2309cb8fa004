package io.wardlock.benchmark;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Predicate;

/**
 * A feature with its inputs. Both systems get the same names and values.
 *
 * @param count the number of locks, paths, watchers or instances of one operation
 * @param value text that does not compress well
 * @param prefix the start of its paths, which is the same in each run, so that the stored data does not grow
 * @param stem the start of its names, which no earlier run can have left in use
 */
record Workload(Feature feature, int callers, int count, byte[] value, Duration duration, String prefix, String stem) {
    private static final int PREPARING_THREADS = 32;
    private static final int BUSY_CALLERS = 32;
    private static final int SMALL_COUNT = 5;
    private static final int SMALL_BYTES = 100;

    /** Prepares one of a caller's items. */
    interface Step {
        void run(int caller, int index);
    }

    static Workload parse(String line) {
        var words = line.strip().split("\\s+");
        if (words.length != 5) {
            throw new IllegalArgumentException("expected FEATURE CALLERS COUNT BYTES SECONDS, not: " + line);
        }
        int count = Integer.parseInt(words[2]);
        var random = new byte[Integer.parseInt(words[3])];
        ThreadLocalRandom.current().nextBytes(random);
        var value = Arrays.copyOf(Base64.getEncoder().encode(random), random.length);
        var duration = Duration.ofNanos(Math.round(Double.parseDouble(words[4]) * 1e9));
        var prefix = "bench/" + words[0] + "-" + count + "-" + value.length + "/";
        var stem = "bench-" + Integer.toHexString(ThreadLocalRandom.current().nextInt());
        return new Workload(Feature.parse(words[0]), Integer.parseInt(words[1]), count, value, duration, prefix, stem);
    }

    /** Returns its feature with small inputs and many callers. The JIT counts operations, and so ends sooner. */
    Workload busiest() {
        int manyCallers = feature == Feature.WATCH ? 1 : BUSY_CALLERS;
        var smallValue = Arrays.copyOf(value, Math.min(value.length, SMALL_BYTES));
        return new Workload(feature, manyCallers, Math.min(count, SMALL_COUNT), smallValue, duration,
                "warm-up/" + feature + "/", "warm-up-" + stem);
    }

    String path(int caller, int index) {
        return prefix + caller + "/" + index;
    }

    String lastPath() {
        return path(0, count - 1);
    }

    /** Returns the name of a lock, an election or a service. */
    String name(int caller, int index) {
        return stem + "-" + caller + "-" + index;
    }

    /** Runs a step for all items of the first callers, many at once. */
    void forEach(int firstCallers, Step step) throws InterruptedException, ExecutionException {
        runAll(firstCallers, count, step);
    }

    /** Stores the paths of the first caller, unless an earlier run has got as far as the last one. */
    void storeOnce(Predicate<String> exists, Step put) throws InterruptedException, ExecutionException {
        if (!exists.test(lastPath())) {
            runAll(1, count - 1, put);
            put.run(0, count - 1);
        }
    }

    private static void runAll(int callers, int items, Step step) throws InterruptedException, ExecutionException {
        var threads = Executors.newFixedThreadPool(PREPARING_THREADS);
        try {
            var results = new ArrayList<Future<?>>();
            for (int i = 0; i < callers * items; i++) {
                int item = i;
                results.add(threads.submit(() -> step.run(item / items, item % items)));
            }
            for (var result : results) {
                result.get();
            }
        } finally {
            threads.shutdownNow();
        }
    }
}
