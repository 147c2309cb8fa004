package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/**
 * Gives each acquisition a session that does not use its names, or lets it wait for one (rule 7). It belongs to the
 * loop.
 *
 * <p>A client's pool opens and closes its sessions on demand. An explicit {@link Session} is a pool with a single one,
 * which is never replaced.
 */
final class Pool {
    private static final int MAX_SESSIONS = 16;
    /** The time that callbacks get to stop the work, before closing frees their locks. */
    private static final long CALLBACK_MILLIS = 1000;

    final Loop loop;
    /** The time that a call may take beyond its wait. */
    final Duration timeout;
    private final Transport transport;
    private final JsonObject fields;
    private final Duration ttl;
    private final boolean explicit;
    private final List<LiveSession> sessions = new ArrayList<>();
    /** The acquisitions without a session, in order of arrival, and the same under each of their names. */
    private final Set<Acquisition<?>> waiting = new LinkedHashSet<>();
    private final Map<Claim.Key, Set<Acquisition<?>>> waitingByKey = new HashMap<>();
    /** The error for all further acquisitions, or null. */
    private WardlockException refusal;
    private CompletableFuture<Void> closing;

    Pool(Loop loop, Transport transport, Duration timeout, JsonObject fields, Duration ttl, boolean explicit) {
        this.loop = loop;
        this.timeout = timeout;
        this.transport = transport;
        this.fields = fields;
        this.ttl = ttl;
        this.explicit = explicit;
    }

    boolean isExplicit() {
        return explicit;
    }

    boolean isClosed() {
        return refusal != null && refusal.is("closed");
    }

    /** Returns whether it has no session, and never will again. */
    boolean isFinished() {
        return refusal != null && (closing == null || closing.isDone());
    }

    /** Returns the error for all further acquisitions, or null while the pool is usable. */
    WardlockException refusal() {
        return refusal;
    }

    void submit(Acquisition<?> acquisition) {
        if (!place(acquisition) && acquisition.keepsWaiting()) {
            waiting.add(acquisition);
            acquisition.keys.forEach(key -> waitingByKey.computeIfAbsent(key, k -> new LinkedHashSet<>())
                    .add(acquisition));
        }
    }

    void withdraw(Acquisition<?> acquisition) {
        if (waiting.remove(acquisition)) {
            acquisition.keys.forEach(key -> waitingByKey.computeIfPresent(key, (k, queue) -> {
                queue.remove(acquisition);
                return queue.isEmpty() ? null : queue;
            }));
        }
    }

    /** Hands names on, once the cluster knows that the session neither holds nor waits for them. */
    void free(LiveSession session, List<Claim.Key> keys) {
        keys.forEach(session.keys::remove);
        session.idleSince = Moment.now();
        for (var key : keys) {
            waitingByKey.getOrDefault(key, Set.of()).stream()
                    .filter(acquisition -> find(acquisition) != null)
                    .findFirst()
                    .ifPresent(this::place);
        }
    }

    /** Forgets a session that is lost, which makes room for a new one. */
    void remove(LiveSession session) {
        sessions.remove(session);
        if (explicit && refusal == null) {
            refusal = WardlockException.of("session-ended", "the session is lost: open a new one", null);
        }
        loop.execute(() -> List.copyOf(waiting).forEach(this::place));
    }

    LiveSession open() {
        var session = new LiveSession(this, loop, transport, ttl);
        sessions.add(session);
        loop.whenDone(session.opened, (opened, error) -> {
            // Without any session the waiters have nothing to wait for, and would only fail in turns.
            if (error != null && refusal == null && sessions.stream().allMatch(other -> other.id() == null)) {
                List.copyOf(waiting).forEach(acquisition -> acquisition.fail(error));
            }
        });
        session.open(fields);
        return session;
    }

    void tick() {
        for (var session : List.copyOf(sessions)) {
            session.tick();
            if (!explicit && session.keys.isEmpty() && session.id() != null && !session.isLost()
                    && loop.isDue(session.idleSince.plus(ttl))) {
                session.lose("its session was idle");
                session.delete();
            }
        }
        List.copyOf(waiting).forEach(Acquisition::keepsWaiting);
    }

    /** Marks all guards as lost, lets their callbacks run, and then ends the sessions (rule 9). */
    CompletableFuture<Void> close() {
        if (closing == null) {
            refusal = WardlockException.closed();
            var ending = List.copyOf(sessions);
            closing = Futures.all(ending.stream().map(session -> session.lose("its client or session was closed")))
                    .completeOnTimeout(null, CALLBACK_MILLIS, TimeUnit.MILLISECONDS)
                    .thenComposeAsync(stopped -> Futures.all(ending.stream().map(LiveSession::delete)), loop);
        }
        return closing;
    }

    /** Starts or fails the acquisition, unless it has to wait. */
    private boolean place(Acquisition<?> acquisition) {
        if (refusal != null) {
            acquisition.fail(refusal);
            return true;
        }
        var session = find(acquisition);
        if (session == null) {
            if (explicit || sessions.size() >= MAX_SESSIONS) {
                return false;
            }
            session = open();
        }
        withdraw(acquisition);
        session.keys.addAll(acquisition.keys);
        acquisition.start(session);
        return true;
    }

    private LiveSession find(Acquisition<?> acquisition) {
        for (var session : sessions) {
            if (Collections.disjoint(session.keys, acquisition.keys) && !session.isLost()) {
                return session;
            }
        }
        return null;
    }
}
