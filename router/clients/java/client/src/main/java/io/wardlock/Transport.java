package io.wardlock;

import com.google.gson.JsonArray;
import com.google.gson.JsonObject;
import java.lang.System.Logger.Level;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.StringJoiner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Carries calls to a gateway until they are answered: over one connection after another (rule 4), and with retries
 * (rule 5). It belongs to the loop.
 *
 * <p>An open call is ready, in flight, or pausing before a retry. One message is written at a time and takes all calls
 * that are ready, so messages grow with the load and no call waits for a timer.
 */
final class Transport implements Connection.Listener {
    private static final int MAX_MESSAGE_CALLS = 1000;
    /** A message of this length takes no further call. */
    private static final int FULL_MESSAGE_CHARS = 64 << 10;
    /** The gateway would close the connection for a message above 5 MiB, at every retry. */
    private static final int MAX_CALL_BYTES = (5 << 20) - 4 * FULL_MESSAGE_CHARS;

    private final Loop loop;
    private final Dialer dialer;
    private final Set<Call> open = new LinkedHashSet<>();
    private final Queue<Call> ready = new ArrayDeque<>();
    private final Map<Long, Call> inFlight = new HashMap<>();
    private final Queue<Long> abandoned = new ArrayDeque<>();
    private long lastId;
    private Connection connection;
    private Moment connectedAt;
    private boolean dialing;
    private boolean closed;
    /** The start of the write that is queued or under way, or null. */
    private Moment writingSince;
    private Moment dialAt = Moment.now();
    /** The numbers of failed attempts to connect, and of those that a retry is unlikely to cure, in a row. */
    private int failures;
    private int refusals;
    private WardlockException dialError;

    Transport(Loop loop, Dialer dialer) {
        this.loop = loop;
        this.dialer = dialer;
    }

    CompletableFuture<JsonObject> send(Call call) {
        if (closed) {
            call.result.completeExceptionally(WardlockException.closed());
        } else {
            open.add(call);
            loop.tickBy(call.deadline);
            enqueue(call);
        }
        return call.result;
    }

    /** Fails all open calls with {@code closed}. */
    void failAll() {
        List.copyOf(open).forEach(call -> fail(call, WardlockException.closed()));
    }

    void close() {
        closed = true;
        failAll();
        if (connection != null) {
            connection.close();
            connection = null;
            writingSince = null;
        }
        dialer.close();
    }

    void tick() {
        for (var call : List.copyOf(open)) {
            if (call.result.isDone()) {
                forget(call);
            } else if (loop.isDue(call.deadline)) {
                timeOut(call);
            } else if (call.id != 0) {
                if (loop.isDue(call.lastSent.plus(call.wait).plus(call.patience))) {
                    onBroken(connection, "it does not respond");
                }
            } else if (call.mayGiveUp() && isUnserved(call) && loop.isDue(call.giveUpAt)) {
                timeOut(call);
            } else if (call.retryAt != null) {
                if (loop.isDue(call.retryAt)) {
                    call.retryAt = null;
                    enqueue(call);
                }
            } else if (writingSince != null && loop.isDue(writingSince.plus(call.patience))) {
                onBroken(connection, "it does not read");
            }
        }
        pump();
    }

    /** Returns whether a call was refused, or has had its chance at every address and at the first one twice. */
    private boolean isUnserved(Call call) {
        return connection != null ? call.retryAt != null : failures > dialer.size();
    }

    private void enqueue(Call call) {
        if (connection == null) {
            call.unservedSince(Moment.now());
        }
        ready.add(call);
        pump();
    }

    private void pump() {
        if (connection == null) {
            if (!dialing && !open.isEmpty() && loop.isDue(dialAt)) {
                dialing = true;
                loop.whenDone(dialer.dial(this, failures), this::onDialed);
            }
        } else if (writingSince == null && !(ready.isEmpty() && abandoned.isEmpty())) {
            writingSince = Moment.now();
            var current = connection;
            // The write queues behind the loop's other tasks, so the calls that they make join this message.
            loop.execute(() -> write(current));
        }
    }

    private void write(Connection current) {
        if (current != connection) {
            return;
        }
        var message = new StringJoiner(",", "[", "]");
        var now = Moment.now();
        int count = 0;
        for (; count < MAX_MESSAGE_CALLS && !abandoned.isEmpty(); count++) {
            message.add(Json.object("id", abandoned.remove(), "abandon", true).toString());
        }
        while (count < MAX_MESSAGE_CALLS && message.length() < FULL_MESSAGE_CHARS && !ready.isEmpty()) {
            var call = ready.remove();
            if (call.result.isDone()) {
                continue;
            }
            // Encoding also replaces an unpaired surrogate, for which the JDK would refuse the whole message.
            var item = call.attempt(++lastId, now).getBytes(StandardCharsets.UTF_8);
            if (item.length > MAX_CALL_BYTES) {
                fail(call, WardlockException.of("too-large", "the request has more than 4.75 MiB", null));
                continue;
            }
            message.add(new String(item, StandardCharsets.UTF_8));
            inFlight.put(call.id, call);
            loop.tickBy(now.plus(call.patience));
            count++;
        }
        writingSince = count == 0 ? null : now;
        if (count == 0) {
            return;
        }
        loop.whenDone(current.write(message.toString()), (socket, error) -> {
            if (error != null) {
                onBroken(current, error.getMessage());
            } else if (current == connection) {
                writingSince = null;
                pump();
            }
        });
    }

    private void onDialed(Connection dialed, WardlockException error) {
        dialing = false;
        if (error == null) {
            failures = 0;
            refusals = 0;
            dialError = null;
            connection = dialed;
            connectedAt = Moment.now();
            if (closed) {
                close();
                return;
            }
            dialed.start();
        } else {
            onDialFailed(error);
        }
        pump();
    }

    private void onDialFailed(WardlockException error) {
        Loop.LOG.log(failures < dialer.size() ? Level.INFO : Level.DEBUG, error::getMessage);
        boolean refused = !(error instanceof UnavailableException);
        failures++;
        refusals = refused ? refusals + 1 : 0;
        // A wrong certificate at one address says more than silence at another.
        if (refused || dialError == null || dialError instanceof UnavailableException) {
            dialError = error;
        }
        dialAt = Moment.in(backoff());
        ready.removeIf(call -> call.result.isDone());
        if (refusals > dialer.size()) {
            refusals = 0;
            open.stream().filter(Call::mayGiveUp).toList().forEach(call -> fail(call, error));
        }
    }

    @Override
    public void onBroken(Connection broken, String reason) {
        if (broken != connection) {
            return;
        }
        Loop.LOG.log(Level.INFO, "the connection to {0} has ended: {1}", broken, reason);
        var error = WardlockException.of("unavailable", "the connection to " + broken + " has ended: " + reason, null);
        connection.abort();
        connection = null;
        writingSince = null;
        dialAt = Moment.in(backoff());
        inFlight.clear();
        abandoned.clear();
        var now = Moment.now();
        for (var call : List.copyOf(open)) {
            call.unservedSince(now);
            if (call.id != 0) {
                call.id = 0;
                call.doubt();
                call.lastError = error;
                if (!call.repeatable || call.mayGiveUp() && call.giveUpAt.hasPassed()) {
                    timeOut(call);
                } else {
                    ready.add(call);
                }
            }
        }
        pump();
    }

    @Override
    public void onMessage(Connection from, JsonArray responses) {
        if (from != connection) {
            return;
        }
        String reconnect = null;
        for (var element : responses) {
            var response = element.getAsJsonObject();
            var call = inFlight.remove(Json.number(response, "id"));
            if (call == null) {
                continue;
            }
            call.id = 0;
            var body = response.get("body") instanceof JsonObject object ? object : new JsonObject();
            long status = Json.number(response, "status");
            if (status < 400) {
                open.remove(call);
                call.result.complete(body);
                continue;
            }
            var error = WardlockException.of(body);
            onError(call, status, error, Json.number(response, "retryAfterMs"));
            // Another connection has a new token, or a gateway that can reach the cluster.
            if (status == 401 || isWorthAnotherGateway(error)) {
                reconnect = error.getMessage();
            }
        }
        if (reconnect != null) {
            onBroken(from, reconnect);
        }
    }

    /** The trouble may also be the whole cluster's, so a new connection is kept for a while in any case. */
    private boolean isWorthAnotherGateway(WardlockException error) {
        return (error.is("unavailable") || error.is("not-ready") || error.is("too-many-watches"))
                && dialer.size() > 1 && connectedAt.plus(Call.GIVE_UP).hasPassed();
    }

    private void onError(Call call, long status, WardlockException error, long retryAfterMs) {
        call.lastError = error;
        if (status == 504) {
            call.doubt();
        }
        // A full disk or quota is final for most calls, but says nothing about an earlier attempt.
        boolean retries = status == 429 || status == 500 || error.is("disk-full")
                ? !call.mayGiveUp()
                : status == 401 || status == 503 || status == 504;
        if (call.inDoubt && (status == 403 || !call.repeatable)) {
            timeOut(call);
        } else if (retries) {
            call.pause(retryAfterMs > 0 ? Moment.min(Duration.ofMillis(retryAfterMs), call.patience) : backoff());
            loop.tickBy(call.retryAt);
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
        open.remove(call);
        if (inFlight.remove(call.id) != null) {
            abandoned.add(call.id);
        }
        call.id = 0;
    }

    private static Duration backoff() {
        return Duration.ofMillis(ThreadLocalRandom.current().nextLong(10, 100));
    }
}
