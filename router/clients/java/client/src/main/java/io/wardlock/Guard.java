package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiConsumer;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;

/**
 * Something that a session holds until you close the guard, or until it is lost: a lock, several locks, a leadership
 * or a service registration.
 *
 * <p>A guard belongs to no thread: any thread may ask it or close it. It is lost when its session or its lease may have
 * expired, when an operator has broken the lock, or when its client is closed. A loss is final. Only a
 * {@link Registration} outlives its session. A guard cannot stop a write that is already on its way, so send the
 * fencing token with each write.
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

    /** Only a registration moves to another session, and it does so on the loop. */
    volatile LiveSession session;
    final Claim<?> claim;
    final Lifetime life;

    private final UnaryOperator<Runnable> context;
    private final long acquiredAt = System.nanoTime();
    private final Object monitor = new Object();
    private final List<LossListener> listeners = new ArrayList<>();
    private LockLostException reportedLoss;
    private CompletableFuture<Void> jeopardy;
    /** The release, once it has begun, and the reason for a loss before it. */
    private CompletableFuture<Void> release;
    private String lossBeforeRelease;
    /** Completes when {@link #close} has waited long enough. An alarm costs less than a virtual thread's timeout. */
    private final CompletableFuture<Void> closed = new CompletableFuture<>();

    // These belong to the loop.
    private final List<Call> changes = new ArrayList<>();
    private final Loop.Alarm alarm;
    private Duration lease;
    private boolean sawKeepAlive;
    /** The time at which a lost guard releases itself; null until its loss is reported. */
    private Moment cleanUpAt;

    Guard(Claim.Won won) {
        session = won.session();
        alarm = session.loop.alarm(this::tick);
        claim = won.claim();
        context = won.context();
        lease = claim.options().lease().orElse(Duration.ZERO);
        life = new Lifetime(won.leaseEnd(), "its lease has expired");
    }

    /** Returns the state at this moment. It reads the clock and makes no call. */
    public final State state() {
        synchronized (monitor) {
            if (lossReason() != null) {
                return State.LOST;
            }
            if (release != null) {
                return State.RELEASED;
            }
            return isInJeopardy() ? State.JEOPARDY : State.HELD;
        }
    }

    /** Returns whether it is held at this moment, in jeopardy or not. */
    public final boolean isHeld() {
        var state = state();
        return state == State.HELD || state == State.JEOPARDY;
    }

    /**
     * Makes sure that it is held at this moment. It makes no call. The guard can be lost right afterwards, so only the
     * fencing token protects the write that follows.
     *
     * @throws LockLostException if it is lost or released
     */
    public final void check() {
        if (!isHeld()) {
            throw notHeld();
        }
    }

    /**
     * Like {@link #check}, but also asks the cluster whether an operator has broken the lock or ended the leadership.
     * Otherwise the client finds that out with a keep-alive.
     *
     * @throws LockLostException if it is lost or released
     */
    public final void verify() {
        check();
        try {
            Futures.await(CompletableFuture.completedFuture(List.of(this))
                    .thenComposeAsync(guards -> session.check(guards, session.pool.timeout), session.loop));
        } finally {
            check();
        }
    }

    /** Returns a future that completes with the cause when the guard is lost. After a release it never completes. */
    public final CompletableFuture<LockLostException> lost() {
        var lost = new CompletableFuture<LockLostException>();
        listen(LossListener.completing(lost));
        return lost;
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
            return jeopardy.thenRunAsync(() -> { }, session.loop.workers());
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
     * Releases it. This method waits for the response up to 5 seconds, or 50 ms once the thread is interrupted, and the
     * release then goes on in the background. Further calls do nothing.
     *
     * @throws LockLostException if the guard was lost before, so that a part of the work may have been unprotected
     */
    @Override
    public final void close() {
        close(false);
    }

    /** Closes it. A caller that {@code isHurried} waits no longer than one that is interrupted. */
    final void close(boolean isHurried) {
        CompletableFuture<Void> released;
        synchronized (monitor) {
            if (release != null) {
                return;
            }
            released = beginRelease();
        }
        Futures.awaitCleanUp(closed, Long.MAX_VALUE, isHurried);
        if (released.isDone()) {
            Futures.join(released);
        }
        throwIfLost();
    }

    @Override
    public final String toString() {
        return claim + " (" + state() + ")";
    }

    /** Returns its locks or its leadership. */
    abstract List<Grant> grants();

    /** Sends the calls that release it. */
    abstract CompletableFuture<?> sendRelease();

    boolean outlivesSession() {
        return false;
    }

    boolean isInJeopardy() {
        return session.isInJeopardy();
    }

    Mode modeOf(String name) {
        return claim.modeOf(name);
    }

    /** Reports the loss, and returns a future of the time at which the cluster may end the session. */
    CompletableFuture<Void> onSessionLost() {
        reportLoss();
        return Futures.all(listeners().filter(GuardedRun.class::isInstance).map(work -> work.done));
    }

    final Kind kind() {
        return claim.kind();
    }

    /** Returns whether it was held when its client or session was closed, and so stays until it is released. */
    final boolean outlastsClose() {
        return Pool.CLOSED.equals(lossReason());
    }

    /** Returns the error for its loss, or null. */
    final LockLostException loss() {
        var reason = lossReason();
        return reason == null ? null : lostBecause(reason);
    }

    final void throwIfLost() {
        var loss = loss();
        if (loss != null) {
            throw loss;
        }
    }

    /** Adds a listener, or runs it in place if the loss is already reported. */
    final void listen(LossListener listener) {
        LockLostException loss;
        synchronized (monitor) {
            loss = reportedLoss;
            if (loss == null) {
                listeners.add(listener);
                return;
            }
        }
        listener.onLoss(loss);
    }

    final Stream<LossListener> listeners() {
        synchronized (monitor) {
            return release != null && lossBeforeRelease == null ? Stream.empty() : List.copyOf(listeners).stream();
        }
    }

    void start() {
        session.add(this);
        if (!lease.isZero()) {
            alarm.ringBy(life.deadline());
        }
    }

    final void onJeopardy() {
        if (isHeld()) {
            reportJeopardy();
            session.loop.reporter.emit(context, () -> new ClientEvent.Jeopardy(claim.name()));
        }
    }

    private void tick() {
        if (cleanUpAt != null) {
            // The locks of a lost session expire with it.
            if (!session.isLost() && !outlastsClose() && alarm.isDue(cleanUpAt)) {
                cleanUp();
            }
        } else if (lossReason() != null) {
            reportLoss();
        } else {
            alarm.ringBy(life.deadline());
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

    /** Starts the callbacks of a loss, each by itself, so that one that blocks delays no other. */
    final void reportLoss() {
        var loss = loss();
        if (loss == null || cleanUpAt != null) {
            return;
        }
        // The name must become usable again, even if nobody closes the guard. The pause lets the holder stop, and
        // lets a lease expire in the cluster, so that its lock delay applies.
        cleanUpAt = Moment.in(lease.dividedBy(50).plusSeconds(1));
        alarm.cancel();
        if (!session.isLost()) {
            alarm.ringBy(cleanUpAt);
        }
        synchronized (monitor) {
            reportedLoss = loss;
            listeners.forEach(listener -> session.loop.workers().execute(() -> listener.onLoss(loss)));
        }
        reportJeopardy();
        session.loop.reporter.emit(context, () -> new ClientEvent.Lost(claim.name(), lossReason()));
    }

    /** Notes that the cluster may count {@code newLease} from now on, which can be shorter than the old one. */
    final void expectLease(Duration newLease) {
        lease = newLease;
        var end = Moment.now().plusCertain(newLease);
        if (end.isBefore(life.deadline())) {
            life.moveTo(end);
        }
        alarm.ringBy(life.deadline());
    }

    /** Creates a call on the loop, and waits until it has ended and {@code handler} has run there. */
    final void change(Supplier<Call> request, BiConsumer<Call, WardlockException> handler) {
        Futures.await(beginChange(request, handler));
    }

    final CompletableFuture<Void> beginChange(Supplier<Call> request, BiConsumer<Call, WardlockException> handler) {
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
            session.loop.whenDone(done, (_, error) -> call.result.cancel(false));
        });
        return done;
    }

    /** Sends the release of one grant, and a new one if too many calls of the session have overtaken it. */
    final CompletableFuture<JsonObject> release(String path, Grant grant) {
        return session.finish("POST", path, session.number(Json.object("lockId", grant.lockId())))
                .exceptionallyCompose(error -> WardlockException.from(error).is("request-too-old")
                        ? release(path, grant)
                        : CompletableFuture.failedFuture(error));
    }

    final String lossReason() {
        synchronized (monitor) {
            if (release != null) {
                return lossBeforeRelease;
            }
            var reason = life.endReason();
            return reason != null || outlivesSession() ? reason : session.life.endReason();
        }
    }

    final WardlockException notHeld() {
        var loss = loss();
        return loss != null ? loss : WardlockException.of("lock-lost", claim + " was released", null);
    }

    private LockLostException lostBecause(String reason) {
        return (LockLostException) WardlockException.of("lock-lost", claim + " is lost: " + reason, null);
    }

    private void reportJeopardy() {
        synchronized (monitor) {
            if (jeopardy != null) {
                jeopardy.complete(null);
                jeopardy = null;
            }
        }
    }

    private CompletableFuture<Void> beginRelease() {
        synchronized (monitor) {
            if (release == null) {
                lossBeforeRelease = lossReason();
                if (lossBeforeRelease == null) {
                    var held = Duration.ofNanos(System.nanoTime() - acquiredAt);
                    session.loop.reporter.emit(context, () -> new ClientEvent.Released(claim.name(), held));
                }
                var released = new CompletableFuture<Void>();
                release = released;
                session.loop.executeFirst(() -> finishRelease(released));
            }
            return release;
        }
    }

    private void finishRelease(CompletableFuture<Void> released) {
        session.loop.unlessDone(released, Moment.in(Call.GIVE_UP), () -> closed.complete(null));
        released.handle((_, _) -> closed.complete(null));
        reportLoss();
        var loss = loss();
        var sent = cleanUp();
        if (outlastsClose()) {
            // The process may exit next, and the next holder should not have to wait for the TTL.
            session.loop.whenDone(sent, (response, error) -> {
                released.completeExceptionally(loss);
                session.endIfUnused();
            });
            return;
        }
        if (loss != null) {
            released.completeExceptionally(loss);
            return;
        }
        session.loop.whenDone(sent, (response, error) -> {
            if (error != null && error.is("expired")) {
                var reason = "it had ended before its release";
                released.completeExceptionally(lostBecause(reason));
                session.loop.reporter.emit(context, () -> new ClientEvent.Lost(claim.name(), reason));
            } else {
                released.complete(null);
            }
        });
    }

    /** Gives it back in the cluster, once. */
    final CompletableFuture<?> cleanUp() {
        alarm.cancel();
        if (!session.guards.remove(this)) {
            return CompletableFuture.completedFuture(null);
        }
        List.copyOf(changes).forEach(call -> call.result.completeExceptionally(notHeld()));
        return sendRelease().whenComplete((response, error) -> session.pool.free(session, session.pool.keysOf(claim)));
    }
}
