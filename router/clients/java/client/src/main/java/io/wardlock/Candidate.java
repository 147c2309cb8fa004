package io.wardlock;

import io.wardlock.internal.Blocking;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;
import java.util.function.Supplier;

/** The loop of {@link Locker#lead}. */
final class Candidate {
    private static final Set<String> OUTAGES =
            Set.of("unavailable", "outcome-unknown", "lock-lost", "no-socket", "disk-full", "over-quota", "internal");
    /** Before the first term, these are more likely a wrong setting than an outage. */
    private static final Set<String> REFUSALS = Set.of("tls", "unauthenticated", "credential-expired");
    private static final long MIN_BACKOFF_MILLIS = 50;
    private static final long MAX_BACKOFF_MILLIS = 1000;

    private record Outcome<T>(T value, Throwable error) {
        @SuppressWarnings("unchecked")
        <E extends Throwable> T get() throws E {
            if (error != null) {
                throw (E) error;
            }
            return value;
        }
    }

    private Candidate() {
    }

    static <T, E extends Exception> T lead(
            Supplier<Leadership> campaign, Consumer<WardlockException> warn, Locker.Work<Leadership, T, E> work)
            throws E {
        for (boolean hasLed = false;; hasLed = true) {
            var leadership = win(campaign, warn, hasLed);
            var run = new GuardedRun<>(leadership);
            var outcome = serve(leadership, run, work);
            if (!run.wasLost()) {
                return outcome.<E>get();
            }
        }
    }

    private static Leadership win(Supplier<Leadership> campaign, Consumer<WardlockException> warn, boolean hasLed) {
        long nextWarning = System.nanoTime();
        for (long backoff = MIN_BACKOFF_MILLIS;; backoff = Math.min(2 * backoff, MAX_BACKOFF_MILLIS)) {
            try {
                return campaign.get();
            } catch (WardlockException e) {
                if (!OUTAGES.contains(e.code()) && !(hasLed && REFUSALS.contains(e.code()))) {
                    throw e;
                }
                if (System.nanoTime() - nextWarning >= 0) {
                    nextWarning = System.nanoTime() + Reporter.WARNING_INTERVAL.toNanos();
                    warn.accept(e);
                }
            }
            try {
                Thread.sleep(ThreadLocalRandom.current().nextLong(backoff / 2, backoff));
            } catch (InterruptedException e) {
                throw Futures.interrupted(e);
            }
        }
    }

    /** The work has its own thread, so that an interrupt of the caller is never mistaken for that of a loss. */
    private static <T> Outcome<T> serve(
            Leadership leadership, GuardedRun<Leadership> run, Locker.Work<Leadership, T, ?> work) {
        var outcome = new CompletableFuture<Outcome<T>>();
        Thread thread;
        try {
            thread = new Thread(() -> {
                try {
                    outcome.complete(new Outcome<>(run.run(work), null));
                } catch (Throwable e) {
                    outcome.complete(new Outcome<>(null, e));
                }
            }, "wardlock-leader");
            thread.start();
        } catch (RuntimeException | Error e) {
            leadership.releaseAsync();
            throw e;
        }
        try {
            Blocking.await(outcome, Long.MAX_VALUE);
            return outcome.join();
        } catch (InterruptedException e) {
            run.giveUp();
            thread.interrupt();
            var error = Futures.join(outcome).error();
            var cancelled = Futures.interrupted(e);
            if (error != null) {
                cancelled.addSuppressed(error);
            }
            throw cancelled;
        }
    }
}
