package io.wardlock;

import com.google.gson.JsonObject;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.stream.Stream;

/**
 * Gives each acquisition its turn, and a session that does not use its names (rule 7). It belongs to the loop.
 *
 * <p>Up to 16 acquisitions of a name are unanswered, and further ones queue here by priority. Only the cluster knows
 * whether those ahead wait or are about to be granted. So one whose wait is over is not refused here: it passes them as
 * a try, one at a time, and a refusal also answers the equal ones behind it.
 *
 * <p>A client's pool opens and closes its sessions on demand. An explicit {@link Session} is a pool with a single one,
 * which is never replaced.
 */
final class Pool {
    /** The reason for which closing loses the guards. */
    static final String CLOSED = "its client or session was closed";
    /** The time that callbacks get to stop the work, before closing returns. */
    private static final Duration CALLBACK_TIMEOUT = Duration.ofSeconds(1);

    /** The right of an acquisition to ask the cluster. */
    record Turn(LiveSession session, List<Claim.Key> keys, boolean isTry, long priority) {
    }

    final Loop loop;
    final Transport transport;
    /** The time that a call may take beyond its wait. */
    final Duration timeout;
    /** Completes when it has no session, and never will again. */
    final CompletableFuture<Void> finished = new CompletableFuture<>();
    /** The current registration of each instance, by its path. */
    final Map<String, Registration> registrations = new HashMap<>();
    final WatchTokens watchTokens = new WatchTokens(this);
    /** The permits for starting the runs of jobs. The application's threads take them. */
    final Semaphore starts = new Semaphore(Job.MAX_STARTS, true);
    /** The time that work gets to stop, before closing returns. */
    private final Duration stopTimeout;
    private final JsonObject fields;
    private final Duration ttl;
    private final boolean explicit;
    private final Map<Claim.Key, NameQueue> names = new HashMap<>();
    private final Map<Integer, LiveSession> sessions = new HashMap<>();
    /** The slots that have a session, and those whose session is not known to be full. */
    private final BitSet taken = new BitSet();
    private final BitSet usable = new BitSet();
    /** Each queued acquisition, with the index of the name in whose queue it is. */
    private final Map<Acquisition<?>, Integer> queued = new HashMap<>();
    private long arrivals;
    /** The error for all further acquisitions, or null. */
    private WardlockException refusal;
    private List<LossListener> stopping;
    /** Completes when closing may return. */
    private CompletableFuture<Void> closed;

    Pool(Loop loop, Transport transport, Duration timeout, Duration stopTimeout, JsonObject fields, Duration ttl,
            boolean explicit) {
        this.loop = loop;
        this.timeout = timeout;
        this.stopTimeout = stopTimeout;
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

    /** Returns the error for all further acquisitions, or null while the pool is usable. */
    WardlockException refusal() {
        return refusal;
    }

    boolean hasSessions() {
        return !sessions.isEmpty();
    }

    /**
     * Returns what a claim uses in its session. The locks of one session do not wait for each other in a hierarchy, so
     * a pooled session takes only one for each root.
     */
    List<Claim.Key> keysOf(Claim<?> claim) {
        var keys = claim.keys();
        return explicit || !claim.isInHierarchy() ? keys : Stream.concat(keys.stream(), claim.roots()).toList();
    }

    /** Returns the place of a new acquisition among those with its priority. */
    long nextArrival() {
        return ++arrivals;
    }

    void submit(Acquisition<?> acquisition) {
        if (refusal != null) {
            acquisition.fail(refusal);
        } else {
            advance(acquisition, 0);
        }
    }

    void withdraw(Acquisition<?> acquisition) {
        var index = queued.remove(acquisition);
        if (index != null) {
            var key = acquisition.keys.get(index);
            var name = names.get(key);
            name.remove(acquisition);
            forgetIfUnused(key, name);
        }
    }

    /** Gets a prompt answer for an acquisition whose wait is over, if it is queued. */
    void hurry(Acquisition<?> acquisition) {
        var index = queued.get(acquisition);
        if (index != null) {
            var key = acquisition.keys.get(index);
            names.get(key).overdue.add(acquisition);
            onChanged(key);
        }
    }

    /** Returns whether an acquisition without a turn waits for the client or the cluster, and not for a rival. */
    boolean isStalled(Acquisition<?> acquisition) {
        var index = queued.get(acquisition);
        return index == null || !transport.isConnected() || names.get(acquisition.keys.get(index)).isStalled();
    }

    /** Passes a refusal on to equal acquisitions whose wait is over, and which began before its request was sent. */
    void shareRefusal(Acquisition<?> refused, Moment sent, WardlockException error) {
        for (var key : refused.keys) {
            names.get(key).overdue.stream()
                    .takeWhile(other -> other.began.isBefore(sent))
                    .filter(other -> other.claim.isRefusedLike(refused.claim))
                    .toList()
                    .forEach(other -> other.refuse(error));
        }
    }

    /** Ends a turn. Its names stay reserved in its session. */
    void answered(Turn turn) {
        count(turn, -1);
        turn.keys().forEach(this::onChanged);
        offer(turn.session());
    }

    /** Ends a turn that has left nothing in the cluster. */
    void giveBack(Turn turn) {
        free(turn.session(), turn.keys());
        answered(turn);
    }

    /** Ends a turn once the cancellation of its request has ended. */
    void giveBackAfter(CompletableFuture<?> cancellation, Turn turn) {
        turn.keys().forEach(key -> names.get(key).onCancelSent());
        loop.whenDone(cancellation, (response, error) -> {
            turn.keys().forEach(key -> names.get(key).onCancelEnded());
            giveBack(turn);
        });
    }

    /** Hands names on, once the cluster knows that the session neither holds nor waits for them. */
    void free(LiveSession session, List<Claim.Key> keys) {
        for (var key : keys) {
            if (session.keys.remove(key)) {
                names.get(key).slots.clear(session.slot);
                onChanged(key);
            }
        }
        session.idleSince = Moment.now();
        offer(session);
    }

    /** Forgets a session that is lost. */
    void remove(LiveSession session) {
        sessions.remove(session.slot);
        taken.clear(session.slot);
        usable.clear(session.slot);
        free(session, List.copyOf(session.keys));
        if (explicit && refusal == null) {
            refusal = WardlockException.of("session-ended", "the session is lost: open a new one", null);
            failQueued(refusal);
            finished.complete(null);
        }
    }

    LiveSession open() {
        var session = new LiveSession(this, taken.nextClearBit(0), ttl);
        sessions.put(session.slot, session);
        taken.set(session.slot);
        offer(session);
        loop.whenDone(session.opened, (opened, error) -> {
            // Without any session the waiters have nothing to wait for, and would only fail in turns.
            if (error != null && sessions.values().stream().allMatch(other -> other.id() == null)) {
                failQueued(error);
            }
        });
        session.open(fields);
        return session;
    }

    /** Marks all guards as lost, lets their work stop, and then ends the sessions that are not in use (rule 9). */
    CompletableFuture<Void> close(Thread caller) {
        if (!isClosed()) {
            refusal = WardlockException.closed();
            var ending = List.copyOf(sessions.values());
            failQueued(refusal);
            // A registration may be between two sessions.
            var registered = List.copyOf(registrations.values());
            registered.forEach(registration -> registration.end("its client was closed"));
            ending.forEach(LiveSession::close);
            var removed = Futures.all(registered.stream().map(Guard::cleanUp)).exceptionally(error -> null);
            // Work that begins after this finds its guard lost.
            stopping = Stream.concat(ending.stream().flatMap(session -> session.guards.stream()), registered.stream())
                    .distinct().flatMap(Guard::listeners).toList();
            var stopped = CompletableFuture.allOf(endOf(true, stopTimeout), endOf(false, CALLBACK_TIMEOUT));
            closed = stopped.thenComposeAsync(done -> endUnused(ending, removed), loop);
            closed.runAfterBoth(Futures.all(ending.stream().map(each -> each.over)), () -> finished.complete(null));
        }
        // A callback that closes the client cannot end before that.
        stopping.stream().filter(listener -> listener.thread == caller && !(listener instanceof GuardedRun))
                .forEach(own -> own.done.complete(null));
        return closed;
    }

    private CompletableFuture<Void> endUnused(List<LiveSession> ending, CompletableFuture<Void> removed) {
        var ended = Futures.all(ending.stream().map(LiveSession::endIfUnused));
        if (!hasSessions()) {
            return ended;
        }
        var message = "locks are still in use after the close, and stay held until they are released (see stopTimeout)";
        loop.reporter.log(Level.WARNING, message, null);
        // The process may exit next, and its instances should not stay for the TTL.
        loop.unlessDone(removed, Moment.in(Call.GIVE_UP), () -> removed.complete(null));
        return CompletableFuture.allOf(ended, removed);
    }

    /** Returns whether closing waits for work on this thread, which therefore cannot wait for the closing. */
    boolean waitsFor(Thread caller) {
        return stopping.stream().anyMatch(listener -> listener.thread == caller && !listener.done.isDone());
    }

    private CompletableFuture<Void> endOf(boolean work, Duration limit) {
        var listeners = stopping.stream().filter(listener -> listener instanceof GuardedRun == work);
        var ended = Futures.all(listeners.map(listener -> listener.done));
        loop.unlessDone(ended, Moment.in(limit), () -> ended.complete(null));
        return ended;
    }

    /** Takes an acquisition through the queues of its names, one after another, so that a set blocks no other name. */
    private void advance(Acquisition<?> acquisition, int from) {
        for (int i = explicit ? 0 : from; i < acquisition.keys.size(); i++) {
            var key = acquisition.keys.get(i);
            var name = names.get(key);
            // A root has no queue, or the waiters of one name would hold up those of all others.
            if (name != null && !key.isRoot() && name.isBlocked()) {
                name.add(acquisition);
                queued.put(acquisition, i);
                if (acquisition.isOverdue()) {
                    name.overdue.add(acquisition);
                }
                onChanged(key);
                return;
            }
        }
        var session = explicit ? sessions.get(0) : find(acquisition.keys);
        for (var key : acquisition.keys) {
            session.keys.add(key);
            names.computeIfAbsent(key, _ -> new NameQueue(explicit)).slots.set(session.slot);
        }
        var turn = new Turn(session, acquisition.keys, acquisition.isOverdue(), acquisition.priority);
        count(turn, 1);
        acquisition.start(turn);
    }

    /** Prefers the lowest slot, so that the sessions of a burst become idle. */
    private LiveSession find(List<Claim.Key> keys) {
        var candidates = (BitSet) usable.clone();
        for (var key : keys) {
            if (names.containsKey(key)) {
                candidates.andNot(names.get(key).slots);
            }
        }
        for (int slot = candidates.nextSetBit(0); slot >= 0; slot = candidates.nextSetBit(slot + 1)) {
            if (sessions.get(slot).hasRoom()) {
                return sessions.get(slot);
            }
            usable.clear(slot);
        }
        return open();
    }

    private void offer(LiveSession session) {
        if (sessions.get(session.slot) == session) {
            usable.set(session.slot);
        }
    }

    private void count(Turn turn, int change) {
        for (var key : turn.keys()) {
            names.get(key).count(turn, change);
        }
    }

    private void onChanged(Claim.Key key) {
        var name = names.get(key);
        forgetIfUnused(key, name);
        if (name.next() != null || explicit && !name.overdue.isEmpty()) {
            // In a task of its own, a queue of acquisitions that fail at once causes no recursion.
            loop.executeFirst(() -> serve(key, name));
        }
    }

    private void serve(Claim.Key key, NameQueue name) {
        for (var acquisition = name.next(); acquisition != null; acquisition = name.next()) {
            int index = queued.get(acquisition);
            withdraw(acquisition);
            advance(acquisition, index + 1);
        }
        if (explicit && !name.overdue.isEmpty() && isInUse(key, name)) {
            List.copyOf(name.overdue).forEach(late ->
                    late.refuse(WardlockException.of("held", late + " is in use in this session", null)));
        }
    }

    /** Returns whether an explicit session holds or awaits a name, and does not merely wait for the cluster. */
    private boolean isInUse(Claim.Key key, NameQueue name) {
        return name.isAwaited() ? transport.isConnected()
                : sessions.get(0).guards.stream().anyMatch(guard -> guard.claim.keys().contains(key));
    }

    private void forgetIfUnused(Claim.Key key, NameQueue name) {
        if (name.isUnused()) {
            names.remove(key);
        }
    }

    private void failQueued(WardlockException error) {
        List.copyOf(queued.keySet()).forEach(acquisition -> acquisition.fail(error));
    }
}
