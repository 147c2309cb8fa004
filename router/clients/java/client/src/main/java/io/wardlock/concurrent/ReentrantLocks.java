package io.wardlock.concurrent;

import io.wardlock.HeldLock;
import io.wardlock.LockHeldException;
import io.wardlock.LockLostException;
import io.wardlock.LockOptions;
import io.wardlock.Locker;
import io.wardlock.WardlockException;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * Exclusive locks that belong to a thread and are reentrant, for code that expects a {@link Lock}.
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

    private record Hold(HeldLock guard, int count) {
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
        return new NamedLock(Objects.requireNonNull(name, "name"));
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

        NamedLock(String name) {
            this.name = name;
        }

        @Override
        public void lock() {
            acquire(LockOptions.waitForever());
        }

        @Override
        public boolean tryLock() {
            return acquire(LockOptions.noWait());
        }

        @Override
        public void lockInterruptibly() throws InterruptedException {
            acquireInterruptibly(LockOptions.waitForever());
        }

        @Override
        public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
            return acquireInterruptibly(LockOptions.waitUpTo(Duration.ofNanos(Math.max(0, unit.toNanos(time)))));
        }

        @Override
        public void unlock() {
            var owner = owner();
            var hold = hold(owner);
            if (hold.count() > 1) {
                holds.put(owner, new Hold(hold.guard(), hold.count() - 1));
            } else {
                holds.remove(owner);
                hold.guard().close();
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
            try {
                // Joining ignores interrupts, so the thread keeps its place in the queue.
                return reenter() || enter(locker.lockAsync(name, options).join());
            } catch (CompletionException e) {
                if (e.getCause() instanceof LockHeldException) {
                    return false;
                }
                throw e.getCause() instanceof WardlockException cause ? cause : e;
            }
        }

        private boolean acquireInterruptibly(LockOptions options) throws InterruptedException {
            if (Thread.interrupted()) {
                throw new InterruptedException();
            }
            try {
                return reenter() || locker.tryLock(name, options).map(this::enter).orElse(false);
            } catch (WardlockException e) {
                if (e.getCause() instanceof InterruptedException interrupt && Thread.interrupted()) {
                    throw interrupt;
                }
                throw e;
            }
        }

        private boolean reenter() {
            return holds.computeIfPresent(owner(), (owner, hold) -> {
                hold.guard().check();
                return new Hold(hold.guard(), Math.addExact(hold.count(), 1));
            }) != null;
        }

        private boolean enter(HeldLock guard) {
            holds.put(owner(), new Hold(guard, 1));
            return true;
        }

        private Owner owner() {
            return new Owner(Thread.currentThread(), name);
        }
    }
}
