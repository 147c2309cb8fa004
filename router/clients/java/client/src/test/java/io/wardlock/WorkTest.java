package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.wardlock.concurrent.ReentrantLocks;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

/** Work under a lock or a leadership, and the fixture that takes them away. */
class WorkTest extends ClusterTest {
    @Test
    void workReturnsOrThrowsAndItsLockIsReleased() {
        assertEquals(name, client.withLock(name, HeldLock::name));
        assertThrows(IOException.class, () -> client.runWithLock(name, lock -> {
            throw new IOException();
        }));
        assertTrue(rival.lock(name).isHeld());
    }

    @Test
    void aListenerSeesTheContextOfTheAcquireAndTheTimeHeld() throws Exception {
        var span = new ThreadLocal<String>();
        var seen = new LinkedBlockingQueue<ClientEvent>();
        var builder = builder(CLUSTER.address()).eventContext(() -> {
            var captured = span.get();
            return listener -> () -> {
                span.set(captured);
                listener.run();
                span.remove();
            };
        });
        try (var traced = builder.onEvent(event -> {
            if ("span".equals(span.get())) {
                seen.add(event);
            }
        }).build()) {
            span.set("span");
            traced.runWithLock(name, lock -> Thread.sleep(50));
            assertInstanceOf(ClientEvent.Waited.class, seen.take());
            assertTrue(assertInstanceOf(ClientEvent.Released.class, seen.take()).duration().toMillis() >= 50);
        }
    }

    @Test
    void aRunAndASkipAreDifferentEvents() throws Exception {
        var seen = new LinkedBlockingQueue<ClientEvent>();
        try (var traced = builder(CLUSTER.address()).onEvent(event -> {
            if (event instanceof ClientEvent.Ran || event instanceof ClientEvent.Skipped) {
                seen.add(event);
            }
        }).build()) {
            assertTrue(traced.once(name, Duration.ofMinutes(1), HeldLock::check));
            assertFalse(traced.once(name, Duration.ofMinutes(1), HeldLock::check));
            assertEquals("succeeded", assertInstanceOf(ClientEvent.Ran.class, seen.take()).outcome());
            assertInstanceOf(ClientEvent.Skipped.class, seen.take());
        }
    }

    @Test
    void aJobThatEndsDuringCloseIsRecordedByItsResult() {
        for (var outcome : List.of("succeeded", "lost")) {
            var closing = builder(CLUSTER.address()).build();
            assertThrows(LockLostException.class, () -> closing.once(name + outcome, Duration.ofMinutes(1), lock -> {
                closing.close();
                if (outcome.equals("lost")) {
                    lock.check();
                }
            }));
            assertEquals(outcome, outcomeOf(name + outcome));
        }
    }

    @Test
    void aJobThatReturnsAFutureEndsLikeThat() {
        var period = Duration.ofMinutes(1);
        var later = CompletableFuture.delayedExecutor(50, TimeUnit.MILLISECONDS);
        assertTrue(client.onceWithFuture(name, period, lock -> CompletableFuture.runAsync(lock::check, later)));
        assertEquals("succeeded", outcomeOf(name));

        assertThrows(ArithmeticException.class, () -> client.onceWithFuture(name + "/stage", period,
                _ -> CompletableFuture.failedStage(new ArithmeticException())));
        assertEquals("failed", outcomeOf(name + "/stage"));

        var task = new FutureTask<>(() -> {
            throw new IOException();
        });
        var failure = assertThrows(CompletionException.class, () -> client.onceWithFuture(name + "/task", period, _ -> {
            later.execute(task);
            return task;
        }));
        assertInstanceOf(IOException.class, failure.getCause());
        assertEquals("failed", outcomeOf(name + "/task"));
    }

    private String outcomeOf(String job) {
        var document = client.call("GET", "/jobs/" + Json.escape(job), null);
        return Json.string(Json.parse(document).getAsJsonObject(), "outcome");
    }

    @Test
    void aReturnedFutureKeepsTheLock() {
        var rest = new CompletableFuture<String>();
        var result = client.withLock(name, lock -> rest);
        assertTrue(rival.tryLock(name).isEmpty());
        rest.complete("done");
        assertEquals("done", result.join());

        var task = client.withLock(name, lock -> new FutureTask<>(() -> "done"));
        assertTrue(rival.tryLock(name).isEmpty());
        task.run();
        assertTrue(rival.lock(name).isHeld());
    }

    @Test
    void aReturnedFutureReportsALoss() {
        var locks = new LinkedBlockingQueue<HeldLock>();
        var result = client.withLock(name, lock -> {
            locks.add(lock);
            return lock.lost();
        });
        CLUSTER.lose(locks.remove());
        assertInstanceOf(LockLostException.class, assertThrows(RuntimeException.class, result::join).getCause());
        assertFalse(Thread.interrupted());
    }

    @Test
    void theFutureOfAnExecutorReportsALoss() throws InterruptedException, ExecutionException {
        for (var pool : List.of(Executors.newSingleThreadExecutor(), Executors.newVirtualThreadPerTaskExecutor(),
                new ForkJoinPool(1))) {
            try (pool) {
                assertEquals(name, client.withLock(name, lock -> pool.submit(lock::name)).get());
                var returned = new CompletableFuture<Void>();
                var result = client.withLock(name, lock -> pool.submit(() -> {
                    returned.join();
                    breakLock(name);
                }));
                returned.complete(null);
                var failure = assertThrows(ExecutionException.class, result::get);
                assertInstanceOf(LockLostException.class, failure.getCause());
            }
        }
    }

    @Test
    void aLossCancelsAFutureOfAnyOtherType() {
        try (var timer = Executors.newSingleThreadScheduledExecutor()) {
            var held = new CompletableFuture<HeldLock>();
            var result = client.withLock(name, lock -> {
                held.complete(lock);
                return timer.schedule(lock::name, 1, TimeUnit.HOURS);
            });
            CLUSTER.lose(held.join());
            assertThrows(CancellationException.class, result::get);
        }
    }

    @Test
    void workThatAsksForItsOwnLockFailsAtOnce() {
        var forever = LockOptions.waitForever();
        var locks = new ReentrantLocks(client);
        var other = client.withLock(name, lock -> {
            assertFails("already-held", () -> client.lock(name));
            assertFails("already-held", () -> client.lockAll(List.of(name + "/2", name), forever));
            assertFails("already-held", () -> client.lock(name, forever.withMode(Mode.SHARED)));
            assertFails("already-held", locks.get(name)::lock);
            assertTrue(client.tryLock(name).isEmpty());
            lock.downgrade();
            client.lock(name, forever.withMode(Mode.SHARED)).close();
            var waiter = start(() -> client.withLock(name, HeldLock::name));
            awaitQueue(1);
            return List.of(waiter);
        });
        assertEquals(name, result(other.getFirst()));

        locks.get(name).lock();
        assertFails("already-held", () -> client.lock(name));
        locks.get(name).unlock();
        client.lock(name).close();
    }

    @Test
    void workMayAskForWhatItsOwnLocksLeaveFree() {
        var two = LockOptions.waitForever().withMode(Mode.semaphore(2));
        client.runWithLock(name, two, first -> client.runWithLock(name, two,
                second -> assertFails("already-held", () -> client.lock(name, two))));

        var tree = LockOptions.waitForever().withHierarchy();
        client.runWithLock("{own}/a", tree, lock -> {
            assertFails("already-held", () -> client.lock("{own}", tree.withMode(Mode.SHARED)));
            assertFails("already-held", () -> client.lock("{own}/a/b", tree));
            client.lock("{own}/ab", tree).close();
            client.lock("{own}", tree.withMode(Mode.INTENT_EXCLUSIVE)).close();
        });
    }

    @Test
    void aLossInterruptsTheWorkAndNothingAfterIt() {
        var loss = assertFails("lock-lost", () -> client.runWithLock(name, lock -> {
            CLUSTER.lose(lock);
            Thread.sleep(Long.MAX_VALUE);
        }));
        assertInstanceOf(InterruptedException.class, loss.getSuppressed()[0]);
        assertFails("lock-lost", () -> client.runWithLock(name, CLUSTER::lose));
        assertFalse(Thread.interrupted());
    }

    @Test
    void anInnerLossDoesNotSwallowAnOuterOne() {
        var loss = assertFails("lock-lost", () -> client.runWithLock(name, outer -> {
            assertFails("lock-lost", () -> client.runWithLock(name + "/inner", inner -> {
                client.close();
                Thread.sleep(Long.MAX_VALUE);
            }));
            Thread.sleep(Long.MAX_VALUE);
        }));
        assertInstanceOf(InterruptedException.class, loss.getSuppressed()[0]);
        assertFalse(Thread.interrupted());
    }

    @Test
    void theFixtureTakesOnlyOneGuard() {
        var shared = LockOptions.waitForever().withMode(Mode.SHARED);
        var kept = client.lock(name, shared);
        for (var guard : List.of(client.lock(name, shared), client.campaign(name, "us"),
                client.lockAll(List.of(name + "/ä b", name + "/2"), shared))) {
            CLUSTER.lose(guard);
            assertTrue(guard.lost().isDone());
        }
        kept.verify();
        assertEquals(1, rival.holders(name).size());
        assertTrue(rival.leader(name).isEmpty());
        kept.close();
        assertThrows(IllegalArgumentException.class, () -> CLUSTER.lose(kept));
    }

    @Test
    void aLeaderCampaignsAgainThroughAnOutage() throws IOException, InterruptedException {
        var terms = new LinkedBlockingQueue<Leadership>();
        var count = new AtomicInteger();
        var failures = new Semaphore(0);
        try (var proxy = Server.proxy();
             var through = builder(proxy.url("http")).timeout(Duration.ofSeconds(1)).onEvent(event -> {
                 failures.release(event instanceof ClientEvent.Waited waited && !waited.acquired() ? 1 : 0);
             }).build()) {
            proxy.holdResponses();
            var leader = start(() -> through.lead(name, "us", leadership -> {
                terms.add(leadership);
                Thread.sleep(count.incrementAndGet() < 3 ? Long.MAX_VALUE : 0);
                return "done";
            }));
            failures.acquire();
            proxy.pass();
            CLUSTER.lose(terms.take());
            CLUSTER.lose(terms.take());
            assertEquals("done", result(leader));
            assertEquals(3, count.get());
            await(() -> rival.leader(name).isEmpty());
        }
    }

    @Test
    void leadingEndsWithAnErrorAnInterruptOrTheClient() {
        assertFails("invalid-name", () -> client.lead("x".repeat(2000), "us", Leadership::token));
        assertFails("lock-lost", () -> client.lead(name, "us", leadership -> {
            client.runWithLock(name, CLUSTER::lose);
            return null;
        }));
        assertFails("cancelled", () -> leadAnd(Thread.currentThread()::interrupt));
        assertTrue(Thread.interrupted());
        await(() -> rival.leader(name).isEmpty());
        assertFails("closed", () -> leadAnd(client::close));
    }

    private void leadAnd(Runnable stop) throws InterruptedException {
        client.lead(name, "us", leadership -> {
            stop.run();
            Thread.sleep(Long.MAX_VALUE);
            return null;
        });
    }
}
