package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;

/** One attempt to run a scheduled job, for {@link Locker#once}. RULES.md describes its steps. */
final class Job {
    /**
     * The limit for the jobs between their claims and their work. So a burst queues in the process, where it cannot
     * time out, and a process that is killed takes few jobs with it.
     */
    static final int MAX_STARTS = 64;
    /** The pause between two attempts to claim a job that another host is starting. */
    private static final long MIN_PAUSE_MILLIS = 50;
    private static final long MAX_PAUSE_MILLIS = 1000;
    /** The limit for the retries of the report of a run's end. Without the report, the run counts as lost. */
    private static final Duration REPORT_TIMEOUT = Duration.ofMinutes(1);

    private final Locker locker;
    private final Pool pool;
    private final String name;
    private boolean hasPermit;
    private long claimedAt;
    private GuardedRun<HeldLock> guarded;
    /** The end of the work, once it has run. */
    private ClientEvent.Ran ran;

    Job(Locker locker, String name) {
        this.locker = locker;
        this.pool = locker.pool();
        this.name = name;
    }

    /** Returns whether the error is the cluster's refusal of a claim, which leaves nothing to cancel. */
    static boolean isRefusal(WardlockException error) {
        return error.is("starting") || error.is("skipped");
    }

    /** Runs the job if it is due. {@code atMost} may be null. */
    <E extends Exception> boolean run(Duration atLeast, Duration atMost, Locker.Action<E> job) throws E {
        if (atLeast.compareTo(Duration.ofMillis(100)) < 0 || atLeast.compareTo(Duration.ofDays(30)) > 0) {
            throw new IllegalArgumentException("atLeast must be between 100 ms and 30 days, not " + atLeast);
        }
        try {
            var lock = claim(atLeast, atMost == null ? LockOptions.noWait() : LockOptions.noWait().withLease(atMost));
            guarded = new GuardedRun<>(lock);
            return guarded.run(held -> {
                start(lock, atLeast);
                work(lock, atMost, job);
                return true;
            });
        } catch (WardlockException e) {
            if (ran != null || !(e.is("held") || e.is("skipped"))) {
                throw e;
            }
            emit(new ClientEvent.Skipped(name, e.getMessage()));
            return false;
        } finally {
            returnPermit();
            if (ran != null) {
                emit(ran);
            }
        }
    }

    void reset() {
        try {
            call("DELETE", path(), null);
        } catch (WardlockException e) {
            if (!e.is("no-such-job")) {
                throw e;
            }
        }
    }

    /** Takes the job and its lock. Waits while another host is starting the job. */
    private HeldLock claim(Duration atLeast, LockOptions options) {
        var fields = Json.with(options.fields(), "atLeast", atLeast);
        var claim = new Claim<>(Kind.LOCK, List.of(name), path() + "/acquire", fields, options, HeldLock::new);
        for (long pause = MIN_PAUSE_MILLIS; true; pause = Math.min(2 * pause, MAX_PAUSE_MILLIS)) {
            takePermit();
            claimedAt = System.nanoTime();
            try {
                return locker.acquire(claim);
            } catch (WardlockException e) {
                if (!e.is("starting")) {
                    throw e;
                }
            }
            returnPermit();
            try {
                Thread.sleep(ThreadLocalRandom.current().nextLong(pause / 2, pause));
            } catch (InterruptedException e) {
                throw Futures.interrupted(e);
            }
        }
    }

    /** Has the cluster record the run. If the work cannot begin, the job goes back to the other hosts. */
    private void start(HeldLock lock, Duration atLeast) {
        try {
            call("POST", path() + "/start", Json.object("lockId", lock.lockId(), "atLeast", atLeast));
            returnPermit();
            lock.check();
        } catch (WardlockException e) {
            returnPermit();
            if (!e.is("skipped")) {
                finish(lock, "not-started");
            }
            throw e;
        }
    }

    private void takePermit() {
        try {
            pool.starts.acquire();
        } catch (InterruptedException e) {
            throw Futures.interrupted(e);
        }
        hasPermit = true;
    }

    private void returnPermit() {
        if (hasPermit) {
            hasPermit = false;
            pool.starts.release();
        }
    }

    private <E extends Exception> void work(HeldLock lock, Duration atMost, Locker.Action<E> job) throws E {
        tell(lock, "/confirm", null);
        boolean succeeded = false;
        try {
            job.run(lock);
            succeeded = true;
        } finally {
            var took = Duration.ofNanos(System.nanoTime() - claimedAt);
            ran = new ClientEvent.Ran(name, outcome(lock, succeeded, took, atMost), took);
            finish(lock, ran.outcome());
        }
    }

    private static String outcome(HeldLock lock, boolean succeeded, Duration took, Duration atMost) {
        if (lock.loss() == null) {
            return succeeded ? "succeeded" : "failed";
        }
        // A guard gives up 1 % of its lease.
        if (atMost != null && took.toMillis() >= 0.98 * atMost.toMillis()) {
            return "timed-out";
        }
        // Closing keeps the lock until the work has ended.
        return succeeded && Pool.CLOSED.equals(lock.lossReason()) ? "succeeded" : "lost";
    }

    /** Reports the end of the attempt. The release, and closing the client, wait a few seconds for the answer. */
    private void finish(HeldLock lock, String outcome) {
        // The caller needs the result of the job, and not that of the report.
        var reported = tell(lock, "/finish", outcome).exceptionally(error -> null);
        pool.loop.execute(() -> pool.loop.unlessDone(reported, Moment.in(Call.GIVE_UP), () -> reported.complete(null)));
        guarded.releaseAfter(reported);
    }

    /** Sends an idempotent call about the run, also while the client closes. {@code outcome} may be null. */
    private CompletableFuture<JsonObject> tell(HeldLock lock, String step, String outcome) {
        var body = Json.object("lockId", lock.lockId(), "outcome", outcome);
        var call = new Call("POST", path() + step, body, REPORT_TIMEOUT).untilAnswered();
        pool.loop.execute(() -> pool.transport.send(call));
        return call.result;
    }

    private void emit(ClientEvent event) {
        pool.loop.reporter.emit(pool.loop.reporter.captureContext(), () -> event);
    }

    private String path() {
        return "/jobs/" + Json.escape(name);
    }

    private void call(String method, String path, JsonObject body) {
        var call = new Call(method, path, body, pool.timeout).keyed();
        pool.loop.execute(() -> pool.transport.send(call));
        Futures.await(call.result);
    }
}
