package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.BooleanSupplier;
import java.util.function.UnaryOperator;

/**
 * The way of a claim: it gets a session from the pool, sends its request, and ends with a guard or with an error. Once
 * it has begun, it belongs to the loop.
 *
 * <p>Whenever it ends without a guard, it undoes a request that may have reached the cluster (rule 6). Its names stay
 * reserved in the session until that is done.
 */
final class Acquisition<G extends Guard> {
    /** The longest wait that the API takes. A longer one continues with a new request. */
    static final Duration MAX_WAIT = Duration.ofDays(30);
    /** The time for a response after the end of a wait. With the way to the caller, it is less than a second. */
    static final Duration RESPONSE_TIMEOUT = Duration.ofMillis(900);
    /** The same for a request without a wait, which has 5 seconds in all. */
    private static final Duration TRY_TIMEOUT = Duration.ofMillis(4900);
    /** No caller sees this error, so one instance saves the stack traces in an overload. */
    private static final WardlockException WITHDRAWN = WardlockException.of("cancelled", "the caller gave up", null);

    /** Completing this from outside, with any value or error, cancels the acquisition. */
    final CompletableFuture<G> result = new CompletableFuture<>();
    final Claim<G> claim;
    final Moment began = Moment.now();
    final long priority;
    /** Its place among the acquisitions with the same priority. */
    long arrival;
    /** Its names in the pool. Like its alarm, they are made late, so that it is small while it is in the intake. */
    List<Claim.Key> keys;

    private final Pool pool;
    private final Window window;
    private final Executor delivery;
    private final UnaryOperator<Runnable> context;
    private Moment waitEnd;
    private Moment deadline;
    private Loop.Alarm alarm;
    private Runnable resume;
    /** Its turn, while it waits for the session to open or for room on the socket. */
    private Pool.Turn unused;
    private Call call;
    /** Whether a gateway has counted the failure of an earlier request. */
    private boolean isKnownToGateway;
    private boolean ended;
    private boolean isAwaited;
    /** Its place from the grant until its caller runs again. So callers that lack CPU time slow the intake down. */
    private Window.Reservation handOver;

    /** Creates an acquisition whose result is completed on {@code delivery}. */
    Acquisition(Pool pool, Claim<G> claim, Executor delivery) {
        this(pool, claim, delivery, pool.loop.reporter.captureContext());
    }

    /** Takes the context of the events as given. Capturing one runs the application's code, which the loop must not. */
    Acquisition(Pool pool, Claim<G> claim, Executor delivery, UnaryOperator<Runnable> context) {
        this.pool = pool;
        this.claim = claim;
        this.window = pool.transport.outbox.windowOf(lane());
        this.delivery = delivery;
        this.context = context;
        this.priority = claim.options().priority();
    }

    CompletableFuture<G> begin() {
        pool.transport.dialer.checkCaller();
        var entry = new Intake.Entry(result, limit().toNanos(), patience().toNanos()) {
            @Override
            void start() {
                arrive();
            }

            @Override
            void refuse() {
                fail(Overload.error());
            }
        };
        if (!pool.transport.outbox.offer(lane(), entry)) {
            reportFailure();
            reportWait(false);
            result.completeExceptionally(Overload.error());
        }
        return result;
    }

    /** Begins it, and waits for its guard. Its result must be completed on the loop, and stay private. */
    G await() {
        isAwaited = true;
        BooleanSupplier isOverloaded = window.overload::isShedding;
        Futures.cancelIfInterrupted(result, isOverloaded);
        var guard = Futures.await(begin(), isOverloaded);
        handOver.release();
        return guard;
    }

    boolean isOverdue() {
        return waitEnd.hasPassed();
    }

    void start(Pool.Turn turn) {
        unused = turn;
        if (turn.session().id() != null) {
            resume();
            return;
        }
        keepPlaceUntil(turn.session().opened);
        pool.loop.whenDone(turn.session().opened, (opened, error) -> {
            if (error != null) {
                fail(pool.refusal() == null ? error : pool.refusal());
            } else {
                resume();
            }
        });
    }

    /** Fails it because others have the lock. The code depends on the caller's wait, not on that of the request. */
    void refuse(WardlockException error) {
        fail(error.withCode(claim.options().maxWait().isZero() ? "held" : "wait-timeout"));
    }

    void fail(WardlockException error) {
        if (!ended) {
            if (error instanceof UnavailableException) {
                reportFailure();
            }
            end(false);
            delivery.execute(() -> result.completeExceptionally(error));
        }
    }

    @Override
    public String toString() {
        return claim.toString();
    }

    private Outbox.Lane lane() {
        return claim.options().maxWait().isZero() ? Outbox.Lane.SHORT : Outbox.Lane.WAIT;
    }

    private void keepPlaceUntil(CompletableFuture<?> step) {
        var place = window.reserve();
        pool.loop.whenDone(step, (_, _) -> place.release());
    }

    /** Returns the time that its caller means to wait. The rest of its limit is only for a slow response. */
    private Duration patience() {
        return lane() == Outbox.Lane.WAIT ? Moment.min(claim.options().maxWait(), Moment.FOREVER) : limit();
    }

    private Duration limit() {
        var wait = Moment.min(claim.options().maxWait(), Moment.FOREVER);
        var response = wait.isZero() ? TRY_TIMEOUT : RESPONSE_TIMEOUT;
        return wait.plus(claim.kind() == Kind.SERVICE ? pool.timeout : Moment.min(response, pool.timeout));
    }

    private void arrive() {
        if (result.isDone()) {
            onCancelled();
            return;
        }
        arrival = pool.nextArrival();
        keys = pool.keysOf(claim);
        waitEnd = began.plus(claim.options().maxWait());
        deadline = began.plus(limit());
        alarm = pool.loop.alarm(this::review);
        resume = this::resume;
        pool.loop.whenDone(result, (guard, error) -> onCancelled());
        submit();
    }

    /** Gets in line for a request. That is safe after an earlier one, which is refused or undone. */
    private void submit() {
        if (!ended) {
            pool.submit(this);
            setAlarm();
        }
    }

    /** An open call has its own alarm, and knows better why it fails. */
    private void setAlarm() {
        if (!ended && call == null) {
            alarm.ringBy(waitEnd);
        }
    }

    private void review() {
        if (call != null) {
            return;
        }
        if (alarm.isDue(deadline)) {
            fail(pool.transport.unsent());
        } else if (alarm.isDue(waitEnd)) {
            pool.hurry(this);
            resume();
        }
    }

    private void onCancelled() {
        if (!ended && began.plus(Call.MIN_FAILED_WAIT).hasPassed() && !waitsForRival()) {
            reportFailure();
            window.shedIfSlowFor(System.nanoTime() - began.nanos());
        }
        end(false);
    }

    /** Returns whether the client knows the lock to be busy. For a request in flight, only the gateway knows. */
    private boolean waitsForRival() {
        return keys != null && call == null && (unused == null ? !pool.isStalled(this) : unused.session().id() != null);
    }

    private void reportFailure() {
        if (claim.kind() != Kind.SERVICE && !isKnownToGateway && (call == null || !call.isKnownToGateway())) {
            pool.transport.reportFailure();
        }
    }

    private void end(boolean acquired) {
        if (ended) {
            return;
        }
        ended = true;
        if (alarm != null) {
            alarm.cancel();
            pool.withdraw(this);
        }
        if (unused != null) {
            pool.giveBack(takeTurn());
        }
        // A registration has no cancel, and its removal could overtake it. So that follows its response.
        if (call != null && (claim.kind() != Kind.SERVICE || call.firstSent == null)) {
            call.result.completeExceptionally(WITHDRAWN);
        }
        reportWait(acquired);
    }

    private void reportWait(boolean acquired) {
        if (claim.kind() != Kind.SERVICE) {
            pool.loop.reporter.emit(context, () -> new ClientEvent.Waited(
                    claim.name(), Duration.ofNanos(System.nanoTime() - began.nanos()), acquired));
        }
    }

    private void resume() {
        if (unused == null || unused.session().id() == null) {
            return;
        }
        var turn = takeTurn();
        if (turn.session().isLost() || pool.isClosed()) {
            turn.session().tick();
            pool.giveBack(turn);
            submit();
        } else {
            send(turn);
        }
    }

    private Pool.Turn takeTurn() {
        var turn = unused;
        unused = null;
        pool.transport.outbox.withdraw(resume);
        return turn;
    }

    private void send(Pool.Turn turn) {
        var session = turn.session();
        var body = Json.with(claim.fields(), "sessionId", session.id());
        var sent = claim.kind() == Kind.SERVICE
                ? new Call("PUT", claim.path(), body, deadline).keyed()
                : new Call("POST", claim.path(), session.number(body), deadline);
        sent.isAcquire = claim.kind() != Kind.SERVICE;
        if (isOverdue()) {
            sent.patience = Call.FAILOVER_TIMEOUT;
        } else if (pool.transport.outbox.hasRoomToWait()) {
            sent.waitingUntil(waitEnd);
        }
        call = sent;
        pool.loop.whenDone(session.send(sent), (response, error) -> {
            call = null;
            if (error == null && !"false".equals(Json.string(response, "isLeader"))) {
                onGranted(turn, sent, response);
            } else if (error == null || error instanceof LockHeldException) {
                onHeld(turn, sent, error == null ? lostElection(response) : error);
            } else {
                onFailed(turn, sent, error);
            }
        });
    }

    private void onGranted(Pool.Turn turn, Call sent, JsonObject response) {
        G guard;
        try {
            guard = claim.guard().apply(new Claim.Won(claim, turn.session(), response, sent.firstSent, context));
        } catch (RuntimeException e) {
            onFailed(turn, sent, WardlockException.from(e));
            return;
        }
        turn.session().settle(sent);
        pool.answered(turn);
        guard.start();
        var loss = guard.loss();
        if (loss != null) {
            guard.releaseAsync();
            fail(loss);
        } else {
            end(!result.isDone());
            handOver = window.reserve();
            delivery.execute(() -> deliver(guard));
        }
    }

    private void deliver(G guard) {
        if (!isAwaited) {
            handOver.release();
        }
        if (!result.complete(guard)) {
            handOver.release();
            guard.releaseAsync();
        }
    }

    private void onHeld(Pool.Turn turn, Call sent, WardlockException error) {
        turn.session().settle(sent);
        pool.shareRefusal(this, sent.firstSent, error);
        if (!ended && !isOverdue() && (sent.lane != Outbox.Lane.WAIT || sent.wait.equals(MAX_WAIT))) {
            // The request has not waited for as long as the caller does.
            unused = turn;
            pool.transport.outbox.defer(resume);
            setAlarm();
        } else {
            pool.giveBack(turn);
            refuse(error);
        }
    }

    private void onFailed(Pool.Turn turn, Call sent, WardlockException error) {
        isKnownToGateway |= sent.isKnownToGateway();
        // A set can be refused in one shard after it has reached another.
        if (sent.firstSent == null || Job.isRefusal(error) || sent.wasTurnedAway() && claim.names().size() == 1) {
            turn.session().settle(sent);
            pool.giveBack(turn);
        } else {
            var undone = undo(turn.session(), sent);
            if (!Outbox.activeUntil(sent).hasPassed()) {
                // Otherwise nothing would limit the rate of requests that are given up at once.
                keepPlaceUntil(undone);
            }
            pool.giveBackAfter(undone, turn);
        }
        // The cluster cancels a wait that is not sent again soon after its gateway or leader has failed.
        if (error.endsSession() || error.is("request-too-old") || error.is("cancelled")) {
            submit();
        } else {
            fail(error);
        }
    }

    private CompletableFuture<JsonObject> undo(LiveSession session, Call sent) {
        return claim.kind() == Kind.SERVICE
                ? Registration.deregister(session, claim.path())
                : session.finish("POST", sent.path, sent.cancellation());
    }

    private WardlockException lostElection(JsonObject response) {
        return WardlockException.of(
                Json.with(response, "code", "held", "title", "Another candidate has " + claim));
    }
}
