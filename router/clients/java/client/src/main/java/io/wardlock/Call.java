package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;

/**
 * One call of the API, with all its attempts. Every attempt sends the same request, apart from its wait (rule 5).
 *
 * <p>Its creator sets it up, and from {@link Transport#send} on it belongs to the loop. To give it up, complete its
 * {@link #result} from any thread.
 */
final class Call {
    /** Takes the answers of a call that has several, on the loop. Its attempts continue where the last has ended. */
    interface Receiver {
        /** Drops what an earlier attempt has left unfinished, and returns the path for the new one. */
        String onAttempt();

        /** Returns the silence after which the gateway is considered dead. */
        Duration maxSilence(boolean hasAnswer);

        void onAnswer(Answer answer);

        /** The next attempt has another credential. */
        void onCredentialRefused();
    }

    /** The time without service after which a call fails. It is also the gateway's own limit for an attempt. */
    static final Duration GIVE_UP = Duration.ofSeconds(5);
    /** A gateway that takes longer than this, beyond the call's wait, is considered dead. */
    static final Duration PATIENCE = GIVE_UP.plusSeconds(1);
    /** The same for a call that must find another gateway within {@link #GIVE_UP}. */
    static final Duration FAILOVER_TIMEOUT = GIVE_UP.dividedBy(2);
    /** A caller that cancels sooner has changed its mind, and has not suffered from a failure. */
    static final Duration MIN_FAILED_WAIT = Duration.ofMillis(100);
    /** The time for which a change with a key is sent again: half of the time for which the cluster knows the key. */
    private static final Duration RESEND_LIMIT = Duration.ofMinutes(5);
    /** The shortest time limit that the gateway accepts for an attempt. */
    private static final Duration MIN_TIMEOUT = Duration.ofMillis(100);

    final CompletableFuture<JsonObject> result = new CompletableFuture<>();
    final String method;
    final String path;
    /** The body, or null. */
    final JsonObject body;
    /** The time from its creation to its first deadline. */
    final long limitNanos;

    Moment deadline;
    /** The time for which the gateway may hold the call back, as in a queue. */
    Duration wait = Duration.ZERO;
    Duration patience = PATIENCE;
    /** Whether it is retried until its deadline, however long the service is down. */
    boolean persistent;
    /** Whether it may be sent again after an attempt that may have been applied. */
    boolean repeatable = true;
    /** Whether it does not matter if an attempt was applied unnoticed. */
    boolean harmless;
    /** Whether closing the client gives it time to finish. */
    boolean outlivesClose;
    /** Whether it asks for a lock or a leadership, and is cancelled if its caller gives up. */
    boolean isAcquire;
    /** The idempotency key, or null. */
    String key;
    /** The bytes that follow its JSON, or null if its answers have their values in the JSON, too. */
    List<byte[]> attached;
    Outbox.Lane lane = Outbox.Lane.SHORT;
    /** What must end before its first attempt, or null. */
    CompletableFuture<?> after;
    /** What takes its answers if it has several, or null. */
    Receiver receiver;
    private final Moment created = Moment.now();
    private Moment waitEnd;

    /** The id of the attempt in flight, or 0. */
    long id;
    Moment firstSent;
    Moment lastSent;
    /** The time at which silence ends the connection, and whether it was already put off for this attempt. */
    Moment answerBy;
    boolean reprieved;
    /** The time to test the connection while a first answer may take long, or null. */
    Moment probeAt;
    /** Whether the last attempt has had one of several answers. */
    private boolean hasAnswer;
    Loop.Alarm alarm;
    /** The time of the next attempt, while it pauses after an error. */
    Moment retryAt;
    /** The end of {@link #GIVE_UP}, once an attempt has failed. */
    Moment giveUpAt;
    /** Whether an earlier attempt may have changed something. */
    boolean inDoubt;
    WardlockException lastError;
    private long lastStatus;
    private boolean hasFailedAtGateway;
    /** The {@linkplain Answer#values values} that belong to its result. */
    List<Optional<Value>> values;

    Call(String method, String path, JsonObject body, Duration timeout) {
        this(method, path, body, Moment.in(timeout));
    }

    Call(String method, String path, JsonObject body, Moment deadline) {
        this.method = method;
        this.path = path;
        this.body = body;
        this.harmless = method.equals("GET");
        this.deadline = deadline;
        this.limitNanos = deadline.nanosLeft();
    }

    /** Adds an idempotency key. */
    Call keyed() {
        key = UUID.randomUUID().toString();
        return this;
    }

    /** Lets it go on through an outage until its deadline, and while the client closes. */
    Call untilAnswered() {
        persistent = true;
        outlivesClose = true;
        return this;
    }

    /** Sends these bytes, which may be none, and asks for attached values in return. */
    Call attaching(List<byte[]> pieces) {
        attached = pieces;
        return this;
    }

    /** Lets it wait in a lock's queue. Each attempt sets the field, so neither connecting nor a retry adds time. */
    Call waitingUntil(Moment end) {
        waitEnd = end;
        return in(Outbox.Lane.WAIT);
    }

    Call in(Outbox.Lane newLane) {
        lane = newLane;
        return this;
    }

    /** Returns the fields of the request that cancels this one. */
    JsonObject cancellation() {
        return Json.with(body, "cancel", true);
    }

    /** Hands on one of several answers. It is service, so earlier failures belong to another outage. */
    void receive(Answer answer) {
        hasAnswer = true;
        giveUpAt = null;
        lastError = null;
        probeAt = null;
        reprieved = false;
        answerBy = Moment.in(receiver.maxSilence(true));
        alarm.ringBy(answerBy);
        receiver.onAnswer(answer);
    }

    /** Notes that the attempt in flight has ended without a definite response. */
    void doubt() {
        inDoubt |= !harmless;
    }

    void onStatus(long status) {
        lastStatus = status;
        hasFailedAtGateway |= status >= 500;
    }

    void onGivenUpInFlight() {
        doubt();
        hasFailedAtGateway = true;
    }

    /** Returns whether a gateway counts it in its metrics if it ends now. */
    boolean isKnownToGateway() {
        return id != 0 || hasFailedAtGateway;
    }

    /** Returns whether it is an acquire that has failed if it is given up now, and no gateway has counted that yet. */
    boolean isLateAcquire() {
        return isAcquire && !hasFailedAtGateway && created.plus(MIN_FAILED_WAIT).hasPassed();
    }

    /** Returns whether all its attempts were refused before they had an effect. */
    boolean wasTurnedAway() {
        return id == 0 && !inDoubt && lastStatus == 503;
    }

    /** Notes that there has been no service since {@code moment}, unless that was already known. */
    void unservedSince(Moment moment) {
        if (giveUpAt == null) {
            giveUpAt = moment.plus(GIVE_UP);
        }
    }

    /** Notes that the last attempt was not served, and sets the time of the next one. */
    void pause(Duration duration) {
        if (!wait.isZero() && lastSent.plus(PATIENCE).hasPassed()) {
            // It has been waiting in a queue, so its earlier errors belong to another outage.
            giveUpAt = null;
        }
        unservedSince(wait.isZero() && !hasAnswer ? lastSent : Moment.now());
        retryAt = Moment.in(duration);
    }

    boolean mayGiveUp() {
        return !persistent && !inDoubt;
    }

    /** Returns whether the client may refuse it in an overload. */
    boolean mayBeShed() {
        return mayGiveUp() && lane.isSheddable();
    }

    /** Returns whether a retry after this pause would have less than half of the time limit. */
    boolean isLateAfter(Duration pause) {
        return System.nanoTime() - firstSent.nanos() + pause.toNanos() > limitNanos / 2;
    }

    /** Returns the best explanation for the lack of a definite response. {@code dialError} may be null. */
    WardlockException explainTimeout(WardlockException dialError) {
        var cause = dialError == null ? lastError : dialError;
        var reason = cause == null ? "there was no response in time" : cause.getMessage();
        if (inDoubt && !isAcquire) {
            var message = method + " " + path + " may or may not have been applied: " + reason;
            return WardlockException.of("outcome-unknown", message, cause);
        } else if (cause == null || cause instanceof OutcomeUnknownException) {
            return WardlockException.of("unavailable", reason, cause);
        }
        return cause.field("status").orElse("").equals("503") ? cause.withCode("unavailable") : cause;
    }

    /** Whether the cluster may no longer recognize a retry. The upkeep of a registration goes on regardless. */
    boolean mayOutliveKey() {
        return inDoubt && key != null && !persistent && wait.isZero() && firstSent.plus(RESEND_LIMIT).hasPassed();
    }

    /** Starts an attempt, and returns it as an item of a message. */
    String attempt(long newId, Moment now) {
        id = newId;
        lastSent = now;
        if (firstSent == null) {
            firstSent = now;
        }
        if (waitEnd != null) {
            // Rounding up keeps the wait from ending early.
            long millis = Math.max(1, (waitEnd.nanosLeft() + 999_999) / 1_000_000);
            wait = Moment.min(Duration.ofMillis(millis), Acquisition.MAX_WAIT);
            body.add("wait", Json.element(wait));
        }
        answerBy = now.plus(wait).plus(receiver == null ? patience : receiver.maxSilence(false));
        probeAt = receiver == null ? null : now.plus(PATIENCE);
        reprieved = false;
        hasAnswer = false;
        var target = receiver == null ? path : receiver.onAttempt();
        long nanosLeft = deadline.nanos() - now.nanos();
        boolean isHurried = nanosLeft < GIVE_UP.toNanos() && !harmless && !persistent;
        var timeout = isHurried ? timeoutFor(Duration.ofNanos(nanosLeft)) : null;
        var length = attached == null ? null : Message.lengthOf(attached);
        return JsonText.ofFields("id", id, "method", method, "path", target, "body", body, "timeout", timeout,
                "attached", length, "key", key);
    }

    /** The cluster refuses a change that it cannot commit in this time. Only an acquire can do without that answer. */
    private Duration timeoutFor(Duration left) {
        var timeout = isAcquire ? left.minus(wait) : left.minus(wait).multipliedBy(9).dividedBy(10);
        return timeout.compareTo(MIN_TIMEOUT) < 0 ? MIN_TIMEOUT : timeout;
    }
}
