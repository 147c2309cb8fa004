package io.wardlock;

import com.google.gson.JsonObject;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;

/**
 * A session of the cluster, from its opening to its end. It sends the keep-alives, numbers the calls, and tells its
 * guards when it is lost. It belongs to the loop, but any thread may ask about its state.
 *
 * <p>After an outage, the cluster gives every session a new TTL, also one that the client has given up. So the client
 * deletes a lost session, or its next request would queue behind that one's locks.
 */
final class LiveSession {
    private static final int MAX_FENCE_CHECKS = 128;
    /** Names can be long, and a body has at most 64 KiB. */
    private static final int MAX_FENCE_CHARS = 16_000;
    /**
     * The cluster keeps the results of a session's latest 4,096 calls. A session takes no further name beyond these
     * limits, so that its oldest open call stays within that window even if it releases all that it has.
     */
    private static final int MAX_NAMES = 1000;
    private static final int MAX_SEQ_SPAN = 1800;
    private static final Duration MAX_KEEP_ALIVE_BACKOFF = Duration.ofSeconds(1);

    /** Its number among the present sessions of its pool. */
    final int slot;
    final Pool pool;
    final Loop loop;
    final Duration ttl;
    /** Completes when the session is open. */
    final CompletableFuture<Void> opened = new CompletableFuture<>();
    /** Completes when it is lost, or its deletion is answered or has had its time. */
    final CompletableFuture<Void> over = new CompletableFuture<>();
    /** The names that it holds, waits for, or has yet to clean up. */
    final Set<Claim.Key> keys = new HashSet<>();
    final Set<Guard> guards = new LinkedHashSet<>();
    final Lifetime life = new Lifetime(Moment.in(Moment.FOREVER), "its session has expired");
    Moment idleSince = Moment.now();

    private final Transport transport;
    private final Loop.Alarm alarm;
    private final Set<Call> calls = new HashSet<>();
    private final TreeSet<Long> unsettled = new TreeSet<>();
    private long lastSeq;
    private String id;
    /** The time of the next keep-alive, or null while one is open. */
    private Moment keepAliveAt;
    private volatile Moment jeopardyAt;
    private boolean jeopardyReported;
    private boolean ended;

    LiveSession(Pool pool, int slot, Duration ttl) {
        this.pool = pool;
        this.slot = slot;
        this.loop = pool.loop;
        this.transport = pool.transport;
        this.alarm = loop.alarm(this::tick);
        this.ttl = ttl;
    }

    void open(JsonObject fields) {
        var call = new Call("POST", "/sessions", Json.with(fields, "ttl", ttl), pool.timeout).keyed();
        call.in(Outbox.Lane.URGENT);
        // There is no keep-alive yet that would reveal a silent connection.
        call.patience = Call.FAILOVER_TIMEOUT;
        // A session that was opened unnoticed holds nothing, and expires.
        call.harmless = true;
        loop.whenDone(transport.send(call), (response, error) -> {
            if (error == null) {
                id = Json.string(response, "sessionId");
                // The response may be that of the first attempt.
                extend(call.firstSent);
                opened.complete(null);
            } else {
                opened.completeExceptionally(error);
                forget(error.getMessage());
            }
        });
    }

    String id() {
        return id;
    }

    boolean isLost() {
        return life.endReason() != null;
    }

    boolean hasRoom() {
        return keys.size() < MAX_NAMES && (unsettled.isEmpty() || lastSeq - unsettled.first() < MAX_SEQ_SPAN)
                && !isLost();
    }

    boolean isInJeopardy() {
        return jeopardyAt.hasPassed();
    }

    boolean hasReportedJeopardy() {
        return jeopardyReported;
    }

    /** Numbers a new body. Until its call is {@linkplain #settle settled}, the cluster keeps the result (rule 5). */
    JsonObject number(JsonObject fields) {
        unsettled.add(++lastSeq);
        return Json.add(fields, "seq", lastSeq, "low", unsettled.first());
    }

    void settle(Call call) {
        if (call.body != null) {
            unsettled.remove(Json.number(call.body, "seq"));
        }
    }

    /** Sends a call that fails when the session is lost. Only the loop may complete its result. */
    CompletableFuture<JsonObject> send(Call call) {
        calls.add(call);
        // The caller's handlers depend on the returned stage, so they run after this one.
        return transport.send(call).whenComplete((response, error) -> {
            calls.remove(call);
            if (error instanceof WardlockException known && known.endsSession()) {
                forget("its session has ended");
            }
        });
    }

    /** Sends a cancel or a release until it is answered or the session is lost (rule 6), and then settles it. */
    CompletableFuture<JsonObject> finish(String method, String path, JsonObject body) {
        // The cluster may still have a session that the client has given up, so a short attempt is worth it.
        var call = new Call(method, path, body, ended ? Call.GIVE_UP : Moment.FOREVER);
        call.in(body.has("cancel") ? Outbox.Lane.CANCEL : Outbox.Lane.UPKEEP);
        loop.whenDone(call.result, (response, error) -> settle(call));
        return send(call.untilAnswered());
    }

    void tick() {
        if (id == null || ended) {
            return;
        }
        if (isLost()) {
            abandon(life.endReason());
            loop.reporter.log(Level.WARNING, "session " + id + " is lost: no keep-alive was answered in time", null);
            return;
        }
        if (!pool.isExplicit() && keys.isEmpty() && alarm.isDue(idleSince.plus(ttl))) {
            delete("its session was idle");
            return;
        }
        alarm.ringBy(life.deadline());
        if (alarm.isDue(jeopardyAt) && !jeopardyReported) {
            jeopardyReported = true;
            guards.forEach(Guard::onJeopardy);
        }
        if (keepAliveAt != null && alarm.isDue(keepAliveAt)) {
            keepAlive();
            check(guards.stream().filter(Guard::isDueForCheck).toList(), ttl.dividedBy(2));
        }
    }

    void add(Guard guard) {
        guards.add(guard);
        if (jeopardyReported) {
            guard.onJeopardy();
        }
    }

    /** Marks the session and its guards as lost, and returns a future of the end of their work. */
    private CompletableFuture<Void> lose(String reason) {
        life.end(reason);
        ended = true;
        alarm.cancel();
        var stopped = Futures.all(List.copyOf(guards).stream().map(Guard::onSessionLost));
        pool.remove(this);
        var error = WardlockException.of("session-ended", "the session is lost", null);
        opened.completeExceptionally(error);
        List.copyOf(calls).forEach(call -> call.result.completeExceptionally(error));
        return stopped;
    }

    /** Loses a session that the cluster does not have. */
    private void forget(String reason) {
        if (!ended) {
            lose(reason);
            over.complete(null);
        }
    }

    /** Loses a session that the cluster may still have. Deleting it is a release, so the lock delays come first. */
    private void abandon(String reason) {
        var lockDelay = guards.stream().map(guard -> guard.claim.options().lockDelay())
                .max(Comparator.naturalOrder()).orElse(Duration.ZERO);
        var delayed = new CompletableFuture<Void>();
        loop.unlessDone(delayed, Moment.in(lockDelay), () -> delayed.complete(null));
        loop.whenDone(CompletableFuture.allOf(lose(reason), delayed), (stopped, error) -> sendDelete());
        over.complete(null);
    }

    /** Marks the guards as lost, and ends the open calls. The session lives on while a guard is in use (rule 9). */
    void close() {
        if (id == null) {
            forget(Pool.CLOSED);
            return;
        } else if (isLost()) {
            tick();
            return;
        }
        guards.forEach(guard -> guard.life.end(Pool.CLOSED));
        guards.forEach(Guard::reportLoss);
        calls.stream().filter(call -> !call.outlivesClose).toList()
                .forEach(call -> call.result.completeExceptionally(WardlockException.closed()));
    }

    /** Ends a closed session, unless a guard is still in use. Returns a future of what it has begun. */
    CompletableFuture<Void> endIfUnused() {
        if (!ended && guards.stream().anyMatch(Guard::outlastsClose)) {
            return CompletableFuture.completedFuture(null);
        }
        delete(Pool.CLOSED);
        return over;
    }

    /** Ends the session in the cluster, unless it is lost. */
    private void delete(String reason) {
        if (ended) {
            return;
        }
        lose(reason);
        loop.unlessDone(over, Moment.in(Call.GIVE_UP), () -> over.complete(null));
        loop.whenDone(sendDelete(), (response, error) -> over.complete(null));
    }

    /** The call goes on until it is answered, or the client has closed. */
    private CompletableFuture<JsonObject> sendDelete() {
        var call = new Call("DELETE", "/sessions/" + id, null, Moment.FOREVER);
        return transport.send(call.untilAnswered().in(Outbox.Lane.UPKEEP));
    }

    private void extend(Moment sent) {
        life.moveTo(sent.plusCertain(ttl));
        jeopardyAt = sent.plusCertain(ttl.dividedBy(2));
        jeopardyReported &= isInJeopardy();
        // The random part spreads out sessions that were opened together.
        keepAliveAt = sent.plus(ttl.multipliedBy(ThreadLocalRandom.current().nextLong(280, 330)).dividedBy(1000));
        alarm.ringBy(keepAliveAt);
    }

    private void keepAlive() {
        keepAliveAt = null;
        var call = new Call("POST", "/sessions/" + id + "/keepalive", null, ttl).untilAnswered().in(Outbox.Lane.URGENT);
        call.patience = Moment.min(ttl.dividedBy(6), Call.PATIENCE);
        loop.whenDone(send(call), (response, error) -> {
            if (error == null) {
                extend(call.lastSent);
            } else {
                keepAliveAt = Moment.in(Moment.min(ttl.dividedBy(20), MAX_KEEP_ALIVE_BACKOFF));
                alarm.ringBy(keepAliveAt);
            }
        });
    }

    /** Looks for grants that an operator has broken, which a keep-alive does not reveal (rule 3). */
    CompletableFuture<Void> check(List<Guard> due, Duration timeout) {
        var results = new ArrayList<CompletableFuture<?>>();
        var checks = new ArrayList<Check>();
        int chars = 0;
        for (var guard : due) {
            for (var grant : guard.grants()) {
                if (guard.kind() == Kind.ELECTION) {
                    results.add(checkLeader(new Check(guard, grant), timeout));
                    continue;
                }
                checks.add(new Check(guard, grant));
                chars += grant.name().length();
                if (checks.size() == MAX_FENCE_CHECKS || chars > MAX_FENCE_CHARS) {
                    results.add(checkLocks(List.copyOf(checks), timeout));
                    checks.clear();
                    chars = 0;
                }
            }
        }
        if (!checks.isEmpty()) {
            results.add(checkLocks(checks, timeout));
        }
        return Futures.all(results.stream());
    }

    private record Check(Guard guard, Grant grant) {
        JsonObject toJson() {
            return Json.object("name", grant.name(), "fencingToken", grant.token());
        }
    }

    /** A check that fails proves nothing, and the next keep-alive checks again. */
    private CompletableFuture<?> checkLocks(List<Check> checks, Duration timeout) {
        var body = Json.object("checks", checks.stream().map(Check::toJson).toList());
        var call = new Call("POST", "/fence/check", body, timeout).in(Outbox.Lane.UPKEEP);
        call.harmless = true;
        return send(call).thenAccept(response -> {
            var valid = Json.list(response, "results", result -> result.get("valid").getAsBoolean());
            for (int i = 0; i < checks.size(); i++) {
                if (!valid.get(i)) {
                    checks.get(i).guard().onBroken(checks.get(i).grant());
                }
            }
        });
    }

    /** Reads the leader, because the {@code /fence/check} of 0.6.0 knows only locks. */
    private CompletableFuture<?> checkLeader(Check check, Duration timeout) {
        var call = new Call("GET", "/leader/" + Json.escape(check.grant().name()), null, timeout);
        return send(call.in(Outbox.Lane.UPKEEP)).whenComplete((leader, error) -> {
            if (error == null ? Json.number(leader, "fencingToken") != check.grant().token()
                    : WardlockException.from(error).is("no-leader")) {
                check.guard().onBroken(check.grant());
            }
        });
    }
}
