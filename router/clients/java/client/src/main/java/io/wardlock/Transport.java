package io.wardlock;

import com.google.gson.JsonObject;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;

/**
 * Carries calls to a gateway until they are answered: over one connection after another (rule 4), and with retries
 * (rule 5). It belongs to the loop.
 *
 * <p>An open call is ready, in flight, or pausing before a retry. A message takes all calls that the {@link Outbox}
 * lets go, so messages grow with the load and no call waits for a timer.
 */
final class Transport implements Connection.Listener {
    /** An alarm that is later than this shows that the process did not run. */
    private static final Duration MAX_ALARM_DELAY = Duration.ofMillis(20);
    /** A gateway that closes a younger socket, without having served a call on it, may be closing every socket. */
    private static final Duration MIN_SOCKET_AGE = Duration.ofSeconds(1);
    private static final Duration MAX_DIAL_BACKOFF = Duration.ofMillis(500);

    final Outbox outbox;
    final Dialer dialer;
    private final Loop loop;
    private final Loop.Alarm dialAlarm;
    private final Set<Call> open = new LinkedHashSet<>();
    private final Map<Long, Call> inFlight = new HashMap<>();
    private final Queue<Long> abandoned = new ArrayDeque<>();
    private final RetryBudget budget = new RetryBudget();
    private long lastId;
    private Connection connection;
    private Moment connectedAt;
    /** Whether a call was served on the present connection. */
    private boolean hasServed;
    private boolean isCredentialRefused;
    /** The number of sockets in a row that a gateway has closed on purpose before they were of any use. */
    private int earlyCloses;
    private boolean dialing;
    private boolean closed;
    private boolean writeQueued;
    private Call probe;
    private Moment dialAt = Moment.now();
    /** The numbers of failed attempts to connect, and of those that a retry is unlikely to cure, in a row. */
    private int failures;
    private int refusals;
    private WardlockException dialError;

    Transport(Loop loop, Dialer dialer) {
        this.loop = loop;
        this.dialer = dialer;
        this.outbox = new Outbox(loop);
        this.dialAlarm = loop.alarm(this::pump);
    }

    CompletableFuture<JsonObject> send(Call call) {
        if (closed) {
            call.result.completeExceptionally(WardlockException.closed());
        } else if (!call.result.isDone()) {
            open.add(call);
            outbox.onOpened(call);
            call.alarm = loop.alarm(() -> review(call));
            call.alarm.ringBy(call.deadline);
            loop.whenDone(call.result, (response, error) -> forget(call));
            if (call.after == null) {
                enqueue(call);
            } else {
                loop.whenDone(call.after, (done, error) -> enqueue(call));
            }
        }
        return call.result;
    }

    /** Fails the open calls with {@code closed}. */
    void failAll() {
        open.stream().filter(call -> closed || !call.outlivesClose).toList()
                .forEach(call -> fail(call, WardlockException.closed()));
        outbox.wake(Integer.MAX_VALUE);
    }

    void close() {
        closed = true;
        failAll();
        if (connection != null) {
            connection.close();
            connection = null;
        }
        dialer.close();
    }

    /** Returns the error for a request whose time has run out before it could be sent. */
    WardlockException unsent() {
        return dialError != null ? dialError
                : WardlockException.of("unavailable", "there was no response in time", null);
    }

    private void review(Call call) {
        if (call.result.isDone()) {
            return;
        }
        if (call.alarm.isDue(call.deadline)) {
            timeOut(call);
            probeAfter(call);
        } else if (call.id != 0) {
            if (call.alarm.isDue(Outbox.activeUntil(call))) {
                outbox.deactivate(call);
                pump();
            }
            if (call.probeAt != null && call.alarm.isDue(call.probeAt)) {
                call.probeAt = Moment.in(Call.PATIENCE);
                call.alarm.ringBy(call.probeAt);
                probeAfter(call);
            }
            if (call.alarm.isDue(call.answerBy)) {
                onSilence(call);
            }
        } else if (call.mayGiveUp() && call.giveUpAt != null && call.alarm.isDue(call.giveUpAt) && isUnserved(call)) {
            timeOut(call);
        } else if (call.retryAt != null && call.alarm.isDue(call.retryAt)) {
            call.retryAt = null;
            enqueue(call);
        }
    }

    private void onSilence(Call call) {
        if (!call.reprieved && call.answerBy.plus(MAX_ALARM_DELAY).hasPassed()) {
            // The response may have arrived during the pause, so the reader gets time for it.
            call.reprieved = true;
            call.answerBy = Moment.in(call.patience.dividedBy(4));
            call.alarm.ringBy(call.answerBy);
        } else {
            onBroken(connection, "it does not respond");
        }
    }

    /** Tests the connection, whose death neither a call with a short time limit nor a slow one reveals. */
    private void probeAfter(Call expired) {
        if (connection != null && expired != probe && (probe == null || probe.result.isDone())) {
            probe = new Call("GET", "/livez", null, Call.GIVE_UP).in(Outbox.Lane.URGENT);
            probe.patience = Call.FAILOVER_TIMEOUT;
            send(probe);
        }
    }

    /** Returns whether a call was refused, or has had its chance at every address and at the first one twice. */
    private boolean isUnserved(Call call) {
        return connection != null ? call.retryAt != null : failures > dialer.size();
    }

    private void enqueue(Call call) {
        if (!open.contains(call)) {
            return;
        }
        if (connection == null) {
            call.unservedSince(Moment.now());
            call.alarm.ringBy(call.giveUpAt);
        }
        outbox.add(call);
        pump();
    }

    @Override
    public void onWritable() {
        pump();
    }

    private void pump() {
        if (connection == null) {
            if (!dialing && !closed && !open.isEmpty() && dialAlarm.isDue(dialAt)) {
                dialing = true;
                loop.whenDone(dialer.dial(failures), this::onDialed);
            }
        } else if (!writeQueued && (!abandoned.isEmpty() || outbox.peek(connection.isCongested()) != null)) {
            writeQueued = true;
            // The write follows the loop's present batch of tasks, so the calls that they make join this message.
            loop.executeFirst(this::write);
        }
    }

    private void write() {
        writeQueued = false;
        if (connection == null) {
            return;
        }
        var message = new Message();
        while (!message.isFull() && !abandoned.isEmpty()) {
            message.add(Json.text(Json.object("id", abandoned.remove(), "abandon", true)), List.of());
        }
        var now = Moment.now();
        boolean congested = connection.isCongested();
        for (var call = outbox.peek(congested); call != null && !message.isFull(); call = outbox.peek(congested)) {
            outbox.activate(call);
            if (!call.result.isDone()) {
                attempt(call, now, message);
            }
        }
        if (!message.isEmpty()) {
            connection.write(message.toFrame());
        }
        pump();
    }

    private void attempt(Call call, Moment now, Message message) {
        if (call.mayOutliveKey()) {
            timeOut(call);
        } else if (message.add(call.attempt(++lastId, now), Objects.requireNonNullElse(call.attached, List.of()))) {
            inFlight.put(call.id, call);
            call.alarm.ringBy(Outbox.activeUntil(call));
            call.alarm.ringBy(call.answerBy);
        } else {
            fail(call, WardlockException.of("too-large", "the request has more than 4.75 MiB", null));
        }
    }

    private void onDialed(Connection dialed, WardlockException error) {
        dialing = false;
        if (error == null) {
            failures = 0;
            refusals = 0;
            dialError = null;
            connection = dialed;
            connectedAt = Moment.now();
            hasServed = false;
            isCredentialRefused = false;
            dialed.start(loop, this);
            loop.reporter.emit(() -> new ClientEvent.Connected(dialed.toString()));
        } else if (!closed) {
            onDialFailed(error);
        }
        pump();
    }

    private void onDialFailed(WardlockException error) {
        loop.reporter.log(failures < dialer.size() ? Level.INFO : Level.DEBUG, error.getMessage(), null);
        loop.reporter.emit(() -> new ClientEvent.Retry(error.code()));
        boolean refused = !(error instanceof UnavailableException);
        dialer.onFailure();
        failures++;
        refusals = refused ? refusals + 1 : 0;
        // A wrong certificate at one address says more than silence at another.
        if (refused || dialError == null || dialError instanceof UnavailableException) {
            dialError = error;
        }
        dialAt = Moment.in(backoff());
        if (refusals > dialer.size()) {
            refusals = 0;
            open.stream().filter(Call::mayGiveUp).toList().forEach(call -> fail(call, error));
        } else if (failures == dialer.size() + 1) {
            List.copyOf(open).forEach(this::review);
        }
    }

    @Override
    public void onBroken(Connection broken, String reason) {
        if (broken != connection) {
            return;
        }
        var error = WardlockException.of("unavailable", "the connection to " + broken + " has ended: " + reason, null);
        boolean early = broken.isGoingAway() && !hasServed && !connectedAt.plus(MIN_SOCKET_AGE).hasPassed();
        earlyCloses = early ? earlyCloses + 1 : 0;
        boolean planned = broken.isGoingAway() && earlyCloses <= 1;
        loop.reporter.log(planned || earlyCloses > 2 ? Level.DEBUG : Level.INFO, error.getMessage(), null);
        if (!planned) {
            dialer.onFailure();
            dialAt = early ? Moment.afterBackoff(earlyCloses, MAX_DIAL_BACKOFF) : Moment.in(backoff());
            if (!open.isEmpty()) {
                loop.reporter.emit(() -> new ClientEvent.Retry(error.code()));
            }
        }
        connection.abort();
        connection = null;
        inFlight.clear();
        abandoned.clear();
        var now = Moment.now();
        for (var call : List.copyOf(open)) {
            call.unservedSince(now);
            if (isCredentialRefused && call.receiver != null) {
                call.receiver.onCredentialRefused();
            }
            if (call.id != 0) {
                call.id = 0;
                call.doubt();
                call.lastError = planned ? call.lastError : error;
                if (!call.repeatable || call.mayGiveUp() && !planned && call.giveUpAt.hasPassed()) {
                    timeOut(call);
                } else {
                    outbox.add(call);
                }
            }
        }
        pump();
    }

    @Override
    public void onMessage(Connection from, List<Answer> answers) {
        if (from != connection) {
            return;
        }
        var reasons = new ArrayList<String>();
        answers.forEach(answer -> loop.run(() -> onAnswer(answer, reasons::add)));
        if (!reasons.isEmpty()) {
            onBroken(from, reasons.get(0));
        }
        pump();
    }

    private void onAnswer(Answer answer, Consumer<String> reconnect) {
        long status = answer.status();
        var call = inFlight.get(answer.id());
        if (call == null) {
            return;
        }
        boolean hasMore = call.receiver != null && answer.hasMore();
        if (!answer.hasMore()) {
            inFlight.remove(call.id);
            call.id = 0;
        }
        outbox.deactivate(call);
        // A refusal such as "held" is service, too. A probe is not, because it needs no cluster.
        if (!hasServed && status < 500 && status != 401 && call != probe) {
            hasServed = true;
            dialer.onServed();
        }
        if (status < 400) {
            if (call.receiver != null) {
                call.receive(answer);
            }
            if (!hasMore) {
                forget(call);
                call.values = answer.values();
                call.result.complete(answer.body());
            }
            return;
        }
        var error = WardlockException.of(answer.body());
        onError(call, status, error, answer.retryAfterMs());
        isCredentialRefused |= status == 401;
        // Another connection has a new token, or a gateway that can reach the cluster.
        if (status == 401 || isWorthAnotherGateway(error)) {
            reconnect.accept(error.getMessage());
        }
    }

    /** The trouble may also be the whole cluster's, so a new connection is kept for a while in any case. */
    private boolean isWorthAnotherGateway(WardlockException error) {
        return (error.is("unavailable") || error.is("not-ready") || error.is("too-many-watches"))
                && dialer.size() > 1 && connectedAt.plus(Call.GIVE_UP).hasPassed();
    }

    private void onError(Call call, long status, WardlockException error, long retryAfterMs) {
        call.lastError = error;
        boolean isForgotten = call.key != null && error.is("request-too-old");
        if (status == 504 || isForgotten) {
            call.doubt();
        }
        // A full disk or quota is final for most calls, but says nothing about an earlier attempt.
        boolean retries = status == 429 || status == 500 || error.is("disk-full")
                ? !call.mayGiveUp()
                : status == 401 || status == 503 || status == 504;
        boolean overBudget = error.is("overloaded") && call.mayGiveUp() && !budget.take();
        if (overBudget || call.inDoubt && (status == 403 || isForgotten || !call.repeatable)) {
            timeOut(call);
        } else if (retries) {
            call.pause(retryAfterMs > 0 ? Moment.min(Duration.ofMillis(retryAfterMs), call.patience) : backoff());
            call.alarm.ringBy(call.retryAt);
            loop.reporter.emit(() -> new ClientEvent.Retry(error.code()));
        } else {
            fail(call, error);
        }
    }

    /** Fails a call that has no definite response, with the best explanation that there is. */
    private void timeOut(Call call) {
        if (call.id != 0) {
            call.doubt();
        }
        var cause = dialError == null ? call.lastError : dialError;
        var reason = cause == null ? "there was no response in time" : cause.getMessage();
        if (call.inDoubt) {
            var message = call.method + " " + call.path + " may or may not have been applied: " + reason;
            fail(call, WardlockException.of("outcome-unknown", message, cause));
        } else if (cause == null || cause instanceof OutcomeUnknownException) {
            fail(call, WardlockException.of("unavailable", reason, cause));
        } else {
            fail(call, cause.field("status").orElse("").equals("503") ? cause.withCode("unavailable") : cause);
        }
    }

    private void fail(Call call, WardlockException error) {
        forget(call);
        call.result.completeExceptionally(error);
    }

    private void forget(Call call) {
        if (!open.remove(call)) {
            return;
        }
        call.alarm.cancel();
        outbox.onEnded(call);
        // A numbered call ends by its cancellation.
        if (inFlight.remove(call.id) != null && (call.body == null || !call.body.has("seq"))) {
            abandoned.add(call.id);
        }
        call.id = 0;
        if (connection != null) {
            pump();
        }
    }

    private static Duration backoff() {
        return Duration.ofMillis(ThreadLocalRandom.current().nextLong(10, 100));
    }
}
