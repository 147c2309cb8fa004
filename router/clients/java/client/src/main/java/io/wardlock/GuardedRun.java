package io.wardlock;

import io.wardlock.internal.ThreadHolds;
import java.io.InterruptedIOException;
import java.lang.System.Logger.Level;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;

/** Runs work under a guard: it interrupts the work when the guard is lost, and closes the guard when the work ends. */
final class GuardedRun<G extends Guard> extends LossListener {
    private static final ThreadLocal<GuardedRun<?>> INNERMOST = new ThreadLocal<>();
    /** A chain of causes can have a cycle. */
    private static final int MAX_CAUSES = 16;

    private final G guard;
    private GuardedRun<?> outer;
    private boolean ended;
    /** Whether the thread's interrupt is ours, and so must not outlast the work. */
    private boolean interrupted;
    private boolean lost;
    private volatile boolean hasGivenUp;
    /** What must end between the work and the release, or null. */
    private CompletableFuture<?> beforeRelease;

    GuardedRun(G guard) {
        this.guard = guard;
    }

    /** Returns whether {@link #run} has thrown the loss of this guard, and not an error of the work. */
    boolean wasLost() {
        return lost;
    }

    /** Notes that the caller does not want to wait for the release. */
    void giveUp() {
        hasGivenUp = true;
    }

    /** Holds the release back until {@code step} has ended. Only the work may call this. */
    void releaseAfter(CompletableFuture<?> step) {
        beforeRelease = step;
    }

    <T, E extends Exception> T run(Locker.Work<G, T, E> work) throws E {
        T result;
        try {
            thread = Thread.currentThread();
            outer = INNERMOST.get();
            INNERMOST.set(this);
            ThreadHolds.add(guard);
            guard.listen(this);
            guard.check();
            result = work.run(guard);
        } catch (Throwable e) {
            end(e);
            throw e;
        }
        var rest = Deferred.of(result, guard.session.loop.workers());
        if (rest != null) {
            return holdFor(rest, result);
        }
        end(null);
        return result;
    }

    /** Keeps the guard until the returned future completes, and makes sure that the caller hears of a loss. */
    @SuppressWarnings("unchecked")
    private <T> T holdFor(CompletableFuture<Object> rest, T result) {
        leaveThread();
        passOnInterrupt();
        thread = null;
        var outcome = new CompletableFuture<>();
        var standIn = StandIn.of(result, outcome);
        if (standIn == null) {
            holdWithoutStandIn(rest, result);
            return result;
        }
        rest.whenComplete((value, error) -> releaseLater().whenComplete((released, loss) -> {
            if (loss != null && error != null) {
                WardlockException.from(loss).addSuppressed(error);
            }
            Deferred.complete(outcome, value, loss != null ? loss : error);
        }));
        return (T) standIn;
    }

    private void holdWithoutStandIn(CompletableFuture<Object> rest, Object result) {
        guard.lost().thenAccept(loss -> {
            // A client that closes keeps the lock for the work, whose end only the future reveals.
            if (!guard.outlastsClose()) {
                StandIn.fail(result, loss);
            }
        });
        rest.whenComplete((value, error) -> {
            if (error != null && guard.loss() != null && !guard.outlastsClose()) {
                // The work may still run, so the guard cleans up at its own pace, and its lock delay applies.
                done.complete(null);
                return;
            }
            releaseLater().whenComplete((released, loss) -> {
                if (loss != null && error == null) {
                    var message = "work has returned a future that succeeded, although "
                            + WardlockException.from(loss).getMessage();
                    guard.session.loop.reporter.log(Level.WARNING, message, null);
                }
            });
        });
    }

    private CompletableFuture<Void> releaseLater() {
        return guard.releaseAsync().whenComplete((released, loss) -> done.complete(null));
    }

    @Override
    synchronized void onLoss(LockLostException loss) {
        if (!ended && !thread.isInterrupted()) {
            interrupted = true;
            thread.interrupt();
        }
    }

    private void leaveThread() {
        synchronized (this) {
            ended = true;
            if (interrupted) {
                Thread.interrupted();
            }
        }
        INNERMOST.set(outer);
        ThreadHolds.remove(guard);
    }

    /** One interrupt can stand for the loss of several nested guards. */
    private void passOnInterrupt() {
        for (var run = outer; (interrupted || lost) && run != null; run = run.outer) {
            if (run.guard.loss() != null) {
                run.onLoss(run.guard.loss());
            }
        }
    }

    private void end(Throwable failure) {
        leaveThread();
        try {
            release(hasGivenUp || failure != null && !interrupted && isOutOfTime(failure));
        } catch (LockLostException loss) {
            if (failure instanceof Error) {
                failure.addSuppressed(loss);
                return;
            }
            if (failure != null) {
                loss.addSuppressed(failure);
            }
            lost = true;
            throw loss;
        } finally {
            passOnInterrupt();
            if (lost && !interrupted && failure instanceof InterruptedException) {
                // The interrupt was not ours, and the caller does not get its exception.
                thread.interrupt();
            }
        }
    }

    private void release(boolean isHurried) {
        if (beforeRelease != null && !Futures.awaitCleanUp(beforeRelease, Call.GIVE_UP.toNanos(), isHurried)) {
            beforeRelease.whenComplete((value, error) -> releaseLater());
            guard.throwIfLost();
            return;
        }
        try {
            guard.close(isHurried);
        } finally {
            done.complete(null);
        }
    }

    /** Returns whether an interrupt or a timeout has ended the work. Neither leaves a trace in the thread's status. */
    private static boolean isOutOfTime(Throwable failure) {
        return Stream.iterate(failure, Objects::nonNull, Throwable::getCause).limit(MAX_CAUSES).anyMatch(cause ->
                cause instanceof InterruptedException || cause instanceof InterruptedIOException
                        || cause instanceof TimeoutException);
    }
}
