package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicLong;

/**
 * Carries calls to a gateway until they are answered: over the connections of its {@link Link} (rule 4), and with
 * retries (rule 5). It belongs to the loop.
 *
 * <p>An open call is ready, in flight, or pausing before a retry. A message takes all calls that the {@link Outbox}
 * lets go, so messages grow with the load and no call waits for a timer.
 */
final class Transport {
    /** An attempt that is given up. The gateway counts a late one as failed, unless its lock was busy. */
    private record Abandoned(long id, boolean isLate) {
    }

    /** An alarm that is later than this shows that the process did not run. */
    private static final Duration MAX_ALARM_DELAY = Duration.ofMillis(20);
    /** One report has the failed acquires of this time. */
    private static final Duration REPORT_DELAY = Duration.ofMillis(500);
    private static final int MAX_REPORTED = 1_000_000;

    final Outbox outbox;
    final Dialer dialer;
    private final Loop loop;
    private final Link link;
    private final Loop.Alarm reportAlarm;
    private final Set<Call> open = new LinkedHashSet<>();
    private final Map<Long, Call> inFlight = new HashMap<>();
    private final Queue<Abandoned> abandoned = new ArrayDeque<>();
    private final RetryBudget budget = new RetryBudget();
    /** The gateway's refusal of the present connection's credential, or null. */
    private WardlockException credentialError;
    /** The number of failed acquires that no gateway knows of. */
    private final AtomicLong unreported = new AtomicLong();
    private boolean isReportDue;
    private boolean closed;
    private boolean writeQueued;
    private Call probe;

    Transport(Loop loop, Dialer dialer) {
        this.loop = loop;
        this.dialer = dialer;
        this.outbox = new Outbox(loop, this::isConnected);
        this.link = new Link(loop, dialer, this);
        this.reportAlarm = loop.alarm(() -> {
            isReportDue = true;
            pump();
        });
    }

    /** Has the loop run {@code start} for a call of the application, unless that is shed. Any thread may call this. */
    void admit(Call call, Runnable start) {
        if (!call.mayBeShed()) {
            loop.execute(start);
            return;
        }
        var entry = new Intake.Entry(call.result, call.limitNanos, call.limitNanos) {
            @Override
            void start() {
                start.run();
            }

            @Override
            void refuse() {
                call.result.completeExceptionally(Overload.error());
            }
        };
        if (!outbox.offer(call.lane, entry)) {
            entry.refuse();
        }
    }

    CompletableFuture<JsonObject> send(Call call) {
        if (closed) {
            call.result.completeExceptionally(WardlockException.closed());
        } else if (!call.result.isDone()) {
            open.add(call);
            outbox.onOpened(call);
            call.alarm = loop.alarm(() -> review(call));
            // An alarm that is early enough for the first attempt need not be set again then.
            var soon = Outbox.activeUntil(call, Moment.now());
            call.alarm.ringBy(soon.isBefore(call.deadline) ? soon : call.deadline);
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
        link.close();
    }

    boolean isConnected() {
        return link.connection() != null;
    }

    /** Returns the error for a request whose time has run out before it could be sent. */
    WardlockException unsent() {
        return link.dialError() != null ? link.dialError()
                : WardlockException.of("unavailable", "there was no response in time", null);
    }

    /**
     * Has the gateway count an acquire that has failed without its knowledge, so that its metrics show an outage. Any
     * thread may call this.
     */
    void reportFailure() {
        if (unreported.getAndIncrement() == 0) {
            loop.execute(() -> reportAlarm.ringBy(Moment.in(REPORT_DELAY)));
        }
    }

    /** Fails the calls that have changed nothing, because no retry is likely to get them a connection. */
    void onRefusedByAll(WardlockException error) {
        open.stream().filter(Call::mayGiveUp).toList().forEach(call -> fail(call, error));
    }

    void reviewAll() {
        List.copyOf(open).forEach(this::review);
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
                outbox.windowOf(call).deactivate(call);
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
            link.onBroken(link.connection(), "it does not respond");
        }
    }

    /** Tests the connection, whose death neither a call with a short time limit nor a slow one reveals. */
    private void probeAfter(Call expired) {
        if (isConnected() && expired != probe && (probe == null || probe.result.isDone())) {
            probe = new Call("GET", "/livez", null, Call.GIVE_UP).in(Outbox.Lane.URGENT);
            probe.patience = Call.FAILOVER_TIMEOUT;
            send(probe);
        }
    }

    /** Returns whether a call was refused, or has had its chance at every address and at the first one twice. */
    private boolean isUnserved(Call call) {
        return isConnected() ? call.retryAt != null : link.hasTriedAll();
    }

    private void enqueue(Call call) {
        if (!open.contains(call)) {
            return;
        }
        if (!isConnected()) {
            call.unservedSince(Moment.now());
            call.alarm.ringBy(call.giveUpAt);
        }
        outbox.windowOf(call).add(call);
        pump();
    }

    /** Connects or writes, if there is a reason to. */
    void pump() {
        outbox.resumeIntakes();
        if (!isConnected()) {
            if (!open.isEmpty()) {
                link.connect();
            }
        } else if (!writeQueued && hasNews()) {
            writeQueued = true;
            // The write follows the loop's present batch of tasks, so the calls that they make join this message.
            loop.executeFirst(this::write);
        }
    }

    private boolean hasNews() {
        return isReportDue || !abandoned.isEmpty() || outbox.peek(link.connection().isCongested()) != null;
    }

    private void write() {
        writeQueued = false;
        var connection = link.connection();
        if (connection == null) {
            return;
        }
        var message = new Message();
        if (isReportDue) {
            isReportDue = false;
            long failures = Math.min(unreported.getAndSet(0), MAX_REPORTED);
            if (failures > 0) {
                message.addNotice("id", link.nextId(), "failed", failures);
            }
        }
        while (!message.isFull() && !abandoned.isEmpty()) {
            var call = abandoned.remove();
            message.addNotice("id", call.id(), "abandon", true, "late", call.isLate() ? true : null);
        }
        var now = Moment.now();
        boolean congested = connection.isCongested();
        for (var call = outbox.peek(congested); call != null && !message.isFull(); call = outbox.peek(congested)) {
            outbox.windowOf(call).activate(call);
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
        } else if (message.add(
                call.attempt(link.nextId(), now), Objects.requireNonNullElse(call.attached, List.of()))) {
            inFlight.put(call.id, call);
            call.alarm.ringBy(Outbox.activeUntil(call));
            call.alarm.ringBy(call.answerBy);
        } else {
            fail(call, WardlockException.of("too-large", "the request has more than 4.75 MiB", null));
        }
    }

    /** Prepares the calls that were in flight for the next connection. */
    void onDisconnected(WardlockException error, boolean planned) {
        if (!planned && !open.isEmpty()) {
            loop.reporter.emit(() -> new ClientEvent.Retry(error.code()));
        }
        inFlight.clear();
        abandoned.clear();
        var now = Moment.now();
        for (var call : List.copyOf(open)) {
            call.unservedSince(now);
            if (credentialError != null && call.receiver != null) {
                call.receiver.onCredentialRefused();
            }
            if (call.id != 0) {
                call.id = 0;
                call.doubt();
                call.lastError = planned ? call.lastError : error;
                if (!call.repeatable || call.mayGiveUp() && !planned && call.giveUpAt.hasPassed()) {
                    timeOut(call);
                } else {
                    outbox.windowOf(call).add(call);
                }
            }
        }
        credentialError = null;
    }

    /** Follows the last answer of a message. */
    void afterAnswers() {
        if (credentialError != null) {
            // Another connection has a new token.
            link.onBroken(link.connection(), credentialError.getMessage());
        }
        pump();
    }

    void onAnswer(Answer answer) {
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
        call.onStatus(status);
        outbox.windowOf(call).deactivate(call);
        // A refusal such as "held" is service, too. A probe is not, because it needs no cluster.
        if (status < 500 && status != 401 && call != probe) {
            link.onServed();
        }
        if (status < 400) {
            outbox.windowOf(call).onSucceeded(call, answer);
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
        if (status == 401) {
            credentialError = error;
        } else if (error.is("unavailable") || error.is("not-ready") || error.is("too-many-watches")) {
            link.leave(error.getMessage());
        }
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
        var pause = retryAfterMs > 0 ? Moment.min(Duration.ofMillis(retryAfterMs), call.patience) : backoff();
        boolean isShed = error.is("overloaded") && call.mayGiveUp() && (call.isLateAfter(pause) || !budget.take());
        if (isShed || call.inDoubt && (status == 403 || isForgotten || !call.repeatable)) {
            timeOut(call);
        } else if (retries) {
            call.pause(pause);
            call.alarm.ringBy(call.retryAt);
            loop.reporter.emit(() -> new ClientEvent.Retry(error.code()));
        } else {
            fail(call, error);
        }
    }

    private void timeOut(Call call) {
        forget(call);
        call.result.completeExceptionally(call.explainTimeout(link.dialError()));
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
        boolean isLate = call.id != 0 && call.isLateAcquire();
        if (call.id != 0) {
            call.onGivenUpInFlight();
        }
        // Other numbered calls go on, or end by their cancellation. The gateway must know who gives up an acquire.
        if (inFlight.remove(call.id) != null && (call.isAcquire || call.body == null || !call.body.has("seq"))) {
            abandoned.add(new Abandoned(call.id, isLate));
        }
        call.id = 0;
        if (isConnected()) {
            pump();
        }
    }

    /** Returns the pause before a retry. */
    static Duration backoff() {
        return Duration.ofMillis(ThreadLocalRandom.current().nextLong(10, 100));
    }
}
