package io.wardlock;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Function;

/**
 * Acquires locks and leaderships. A {@link Wardlock} client is the usual locker, and a {@link Session} the other one.
 *
 * <p>Locks are not reentrant: two requests for one name exclude each other, even if one thread makes both. Inside the
 * work of {@code withLock}, {@code lead} or {@code once}, a request that would wait for that work's own lock fails at
 * once with the code {@code already-held}.
 *
 * <p>To cancel a wait, interrupt the thread or cancel the future. The request then leaves the queue, and a grant that
 * was already on its way is released. Cancel the future that you got from here, because a stage derived from it does
 * not pass that on.
 */
public abstract sealed class Locker permits Wardlock, Session {
    /**
     * Work that runs under a guard and has a result.
     *
     * @param <G> the type of the guard
     * @param <T> the type of the result
     * @param <E> the checked exception of the work, if it has one
     */
    @FunctionalInterface
    public interface Work<G extends Guard, T, E extends Exception> {
        /** Does the work, and ends soon after an interrupt. */
        T run(G guard) throws E;
    }

    /**
     * Work that runs under a lock and has no result.
     *
     * @param <E> the checked exception of the work, if it has one
     */
    @FunctionalInterface
    public interface Action<E extends Exception> {
        /** Does the work, and ends soon after an interrupt. */
        void run(HeldLock lock) throws E;
    }

    Locker() {
    }

    /** Acquires an exclusive lock, and waits for it without a limit. */
    public final HeldLock lock(String name) {
        return lock(name, LockOptions.waitForever());
    }

    /**
     * Acquires an exclusive lock.
     *
     * @throws LockHeldException if another holder still has it after {@code wait}
     */
    public final HeldLock lock(String name, Duration wait) {
        return lock(name, LockOptions.waitUpTo(wait));
    }

    /**
     * Acquires a lock.
     *
     * @throws LockHeldException if another holder still has it after the wait
     */
    public final HeldLock lock(String name, LockOptions options) {
        return acquire(lockClaim(name, options));
    }

    /** Like {@link #withLock(String, LockOptions, Work)}, for an exclusive lock and a wait without a limit. */
    public final <T, E extends Exception> T withLock(String name, Work<HeldLock, T, E> work) throws E {
        return withLock(name, LockOptions.waitForever(), work);
    }

    /** Like {@link #withLock(String, LockOptions, Work)}, for an exclusive lock. */
    public final <T, E extends Exception> T withLock(String name, Duration wait, Work<HeldLock, T, E> work) throws E {
        return withLock(name, LockOptions.waitUpTo(wait), work);
    }

    /**
     * Acquires a lock, runs the work on this thread, and releases the lock. A loss of the lock interrupts the work;
     * that interrupt never reaches the code after this call. After an interrupt of your own, or if the work ends with a
     * timeout, this waits at most 50 ms for the release, which then goes on in the background.
     *
     * <p>If the work returns a {@code Future} or a {@code CompletionStage}, the lock is held until that completes. For
     * a {@code CompletableFuture}, or the future of an executor's {@code submit}, you get one that completes after the
     * release, and fails if the lock was lost. Any other future is returned as it is, and a loss fails or cancels it.
     *
     * @return the result of the work
     * @throws LockHeldException if another holder still has the lock after the wait
     * @throws LockLostException if the lock was lost before the work ended; an exception of the work is suppressed
     */
    public final <T, E extends Exception> T withLock(String name, LockOptions options, Work<HeldLock, T, E> work)
            throws E {
        Objects.requireNonNull(work, "work");
        long began = System.nanoTime();
        var lock = lock(name, options);
        try {
            return new GuardedRun<>(lock).run(work);
        } catch (Error e) {
            lock.releaseAsync();
            throw e;
        } finally {
            // When an overload begins, callers give up during their work or release before any does in an acquire.
            if (Thread.currentThread().isInterrupted()) {
                pool().transport.outbox.onGivenUpAfterGrant(System.nanoTime() - began);
            }
        }
    }

    /** Like {@link #withLock(String, Work)}, without a result. */
    public final <E extends Exception> void runWithLock(String name, Action<E> action) throws E {
        runWithLock(name, LockOptions.waitForever(), action);
    }

    /** Like {@link #withLock(String, Duration, Work)}, without a result. */
    public final <E extends Exception> void runWithLock(String name, Duration wait, Action<E> action) throws E {
        runWithLock(name, LockOptions.waitUpTo(wait), action);
    }

    /** Like {@link #withLock(String, LockOptions, Work)}, without a result. */
    public final <E extends Exception> void runWithLock(String name, LockOptions options, Action<E> action) throws E {
        Objects.requireNonNull(action, "action");
        withLock(name, options, lock -> {
            action.run(lock);
            return null;
        });
    }

    /** Acquires an exclusive lock if it is free now. */
    public final Optional<HeldLock> tryLock(String name) {
        return tryLock(name, LockOptions.noWait());
    }

    /** Acquires a lock, or returns nothing if another holder still has it after the wait. */
    public final Optional<HeldLock> tryLock(String name, LockOptions options) {
        try {
            return Optional.of(lock(name, options));
        } catch (LockHeldException e) {
            return Optional.empty();
        }
    }

    /** Like {@link #lock(String)}, without blocking. */
    public final CompletableFuture<HeldLock> lockAsync(String name) {
        return lockAsync(name, LockOptions.waitForever());
    }

    /** Like {@link #lock(String, Duration)}, without blocking. */
    public final CompletableFuture<HeldLock> lockAsync(String name, Duration wait) {
        return lockAsync(name, LockOptions.waitUpTo(wait));
    }

    /** Like {@link #lock(String, LockOptions)}, without blocking. */
    public final CompletableFuture<HeldLock> lockAsync(String name, LockOptions options) {
        return acquireAsync(lockClaim(name, options));
    }

    /**
     * Acquires up to 64 locks, all or none. Two such calls cannot deadlock each other.
     *
     * @throws LockHeldException if another holder still has one of them after the wait
     */
    public final HeldLocks lockAll(Collection<String> names, LockOptions options) {
        return lockAll(modes(names, options), options);
    }

    /** Like {@link #lockAll(Collection, LockOptions)}, with a mode for each lock in place of that of the options. */
    public final HeldLocks lockAll(Map<String, Mode> locks, LockOptions options) {
        return acquire(setClaim(locks, options));
    }

    /** Like {@link #lockAll(Collection, LockOptions)}, without blocking. */
    public final CompletableFuture<HeldLocks> lockAllAsync(Collection<String> names, LockOptions options) {
        return acquireAsync(setClaim(modes(names, options), options));
    }

    /** Campaigns in an election, and waits until this candidate leads. */
    public final Leadership campaign(String election, String candidateId) {
        return campaign(election, candidateId, LockOptions.waitForever());
    }

    /**
     * Campaigns in an election. Of the options, the wait, the priority and the metadata are allowed.
     *
     * @throws LockHeldException if another candidate still leads after the wait
     */
    public final Leadership campaign(String election, String candidateId, LockOptions options) {
        return acquire(electionClaim(election, candidateId, options));
    }

    /** Like {@link #campaign(String, String, LockOptions)}, without blocking. */
    public final CompletableFuture<Leadership> campaignAsync(String election, String candidateId, LockOptions options) {
        return acquireAsync(electionClaim(election, candidateId, options));
    }

    /**
     * Runs the work whenever this candidate leads, each time on a new thread. When the leadership is lost, it
     * interrupts the work, waits for its end, and campaigns again, also through outages. When the work ends while it
     * leads, it resigns, and returns the result or throws the exception.
     *
     * @throws WardlockException with the code {@code cancelled} after an interrupt, or {@code closed} after the client
     *     was closed, once the work has ended; or for an error that no retry cures, such as {@code access-denied}
     */
    public final <T, E extends Exception> T lead(String election, String candidateId, Work<Leadership, T, E> work)
            throws E {
        Objects.requireNonNull(work, "work");
        var warning = "cannot campaign in \"" + election + "\", and keeps trying: ";
        Consumer<WardlockException> warn = e -> pool().loop.reporter.log(Level.WARNING, warning + e.getMessage(), null);
        return Candidate.lead(() -> campaign(election, candidateId), warn, Deferred.awaiting(work));
    }

    /**
     * Runs a scheduled job on one of the hosts that call this, as {@link #runWithLock} does.
     *
     * <p>The job is skipped while another run holds the lock, and until {@code atLeast} has passed since the last run
     * began, even if that run has failed or its process has exited. Choose {@code atLeast} a little shorter than the
     * job's period. The cluster records whether the job has thrown, so one that stops early must throw. Access rules
     * must also allow the lock {@code NAME:once}. Java drops the result of this lambda, so for a job that starts a
     * future, call {@link #onceWithFuture(String, Duration, Work)}.
     *
     * <p>While another host is about to run the job, this waits, and takes the job over if that host ends first. In the
     * same way, it leaves the job to the other hosts after an interrupt or a close before the job begins.
     *
     * @return whether the job ran here
     */
    public final <E extends Exception> boolean once(String name, Duration atLeast, Action<E> job) throws E {
        return new Job(this, name).run(atLeast, null, Objects.requireNonNull(job, "job"));
    }

    /**
     * Like {@link #once(String, Duration, Action)}, but the lock is lost after {@code atMost}, so that a run that hangs
     * does not stop all later ones.
     */
    public final <E extends Exception> boolean once(String name, Duration atLeast, Duration atMost, Action<E> job)
            throws E {
        Objects.requireNonNull(atMost, "atMost");
        return new Job(this, name).run(atLeast, atMost, Objects.requireNonNull(job, "job"));
    }

    /**
     * Like {@link #once(String, Duration, Action)}, for a job that returns a {@code Future} or a
     * {@code CompletionStage}. This holds the lock and waits until that completes, even after an interrupt, so let the
     * job watch {@link Guard#lost()}. If the future fails, the run is recorded as failed, and this throws its
     * exception. A checked one is the cause of a {@link java.util.concurrent.CompletionException}.
     */
    public final <E extends Exception> boolean onceWithFuture(String name, Duration atLeast, Work<HeldLock, ?, E> job)
            throws E {
        return once(name, atLeast, Deferred.joining(Objects.requireNonNull(job, "job")));
    }

    /** Like {@link #onceWithFuture(String, Duration, Work)}, but the lock is lost after {@code atMost}. */
    public final <E extends Exception> boolean onceWithFuture(
            String name, Duration atLeast, Duration atMost, Work<HeldLock, ?, E> job) throws E {
        return once(name, atLeast, atMost, Deferred.joining(Objects.requireNonNull(job, "job")));
    }

    /** Deletes the record of a job, so that it is due at once. That needs the right to break {@code NAME:once}. */
    public final void resetJob(String name) {
        new Job(this, name).reset();
    }

    abstract Pool pool();

    /** Starts {@code closer} on the loop, with the calling thread, and waits for it unless it needs that thread. */
    final void closeWith(Function<Thread, CompletableFuture<Void>> closer) {
        var closed = CompletableFuture.completedFuture(Thread.currentThread()).thenComposeAsync(closer, pool().loop);
        if (!pool().transport.dialer.isReadingToken()) {
            Futures.join(closed);
        }
    }

    final <G extends Guard> G acquire(Claim<G> claim) {
        var selfWait = SelfWait.find(pool(), claim);
        if (selfWait != null) {
            throw selfWait;
        }
        // The future stays private, so the loop may complete it. That saves a switch of threads.
        return new Acquisition<>(pool(), claim, Runnable::run).await();
    }

    private <G extends Guard> CompletableFuture<G> acquireAsync(Claim<G> claim) {
        var selfWait = SelfWait.find(pool(), claim);
        return selfWait != null
                ? CompletableFuture.failedFuture(selfWait)
                : new Acquisition<>(pool(), claim, pool().loop.workers()).begin();
    }

    private Claim<HeldLock> lockClaim(String name, LockOptions options) {
        return new Claim<>(Kind.LOCK, List.of(name), HeldLock.path(name) + "/acquire",
                options.lockFields(), options, HeldLock::new);
    }

    private static Claim<HeldLocks> setClaim(Map<String, Mode> locks, LockOptions options) {
        var members = locks.entrySet().stream()
                .map(lock -> lock.getValue().addTo(Json.object("lockName", lock.getKey())))
                .toList();
        return new Claim<>(Kind.LOCK, List.copyOf(locks.keySet()), "/locks:acquire",
                Json.with(options.fields(), "locks", members), options, HeldLocks::new);
    }

    private static Claim<Leadership> electionClaim(String election, String candidateId, LockOptions options) {
        if (options.mode() != Mode.EXCLUSIVE) {
            throw new IllegalArgumentException("an election has one leader, so it cannot be " + options.mode());
        }
        var fields = Json.with(options.fields(), "candidateId", Objects.requireNonNull(candidateId, "candidateId"));
        return new Claim<>(Kind.ELECTION, List.of(election), "/leader/election/" + Json.escape(election), fields,
                options, Leadership::new);
    }

    private static Map<String, Mode> modes(Collection<String> names, LockOptions options) {
        var modes = new LinkedHashMap<String, Mode>();
        names.forEach(name -> modes.put(name, options.mode()));
        return modes;
    }
}
