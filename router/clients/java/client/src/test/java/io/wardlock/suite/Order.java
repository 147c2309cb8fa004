package io.wardlock.suite;

import io.wardlock.Wardlock;
import io.wardlock.WardlockException;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/** One request of a service that takes a lock for each order, in a thread that is interrupted at its deadline. */
final class Order {
    private static final ScheduledThreadPoolExecutor DEADLINES = new ScheduledThreadPoolExecutor(1);

    private Order() {
    }

    static CompletableFuture<Map<String, ?>> place(Wardlock client, String name, long deadlineMs, long workMs) {
        return CompletableFuture.supplyAsync(() -> {
            long began = System.nanoTime();
            var interrupt = DEADLINES.schedule(Thread.currentThread()::interrupt, deadlineMs, TimeUnit.MILLISECONDS);
            var outcome = serve(client, name, Duration.ofMillis(deadlineMs * 6 / 10), workMs);
            interrupt.cancel(false);
            return Map.of("outcome", outcome, "tookMs", Duration.ofNanos(System.nanoTime() - began).toMillis());
        }, Thread::startVirtualThread);
    }

    private static String serve(Wardlock client, String name, Duration wait, long workMs) {
        var isDone = new AtomicBoolean();
        try {
            client.runWithLock(name, wait, lock -> {
                if (workMs > 0) {
                    Thread.sleep(workMs);
                }
                isDone.set(true);
            });
            return "done";
        } catch (InterruptedException e) {
            return "unavailable";
        } catch (WardlockException e) {
            return isDone.get() ? "done" : e.code().equals("cancelled") ? "unavailable" : e.code();
        }
    }
}
