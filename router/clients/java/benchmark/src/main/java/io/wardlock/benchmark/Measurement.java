package io.wardlock.benchmark;

import java.lang.management.ManagementFactory;
import java.time.Duration;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorCompletionService;
import java.util.concurrent.Executors;

/** The whole operations of all callers, with the time that they took and the CPU time of this process. */
record Measurement(long operations, double seconds, double cpuSeconds) {
    private static final Duration WARM_UP_STEP = Duration.ofMillis(500);
    private static final Duration MAX_COMPILING_PER_STEP = Duration.ofMillis(50);

    /** Repeats the operation until the JIT has almost nothing left to compile, or the limit is over. */
    static void warmUp(Workload workload, Operation operation, Duration limit)
            throws InterruptedException, ExecutionException {
        var jit = ManagementFactory.getCompilationMXBean();
        var threads = Executors.newFixedThreadPool(workload.callers());
        try {
            long end = System.nanoTime() + limit.toNanos();
            long before;
            do {
                before = jit.getTotalCompilationTime();
                repeat(threads, workload.callers(), operation, WARM_UP_STEP);
            } while (jit.getTotalCompilationTime() - before > MAX_COMPILING_PER_STEP.toMillis()
                    && System.nanoTime() - end < 0);
        } finally {
            threads.shutdownNow();
        }
    }

    static Measurement take(Workload workload, Operation operation, Duration warmUp)
            throws InterruptedException, ExecutionException {
        var threads = Executors.newFixedThreadPool(workload.callers());
        try {
            repeat(threads, workload.callers(), operation, warmUp);
            var cpuBefore = cpuTime();
            long start = System.nanoTime();
            long operations = repeat(threads, workload.callers(), operation, workload.duration());
            double seconds = (System.nanoTime() - start) / 1e9;
            return new Measurement(operations, seconds, cpuTime().minus(cpuBefore).toNanos() / 1e9);
        } finally {
            threads.shutdownNow();
        }
    }

    /** Returns the number of operations, or throws the first failure. */
    private static long repeat(Executor threads, int callers, Operation operation, Duration duration)
            throws InterruptedException, ExecutionException {
        long end = System.nanoTime() + duration.toNanos();
        var counts = new ExecutorCompletionService<Long>(threads);
        for (int i = 0; i < callers; i++) {
            int caller = i;
            counts.submit(() -> repeatUntil(end, operation, caller));
        }
        long operations = 0;
        for (int i = 0; i < callers; i++) {
            operations += counts.take().get();
        }
        return operations;
    }

    private static long repeatUntil(long end, Operation operation, int caller) throws Exception {
        long count = 0;
        do {
            operation.run(caller);
            count++;
        } while (System.nanoTime() - end < 0);
        return count;
    }

    private static Duration cpuTime() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow();
    }
}
