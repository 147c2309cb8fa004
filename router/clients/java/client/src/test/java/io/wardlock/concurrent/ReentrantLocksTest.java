package io.wardlock.concurrent;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.wardlock.ClusterTest;
import io.wardlock.LockLostException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.integration.support.locks.LockRegistry;

class ReentrantLocksTest extends ClusterTest {
    private final ReentrantLocks locks = new ReentrantLocks(client);
    private int counter;

    @Test
    void aLockIsReentrantAndBelongsToItsThread() throws InterruptedException, ExecutionException {
        locks.get(name).lock();
        assertTrue(locks.get(name).tryLock());
        locks.get(name).unlock();
        assertEquals(locks.guard(name).token(), rival.holders(name).get(0).token());

        var other = new FutureTask<>(() -> {
            assertThrows(IllegalMonitorStateException.class, locks.get(name)::unlock);
            return locks.get(name).tryLock() || answered(() -> locks.get(name).tryLock(50, TimeUnit.MILLISECONDS))
                    || locks.get(name).tryLock(-1, TimeUnit.SECONDS);
        });
        new Thread(other).start();
        assertFalse(other.get());

        locks.get(name).unlock();
        assertEquals(List.of(), rival.holders(name));
        assertThrows(IllegalMonitorStateException.class, locks.get(name)::unlock);
        assertThrows(UnsupportedOperationException.class, locks.get(name)::newCondition);
    }

    @Test
    void onlyTheInterruptibleMethodsEndAtAnInterrupt() throws InterruptedException, ExecutionException {
        var holder = rival.lock(name);
        var interruptible = interruptInQueue(new FutureTask<>(() -> {
            locks.get(name).lockInterruptibly();
            return false;
        }));
        var failure = assertThrows(ExecutionException.class, interruptible::get);
        assertInstanceOf(InterruptedException.class, failure.getCause());
        awaitQueue(0);

        var stubborn = interruptInQueue(new FutureTask<>(() -> {
            locks.get(name).lock();
            locks.get(name).unlock();
            return Thread.interrupted();
        }));
        holder.close();
        assertTrue(stubborn.get());
    }

    @Test
    void aLostLockCannotBeEnteredAgain() {
        var session = client.openSession(Duration.ofMinutes(1));
        var lock = new ReentrantLocks(session).get(name);
        lock.lock();
        session.close();
        assertThrows(LockLostException.class, lock::lock);
        assertThrows(LockLostException.class, lock::unlock);
        assertFails("closed", lock::lock);
    }

    @Test
    void aWriterMayReadAndAReaderMayNotWrite() {
        var lock = locks.readWrite(name);
        lock.writeLock().lock();
        assertThrows(IllegalMonitorStateException.class, lock.readLock()::unlock);
        assertTrue(lock.readLock().tryLock());
        lock.readLock().unlock();
        assertEquals("exclusive", rival.holders(name).get(0).mode());
        lock.writeLock().unlock();

        lock.readLock().lock();
        assertTrue(result(start(() -> lock.readLock().tryLock(1, TimeUnit.MINUTES))));
        assertFalse(lock.writeLock().tryLock());
        assertThrows(IllegalMonitorStateException.class, lock.writeLock()::lock);
        assertEquals(2, rival.holders(name).size());
    }

    @Test
    void aDowngradeLetsNoWriterIn() {
        var lock = locks.readWrite(name);
        lock.writeLock().lock();
        var writer = rival.lockAsync(name);
        awaitQueue(1);
        lock.readLock().lock();
        lock.writeLock().unlock();
        assertEquals("shared", rival.holders(name).get(0).mode());
        lock.readLock().lock();
        lock.readLock().unlock();
        assertFalse(writer.isDone());
        lock.readLock().unlock();
        assertTrue(writer.join().isHeld());
    }

    @Test
    void springsRegistryIsALambda() throws InterruptedException, ExecutionException {
        LockRegistry<Lock> registry = key -> locks.get(key.toString());
        var tasks = Stream.generate(() -> new FutureTask<>(() -> registry.executeLocked(name, () -> {
            int before = counter;
            // This enters the lock again, and takes long enough for a race to show.
            registry.executeLocked(name, () -> rival.holders(name));
            counter = before + 1;
            return counter;
        }))).limit(8).toList();
        tasks.forEach(task -> new Thread(task).start());
        for (var task : tasks) {
            task.get();
        }
        assertEquals(8, counter);
    }

    private FutureTask<Boolean> interruptInQueue(FutureTask<Boolean> task) {
        var thread = new Thread(task);
        thread.start();
        awaitQueue(1);
        thread.interrupt();
        return task;
    }
}
