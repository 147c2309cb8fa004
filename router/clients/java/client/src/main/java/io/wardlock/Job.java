package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Duration;

/** The runs of a scheduled job, for {@link Locker#once}. */
final class Job {
    /** The limit for the report of a run's end. Without the report, the run counts as lost. */
    private static final Duration REPORT_TIMEOUT = Duration.ofSeconds(5);

    private final Locker locker;
    private final Pool pool;
    private final String name;

    Job(Locker locker, String name) {
        this.locker = locker;
        this.pool = locker.pool();
        this.name = name;
    }

    /** Runs the job if it is due. {@code atMost} may be null. */
    <E extends Exception> boolean run(Duration atLeast, Duration atMost, Locker.Action<E> job) throws E {
        if (atLeast.compareTo(Duration.ofMillis(100)) < 0 || atLeast.compareTo(Duration.ofDays(30)) > 0) {
            throw new IllegalArgumentException("atLeast must be between 100 ms and 30 days, not " + atLeast);
        }
        long began = System.nanoTime();
        var lock = start(atLeast, atMost == null ? LockOptions.noWait() : LockOptions.noWait().withLease(atMost));
        if (lock == null) {
            return false;
        }
        var run = new GuardedRun<>(lock);
        var outcome = "failed";
        try {
            run.run(held -> {
                job.run(held);
                return null;
            });
            outcome = "succeeded";
            return true;
        } finally {
            var took = Duration.ofNanos(System.nanoTime() - began);
            if (run.wasLost()) {
                // A guard gives up 1 % of its lease.
                outcome = atMost != null && took.toMillis() >= 0.98 * atMost.toMillis() ? "timed-out" : "lost";
            }
            finish(lock, outcome, took);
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

    /** Returns the job's lock, or null if the job is skipped. */
    private HeldLock start(Duration atLeast, LockOptions options) {
        HeldLock lock = null;
        try {
            lock = locker.lock(name, options);
            startRun(lock, atLeast);
            return lock;
        } catch (WardlockException e) {
            if (lock != null) {
                lock.close();
            }
            if (!e.is("held") && !e.is("skipped")) {
                throw e;
            }
            emit(new ClientEvent.Skipped(name, e.getMessage()));
            return null;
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

    private void finish(HeldLock lock, String outcome, Duration took) {
        emit(new ClientEvent.Ran(name, outcome, took));
        try {
            call("POST", path() + "/finish", Json.object("lockId", lock.lockId(), "outcome", outcome), REPORT_TIMEOUT);
        } catch (WardlockException e) {
            // The caller needs the result of the job, and not that of the report.
        }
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
