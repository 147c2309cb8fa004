package io.wardlock;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;

/** A lock that you hold. Closing it releases the lock. */
public final class HeldLock extends Guard {
    private final String path;
    /** Changes run one at a time, so that the cluster and the guard agree on the last one. */
    private final Semaphore turn = new Semaphore(1);
    private volatile Grant grant;
    private volatile Mode heldMode;
    /** Completes when no conversion is open, and so {@link #grant} is the one to release. It belongs to the loop. */
    private CompletableFuture<Void> converted = CompletableFuture.completedFuture(null);

    HeldLock(Claim.Won won) {
        super(won);
        grant = Grant.of(won.claim().names().get(0), won.response());
        heldMode = won.claim().options().mode();
        path = path(grant.name());
    }

    static String path(String name) {
        return "/locks/" + Json.escape(name);
    }

    /** Returns the name of the lock. */
    public String name() {
        return grant.name();
    }

    /**
     * Returns the fencing token, which is higher than that of every earlier holder. Send it with each write, and have
     * the storage reject a token that is lower than the highest it has seen.
     */
    public long token() {
        return grant.token();
    }

    String lockId() {
        return grant.lockId();
    }

    /**
     * Sets the lease to {@code lease} from now. The fencing token stays the same.
     *
     * @throws IllegalArgumentException if the lease is not between 100 ms and 30 days
     * @throws LockLostException if the lock is lost
     */
    public void renew(Duration lease) {
        LockOptions.checkLease(lease);
        inTurn(() -> change(() -> {
            expectLease(lease);
            var body = session.number(Json.object("lockId", grant.lockId(), "timeout", lease));
            return new Call("POST", path + "/renew", body, session.pool.timeout).in(Outbox.Lane.UPKEEP);
        }, (call, error) -> {
            session.settle(call);
            if (error == null) {
                life.moveTo(call.firstSent.plusCertain(lease));
            }
        }));
    }

    /**
     * Changes the mode without releasing the lock, which gets a new {@linkplain #token() fencing token}. If the call is
     * interrupted or its outcome is unknown, then so is the mode, and the guard is lost.
     *
     * @param wait the maximum time to wait for the other holders, up to 30 days; a downgrade does not wait
     * @throws LockHeldException if other holders are in the way; the lock is still held in its old mode
     */
    public void convert(Mode mode, Duration wait) {
        var limit = Moment.min(LockOptions.checkWait(wait), Acquisition.MAX_WAIT);
        inTurn(() -> change(() -> conversion(mode, limit), this::onConverted));
    }

    /**
     * Turns an exclusive lock into a shared one, with a new {@linkplain #token() fencing token}. No writer gets in
     * between. Unlike {@link #convert}, an interrupt does not end it.
     *
     * @throws LockLostException if the lock is lost
     */
    public void downgrade() {
        turn.acquireUninterruptibly();
        try {
            Futures.join(beginChange(() -> conversion(Mode.SHARED, Duration.ZERO), this::onConverted));
        } finally {
            turn.release();
        }
    }

    private Call conversion(Mode mode, Duration wait) {
        converted = new CompletableFuture<>();
        var body = session.number(Json.object("lockId", grant.lockId(), "mode", mode.toString()));
        var call = new Call("POST", path + "/convert", body, wait.plus(Moment.min(session.pool.timeout, Call.GIVE_UP)));
        return wait.isZero() ? call : call.waitingUntil(Moment.in(wait));
    }

    private void onConverted(Call call, WardlockException error) {
        var conversion = converted;
        if (error == null) {
            grant = Grant.of(name(), call.result.join());
            heldMode = Mode.of(call.body);
        } else if (call.firstSent != null && !error.changedNothing()) {
            lose("the outcome of its conversion is unknown");
            session.loop.whenDone(session.finish("POST", call.path, call.cancellation()), (response, _) -> {
                if (response != null && response.has("lockId")) {
                    grant = Grant.of(name(), response);
                }
                conversion.complete(null);
            });
            return;
        }
        session.settle(call);
        conversion.complete(null);
    }

    private void inTurn(Runnable change) {
        try {
            turn.acquire();
        } catch (InterruptedException e) {
            throw Futures.interrupted(e);
        }
        try {
            change.run();
        } finally {
            turn.release();
        }
    }

    @Override
    List<Grant> grants() {
        return List.of(grant);
    }

    @Override
    Mode modeOf(String name) {
        return heldMode;
    }

    @Override
    void onBroken(Grant ended) {
        // A conversion ends the old grant, too.
        if (converted.isDone()) {
            super.onBroken(ended);
        }
    }

    @Override
    CompletableFuture<?> sendRelease() {
        return converted.thenCompose(done -> release(path + "/release", grant));
    }
}
