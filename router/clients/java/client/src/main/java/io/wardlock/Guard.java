package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiConsumer;
import java.util.function.Supplier;

/**
 * Something that a session holds until you close the guard, or until it is lost: a lock, several locks, a leadership
 * or a service registration.
 *
 * <p>A guard belongs to no thread: any thread may ask it or close it. It is lost when its session or its lease may have
 * expired, when an operator has broken the lock, or when its client is closed. A loss is final. A guard cannot stop a
 * write that is already on its way, so send the fencing token with each write.
 */
public abstract sealed class Guard implements AutoCloseable permits HeldLock, HeldLocks, Leadership, Registration {
    /** The state of a guard. */
    public enum State {
        /** It is held. */
        HELD,
        /** It is held, but less than half of the session's TTL is left: finish the work, or get ready to stop. */
        JEOPARDY,
        /** Another client may hold it. */
        LOST,
        /** It was released while it was held. */
        RELEASED
    }

    final LiveSession session;
    final Claim<?> claim;
    final Lifetime life;

    private final CompletableFuture<LockLostException> lost = new CompletableFuture<>();
    private final Object monitor = new Object();
    private CompletableFuture<Void> jeopardy;
    /** The release, once it has begun, and the reason for a loss before it. */
    private CompletableFuture<Void> release;
    private String lossBeforeRelease;

    // These belong to the loop.
    private final List<Call> changes = new ArrayList<>();
    private Duration lease;
    private boolean sawKeepAlive;
    /** The time at which a lost guard releases itself; null until its loss is reported. */
    private Moment cleanUpAt;

    Guard(Claim.Won won) {
        session = won.session();
        claim = won.claim();
        lease = claim.options().lease().orElse(Duration.ZERO);
        life = new Lifetime(won.leaseEnd(), "its lease has expired");
    }

    /** Returns the state at this moment. It reads the clock and makes no call. */
    public final State state() {
        synchronized (monitor) {
            if (lossReason() != null) {
                return State.LOST;
            }
            return release != null ? State.RELEASED : session.isInJeopardy() ? State.JEOPARDY : State.HELD;
        }
    }

    /** Returns whether it is held at this moment, in jeopardy or not. */
    public final boolean isHeld() {
        var state = state();
        return state == State.HELD || state == State.JEOPARDY;
    }

    /**
     * Makes sure that it is held at this moment. It makes no call, so use it before each step of the work.
     *
     * @throws LockLostException if it is lost or released
     */
    public final void check() {
        if (!isHeld()) {
            throw notHeld();
        }
    }

    /** Returns a future that completes with the cause when the guard is lost. After a release it never completes. */
    public final CompletableFuture<LockLostException> lost() {
        return lost.copy();
    }

    /**
     * Returns a future that completes as soon as the guard is in jeopardy or lost. A guard can recover from jeopardy;
     * ask again then.
     */
    public final CompletableFuture<Void> jeopardy() {
        synchronized (monitor) {
            var state = state();
            if (state == State.JEOPARDY || state == State.LOST) {
                return CompletableFuture.completedFuture(null);
            }
            if (jeopardy == null) {
                jeopardy = new CompletableFuture<>();
            }
            return jeopardy.copy();
        }
    }

    /**
     * Releases it without blocking. The client retries until the cluster responds or the session is lost.
     *
     * @return a future of that moment, which fails with {@link LockLostException} if the guard was lost before
     */
    public final CompletableFuture<Void> releaseAsync() {
        return beginRelease().whenCompleteAsync((released, error) -> { }, session.loop.workers());
    }

    /**
     * Releases it, even if the thread is interrupted. After 5 seconds without a response this method returns, and the
     * release goes on in the background. Further calls do nothing.
     *
     * @throws LockLostException if the guard was lost before, so that a part of the work may have been unprotected
     */
    @Override
    public final void close() {
        CompletableFuture<Void> released;
        synchronized (monitor) {
            if (release != null) {
                return;
            }
            released = beginRelease();
        }
        Futures.join(released, Call.GIVE_UP);
    }

    @Override
    public final String toString() {
        return claim + " (" + state() + ")";
    }

    /** Returns its locks or its leadership. */
    abstract List<Grant> grants();

    /** Sends the calls that release it. */
    abstract CompletableFuture<?> sendRelease();

    final Kind kind() {
        return claim.kind();
    }

    /** Returns the error for its loss, or null. */
    final LockLostException loss() {
        var reason = lossReason();
        return reason == null ? null : lostBecause(reason);
    }

    final void start() {
        session.guards.add(this);
        session.loop.tickBy(life.deadline());
    }

    final void tick(boolean inJeopardy) {
        if (cleanUpAt != null) {
            if (session.loop.isDue(cleanUpAt)) {
                cleanUp();
            }
        } else if (lossReason() != null) {
            reportLoss();
        } else {
            session.loop.tickBy(life.deadline());
            if (inJeopardy) {
                reportJeopardy();
            }
        }
    }

    /** Returns whether it was already held at the previous keep-alive. Shorter holds are not worth a check. */
    final boolean isDueForCheck() {
        boolean due = sawKeepAlive && cleanUpAt == null;
        sawKeepAlive = true;
        return due;
    }

    /** Handles the news that a grant has ended, which may be out of date. */
    void onBroken(Grant grant) {
        if (grants().contains(grant)) {
            lose("the cluster has ended it, as when an operator breaks a lock");
        }
    }

    final void lose(String reason) {
        life.end(reason);
        reportLoss();
    }

    /** Runs the callbacks of a loss, and returns a future of their end. */
    final CompletableFuture<Void> reportLoss() {
        var loss = loss();
        if (loss == null || cleanUpAt != null) {
            return CompletableFuture.completedFuture(null);
        }
        // The name must become usable again, even if nobody closes the guard. The pause lets the holder stop, and
        // lets a lease expire in the cluster, so that its lock delay applies.
        cleanUpAt = Moment.in(lease.dividedBy(50).plusSeconds(1));
        session.loop.tickBy(cleanUpAt);
        reportJeopardy();
        return CompletableFuture.runAsync(() -> lost.complete(loss), session.loop.workers());
    }

    /** Notes that the cluster may count {@code newLease} from now on, which can be shorter than the old one. */
    final void expectLease(Duration newLease) {
        lease = newLease;
        var end = Moment.now().plusCertain(newLease);
        if (end.isBefore(life.deadline())) {
            life.moveTo(end);
            session.loop.tickBy(end);
        }
    }

    /** Creates a call on the loop, and waits until it has ended and {@code handler} has run there. */
    final void change(Supplier<Call> request, BiConsumer<Call, WardlockException> handler) {
        check();
        var done = new CompletableFuture<Void>();
        session.loop.execute(() -> {
            if (!session.guards.contains(this)) {
                done.completeExceptionally(notHeld());
                return;
            }
            var call = request.get();
            changes.add(call);
            session.loop.whenDone(session.send(call), (response, error) -> {
                changes.remove(call);
                handler.accept(call, error);
                if (error != null && error.is("expired")) {
                    lose("it has expired, or an operator broke it");
                }
                var failure = lossReason() != null ? loss() : error;
                if (failure == null) {
                    done.complete(null);
                } else {
                    done.completeExceptionally(failure);
                }
            });
            session.loop.whenDone(done, (ignored, error) -> call.result.cancel(false));
        });
        Futures.await(done);
    }

    /** Sends the release of one grant. */
    final CompletableFuture<JsonObject> release(String path, Grant grant) {
        return session.finish("POST", path, session.number(Json.object("lockId", grant.lockId())));
    }

    private String lossReason() {
        synchronized (monitor) {
            if (release != null) {
                return lossBeforeRelease;
            }
            var reason = life.endReason();
            return reason != null ? reason : session.life.endReason();
        }
    }

    private WardlockException notHeld() {
        var loss = loss();
        return loss != null ? loss : WardlockException.of("lock-lost", claim + " was released", null);
    }

    private LockLostException lostBecause(String reason) {
        return (LockLostException) WardlockException.of("lock-lost", claim + " is lost: " + reason, null);
    }

    private void reportJeopardy() {
        synchronized (monitor) {
            if (jeopardy != null) {
                jeopardy.completeAsync(() -> null, session.loop.workers());
                jeopardy = null;
            }
        }
    }

    private CompletableFuture<Void> beginRelease() {
        synchronized (monitor) {
            if (release == null) {
                lossBeforeRelease = lossReason();
                var released = new CompletableFuture<Void>();
                release = released;
                session.loop.execute(() -> finishRelease(released));
            }
            return release;
        }
    }

    private void finishRelease(CompletableFuture<Void> released) {
        reportLoss();
        var loss = loss();
        var sent = cleanUp();
        if (loss != null) {
            released.completeExceptionally(loss);
            return;
        }
        session.loop.whenDone(sent, (response, error) -> {
            if (error != null && error.is("expired")) {
                released.completeExceptionally(lostBecause("it had ended before its release"));
            } else {
                released.complete(null);
            }
        });
    }

    private CompletableFuture<?> cleanUp() {
        // A closing session releases everything, but only after the callbacks have run.
        if (!session.guards.remove(this) || session.pool.isClosed()) {
            return CompletableFuture.completedFuture(null);
        }
        List.copyOf(changes).forEach(call -> call.result.completeExceptionally(notHeld()));
        return sendRelease().whenComplete((response, error) -> session.pool.free(session, claim.keys()));
    }
}
