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

    /** Returns whether the call is a claim that has reached a gateway up to 0.5.0, which does not have that call. */
    static boolean needsPlainAcquire(Call call, WardlockException error) {
        return call.body.has("atLeast") && (error.is("unknown-path") || error.is("method-not-allowed"));
    }

    /** The request keeps its number, because an earlier attempt may have reached a newer gateway. */
    static Call asPlainAcquire(Call claim, String name) {
        var body = claim.body.deepCopy();
        body.remove("atLeast");
        var plain = new Call("POST", HeldLock.path(name) + "/acquire", body, claim.deadline);
        plain.patience = claim.patience;
        plain.firstSent = claim.firstSent;
        plain.inDoubt = claim.inDoubt;
        return plain;
    }

    /** Runs the job if it is due. {@code atMost} may be null. */
    <E extends Exception> boolean run(Duration atLeast, Duration atMost, Locker.Action<E> job) throws E {
        if (atLeast.compareTo(Duration.ofMillis(100)) < 0 || atLeast.compareTo(Duration.ofDays(30)) > 0) {
            throw new IllegalArgumentException("atLeast must be between 100 ms and 30 days, not " + atLeast);
        }
        try {
            var lock = claim(atLeast, atMost == null ? LockOptions.noWait() : LockOptions.noWait().withLease(atMost));
            // All of this is guarded work, so closing the client waits for the report.
            return new GuardedRun<>(lock).run(held -> {
                start(lock, atLeast);
                work(lock, atMost, job);
                return true;
            });
        } catch (WardlockException e) {
            if (ran != null || !isSkip(e)) {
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
            call("DELETE", path(), null, pool.timeout);
        } catch (WardlockException e) {
            if (!e.is("no-such-job")) {
                throw e;
            }
        }
    }

    private static boolean isSkip(WardlockException error) {
        return error.is("held") || error.is("skipped");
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
            startRun(lock, atLeast);
            returnPermit();
            lock.check();
        } catch (WardlockException e) {
            returnPermit();
            if (!isSkip(e)) {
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

    private void startRun(HeldLock lock, Duration atLeast) {
        try {
            call("POST", path() + "/start", Json.object("lockId", lock.lockId(), "atLeast", atLeast), pool.timeout);
        } catch (WardlockException e) {
            if (!e.is("unknown-path")) {
                throw e;
            }
            startByLockDelay(atLeast);
        }
    }

    /**
     * For gateways up to 0.4.0: takes a lock that expires at once and leaves a lock delay. Its session is left to
     * expire, because closing it could count as a release.
     */
    private void startByLockDelay(Duration atLeast) {
        var opened = call("POST", "/sessions", pool.sessionFields(), pool.timeout);
        var body = Json.object("sessionId", Json.string(opened, "sessionId"), "timeout", "100ms", "lockDelay", atLeast);
        try {
            call("POST", HeldLock.path(name + ":once") + "/acquire", body, pool.timeout);
        } catch (WardlockException e) {
            // The retry of a granted request finds it expired.
            if (!e.is("expired")) {
                throw e;
            }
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

    /** Reports the end of the attempt. Without a prompt answer, the report goes on in the background. */
    private void finish(HeldLock lock, String outcome) {
        var report = tell(lock, "/finish", outcome).exceptionallyCompose(error -> {
            // A gateway of 0.5.0 cannot take a job back.
            return outcome.equals("not-started") && WardlockException.from(error).is("invalid-field")
                    ? tell(lock, "/finish", "lost")
                    : CompletableFuture.failedFuture(error);
        });
        // The caller needs the result of the job, and not that of the report.
        Futures.join(report.exceptionally(error -> null), Call.GIVE_UP);
    }

    /** Sends an idempotent call about the run, also while the client closes. {@code outcome} may be null. */
    private CompletableFuture<JsonObject> tell(HeldLock lock, String step, String outcome) {
        var body = Json.object("lockId", lock.lockId(), "outcome", outcome);
        var call = new Call("POST", path() + step, body, REPORT_TIMEOUT);
        call.persistent = true;
        call.outlivesClose = true;
        pool.loop.execute(() -> pool.transport.send(call));
        return call.result;
    }

    private void emit(ClientEvent event) {
        pool.loop.reporter.emit(pool.loop.reporter.captureContext(), () -> event);
    }

    private String path() {
        return "/jobs/" + Json.escape(name);
    }

    private JsonObject call(String method, String path, JsonObject body, Duration timeout) {
        var call = new Call(method, path, body, timeout).keyed();
        pool.loop.execute(() -> pool.transport.send(call));
        return Futures.await(call.result);
    }
}
