package io.wardlock.concurrent;

import io.wardlock.HeldLock;
import io.wardlock.LockHeldException;
import io.wardlock.LockLostException;
import io.wardlock.LockOptions;
import io.wardlock.Locker;
import io.wardlock.Mode;
import io.wardlock.WardlockException;
import io.wardlock.internal.Blocking;
import io.wardlock.internal.ThreadHolds;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReadWriteLock;

/**
 * Locks that belong to a thread and are reentrant, for code that expects a {@link Lock} or a {@link ReadWriteLock}.
 *
 * <pre>{@code
 * var locks = new ReentrantLocks(client);
 * Lock lock = locks.get("orders/42");
 * lock.lock();
 * try {
 *     store.write(locks.guard("orders/42").token(), order);
 * } finally {
 *     lock.unlock();
 * }
 * }</pre>
 *
 * <p>Unlike a local lock, these can be lost. Entering a lost lock again throws {@link LockLostException}, and so does
 * the last {@code unlock}, after which the thread can acquire it anew. Every method that acquires can throw
 * {@link WardlockException}. Conditions are not supported.
 */
public final class ReentrantLocks {
    private record Owner(Thread thread, String name) {
    }

    private record Hold(HeldLock guard, int reads, int writes) {
        Hold plus(Mode mode, int count) {
            return mode == Mode.SHARED
                    ? new Hold(guard, Math.addExact(reads, count), writes)
                    : new Hold(guard, reads, Math.addExact(writes, count));
        }
    }

    private record Pair(Lock readLock, Lock writeLock) implements ReadWriteLock {
    }

    private final Locker locker;
    /** Only its own thread changes an entry. */
    private final Map<Owner, Hold> holds = new ConcurrentHashMap<>();

    /** Creates locks that use this client or session. */
    public ReentrantLocks(Locker locker) {
        this.locker = Objects.requireNonNull(locker, "locker");
    }

    /** Returns the lock with this name. All results for one name are the same lock, so you need not keep them. */
    public Lock get(String name) {
        return new NamedLock(Objects.requireNonNull(name, "name"), Mode.EXCLUSIVE);
    }

    /**
     * Returns the read-write lock with this name, whose write lock is that of {@link #get}.
     *
     * <p>A writer may also take the read lock, and so downgrade. A reader cannot upgrade: {@code tryLock} of the write
     * lock returns false, and {@code lock} throws {@link IllegalMonitorStateException} instead of waiting forever.
     */
    public ReadWriteLock readWrite(String name) {
        return new Pair(new NamedLock(name, Mode.SHARED), get(name));
    }

    /**
     * Returns the guard of a lock that the current thread holds, for its fencing token and its state. Do not close it.
     *
     * @throws IllegalMonitorStateException if the thread does not hold the lock
     */
    public HeldLock guard(String name) {
        return hold(new Owner(Thread.currentThread(), name)).guard();
    }

    private Hold hold(Owner owner) {
        var hold = holds.get(owner);
        if (hold == null) {
            throw new IllegalMonitorStateException("this thread does not hold the lock \"" + owner.name() + "\"");
        }
        return hold;
    }

    private final class NamedLock implements Lock {
        private final String name;
        private final Mode mode;

        NamedLock(String name, Mode mode) {
            this.mode = mode;
            this.name = name;
        }

        @Override
        public void lock() {
            refuseUpgrade();
            acquire(LockOptions.waitForever());
        }

        @Override
        public boolean tryLock() {
            return acquire(LockOptions.noWait());
        }

        @Override
        public void lockInterruptibly() throws InterruptedException {
            refuseUpgrade();
            acquireInterruptibly(LockOptions.waitForever());
        }

        @Override
        public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
            return acquireInterruptibly(LockOptions.waitUpTo(Duration.ofNanos(Math.max(0, unit.toNanos(time)))));
        }

        @Override
        public void unlock() {
            var owner = owner();
            var hold = hold(owner).plus(mode, -1);
            if (hold.reads() < 0 || hold.writes() < 0) {
                throw new IllegalMonitorStateException("this thread holds the lock \"" + name + "\" in the other mode");
            }
            if (hold.reads() == 0 && hold.writes() == 0) {
                holds.remove(owner);
                ThreadHolds.remove(hold.guard());
                hold.guard().close();
                return;
            }
            holds.put(owner, hold);
            if (mode == Mode.EXCLUSIVE && hold.writes() == 0) {
                try {
                    hold.guard().downgrade();
                } catch (WardlockException e) {
                    // An exception would skip the unlock of the read lock. The lock is still exclusive, which also
                    // protects a reader, or it is lost, which that unlock reports.
                }
            }
        }

        @Override
        public Condition newCondition() {
            throw new UnsupportedOperationException("a distributed lock has no conditions");
        }

        @Override
        public String toString() {
            return "Wardlock lock \"" + name + "\"";
        }

        private boolean acquire(LockOptions options) {
            if (holds.containsKey(owner())) {
                return reenter();
            }
            var request = locker.lockAsync(name, options.withMode(mode));
            try {
                // An interrupt does not cost the thread its place in the queue.
                Blocking.awaitUninterruptibly(request, Long.MAX_VALUE);
                return enter(request.join());
            } catch (CompletionException e) {
                if (e.getCause() instanceof LockHeldException) {
                    return false;
                }
                throw e.getCause() instanceof WardlockException cause ? cause : e;
            } catch (RuntimeException | Error e) {
                request.cancel(false);
                request.thenAccept(HeldLock::releaseAsync);
                throw e;
            }
        }

        private boolean acquireInterruptibly(LockOptions options) throws InterruptedException {
            if (Thread.interrupted()) {
                throw new InterruptedException();
            }
            try {
                return holds.containsKey(owner())
                        ? reenter()
                        : locker.tryLock(name, options.withMode(mode)).map(this::enter).orElse(false);
            } catch (WardlockException e) {
                if (e.getCause() instanceof InterruptedException interrupt && Thread.interrupted()) {
                    throw interrupt;
                }
                throw e;
            }
        }

        private boolean isUpgrade() {
            var hold = holds.get(owner());
            return mode == Mode.EXCLUSIVE && hold != null && hold.writes() == 0;
        }

        private void refuseUpgrade() {
            if (isUpgrade()) {
                throw new IllegalMonitorStateException("unlock the read lock \"" + name + "\" before you write");
            }
        }

        private boolean reenter() {
            var hold = hold(owner());
            hold.guard().check();
            if (isUpgrade()) {
                return false;
            }
            holds.put(owner(), hold.plus(mode, 1));
            return true;
        }

        private boolean enter(HeldLock guard) {
            holds.put(owner(), new Hold(guard, 0, 0).plus(mode, 1));
            ThreadHolds.add(guard);
            return true;
        }

        private Owner owner() {
            return new Owner(Thread.currentThread(), name);
        }
    }
}
