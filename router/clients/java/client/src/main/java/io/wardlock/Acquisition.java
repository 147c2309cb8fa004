package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;

/**
 * The way of a claim: it gets a session from the pool, sends its request, and ends with a guard or with an error. It
 * belongs to the loop.
 *
 * <p>Whenever it ends without a guard, it undoes a request that may have reached the cluster (rule 6). Its names stay
 * reserved in the session until that is done.
 */
final class Acquisition<G extends Guard> {
    /** The longest wait that the API takes. A longer one continues with a new request. */
    static final Duration MAX_WAIT = Duration.ofDays(30);

    /** Completing this from outside, with any value or error, cancels the acquisition. */
    final CompletableFuture<G> result = new CompletableFuture<>();
    final List<Claim.Key> keys;

    private final Pool pool;
    private final Claim<G> claim;
    private final Executor delivery;
    private final Moment waitEnd;
    private Call call;

    /** Creates an acquisition whose result is completed on {@code delivery}. */
    Acquisition(Pool pool, Claim<G> claim, Executor delivery) {
        this.pool = pool;
        this.claim = claim;
        this.delivery = delivery;
        this.keys = claim.keys();
        this.waitEnd = Moment.in(claim.options().maxWait());
    }

    CompletableFuture<G> begin() {
        pool.loop.execute(() -> {
            pool.submit(this);
            pool.loop.whenDone(result, (guard, error) -> abort());
        });
        return result;
    }

    /** Returns whether it may go on waiting for a session, and fails it if not. */
    boolean keepsWaiting() {
        if (!pool.loop.isDue(waitEnd)) {
            return true;
        }
        fail(WardlockException.of(heldCode(), claim + " is in use by other tasks of this client", null));
        return false;
    }

    void start(LiveSession session) {
        pool.loop.whenDone(session.opened, (opened, error) -> {
            if (error != null) {
                fail(pool.refusal() == null ? error : pool.refusal());
            } else if (result.isDone()) {
                pool.free(session, keys);
            } else if (session.isLost()) {
                startOver();
            } else {
                send(session);
            }
        });
    }

    void fail(WardlockException error) {
        pool.withdraw(this);
        delivery.execute(() -> result.completeExceptionally(error));
    }

    private void abort() {
        pool.withdraw(this);
        if (call != null) {
            call.result.cancel(false);
        }
    }

    private void send(LiveSession session) {
        // Rounding up keeps the wait from ending early.
        var wait = Moment.min(Duration.ofMillis(Math.max(0, waitEnd.nanosLeft() + 999_999) / 1_000_000), MAX_WAIT);
        var body = Json.with(claim.fields(), "sessionId", session.id(), "wait", wait.isZero() ? null : wait);
        var sent = claim.kind() == Kind.SERVICE
                ? new Call("PUT", claim.path(), body, pool.timeout).keyed()
                : new Call("POST", claim.path(), session.number(body), wait.plus(pool.timeout)).waiting(wait);
        call = sent;
        pool.loop.whenDone(session.send(sent), (response, error) -> {
            call = null;
            if (error == null && !"false".equals(Json.string(response, "isLeader"))) {
                session.settle(sent);
                deliver(claim.guard().apply(new Claim.Won(claim, session, response, sent.firstSent)));
            } else {
                onRefused(session, sent, error == null ? lostElection(response) : error);
            }
        });
    }

    private void deliver(G guard) {
        guard.start();
        var loss = guard.loss();
        if (loss != null) {
            guard.releaseAsync();
            fail(loss);
        } else {
            delivery.execute(() -> {
                if (!result.complete(guard)) {
                    guard.releaseAsync();
                }
            });
        }
    }

    private void onRefused(LiveSession session, Call sent, WardlockException error) {
        boolean held = error instanceof LockHeldException;
        if (held || sent.firstSent == null || pool.isClosed()) {
            session.settle(sent);
            pool.free(session, keys);
        } else {
            pool.loop.whenDone(undo(session, sent), (response, ignored) -> pool.free(session, keys));
        }

        if (result.isDone()) {
            return;
        }
        if (error.endsSession() || held && sent.wait.equals(MAX_WAIT) && !waitEnd.hasPassed()) {
            startOver();
        } else {
            fail(held ? error.withCode(heldCode()) : error);
        }
    }

    /** Goes on with a new request, and in a new session if its own is lost. That is safe, because nothing was held. */
    private void startOver() {
        if (waitEnd.plus(Call.PATIENCE).hasPassed() && pool.refusal() == null) {
            fail(WardlockException.of("unavailable", "the session was lost before it got " + claim, null));
        } else {
            pool.submit(this);
        }
    }

    private CompletableFuture<JsonObject> undo(LiveSession session, Call sent) {
        return claim.kind() == Kind.SERVICE
                ? Registration.deregister(session, claim.path())
                : session.finish("POST", sent.path, sent.cancellation());
    }

    /** The code depends on the caller's wait, which may have been used up before the request was sent. */
    private String heldCode() {
        return claim.options().maxWait().isZero() ? "held" : "wait-timeout";
    }

    private WardlockException lostElection(JsonObject response) {
        return WardlockException.of(
                Json.with(response, "code", "held", "title", "Another candidate has " + claim));
    }
}
