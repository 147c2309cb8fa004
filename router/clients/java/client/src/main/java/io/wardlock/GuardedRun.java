package io.wardlock;

/** Runs work under a guard: it interrupts the work when the guard is lost, and closes the guard when the work ends. */
final class GuardedRun<G extends Guard> extends LossListener {
    private static final ThreadLocal<GuardedRun<?>> INNERMOST = new ThreadLocal<>();

    private final G guard;
    private GuardedRun<?> outer;
    private boolean ended;
    /** Whether the thread's interrupt is ours, and so must not outlast the work. */
    private boolean interrupted;
    private boolean lost;

    GuardedRun(G guard) {
        this.guard = guard;
    }

    /** Returns whether {@link #run} has thrown the loss of this guard, and not an error of the work. */
    boolean wasLost() {
        return lost;
    }

    <T, E extends Exception> T run(Locker.Work<G, T, E> work) throws E {
        T result;
        try {
            thread = Thread.currentThread();
            outer = INNERMOST.get();
            INNERMOST.set(this);
            guard.listen(this);
            guard.check();
            result = work.run(guard);
        } catch (Throwable e) {
            end(e);
            throw e;
        }
        end(null);
        return result;
    }

    @Override
    synchronized void onLoss(LockLostException loss) {
        if (!ended && !thread.isInterrupted()) {
            interrupted = true;
            thread.interrupt();
        }
    }

    private void end(Throwable failure) {
        synchronized (this) {
            ended = true;
            if (interrupted) {
                Thread.interrupted();
            }
        }
        INNERMOST.set(outer);
        done.complete(null);
        try {
            guard.close();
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
            // One interrupt can stand for the loss of several nested guards.
            for (var run = outer; (interrupted || lost) && run != null; run = run.outer) {
                if (run.guard.loss() != null) {
                    run.onLoss(run.guard.loss());
                }
            }
            if (lost && !interrupted && failure instanceof InterruptedException) {
                // The interrupt was not ours, and the caller does not get its exception.
                thread.interrupt();
            }
        }
    }
}
