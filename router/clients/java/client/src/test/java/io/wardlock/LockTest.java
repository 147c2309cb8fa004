package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

class LockTest extends ClusterTest {
    private static final Duration BRIEF = Duration.ofMillis(100);
    private static final Duration LONG = Duration.ofMinutes(1);

    @Test
    void aLockExcludesOthersAndItsOwnClient() {
        var lock = client.lock(name, LockOptions.noWait().withMetadata(Map.of("why", "a test")));
        assertTrue(client.tryLock(name).isEmpty());
        assertInstanceOf(LockHeldException.class, assertFails("held", () -> rival.lock(name, Duration.ZERO)));
        var timeout = assertFails("wait-timeout", () -> answered(() -> rival.lock(name, BRIEF)));
        assertEquals("us", timeout.field("holder").orElseThrow());
        assertEquals(Map.of("why", "a test"), rival.holders(name).get(0).metadata());

        lock.close();
        lock.close();
        assertEquals(Guard.State.RELEASED, lock.state());
        assertThrows(LockLostException.class, lock::check);
        assertFalse(lock.lost().isDone());
        assertTrue(rival.tryLock(name).orElseThrow().token() > lock.token());
    }

    @Test
    void anyTextIsAName() {
        for (var odd : List.of("a b+c%2F?#&", "ends/", "a/acquire", "..", "größe/锁/🔒")) {
            try (var lock = client.lock(odd)) {
                assertEquals(lock.token(), rival.holders(odd).get(0).token());
            }
        }
    }

    @Test
    void malformedTextDoesNotBreakTheConnection() {
        client.lock(name, LockOptions.noWait().withMetadata(Map.of("cut", "🔒".substring(0, 1))));
        assertEquals(Map.of("cut", "?"), client.holders(name).get(0).metadata());
    }

    @Test
    void invalidArgumentsAreExplained() {
        assertThrows(WardlockException.class, () -> client.lock(""));
        assertFails("invalid-name", () -> client.lock("x".repeat(2000)));
        assertThrows(NullPointerException.class, () -> client.lock(null));
        assertThrows(IllegalArgumentException.class, () -> client.lock(name, Duration.ofSeconds(-1)));
        assertThrows(IllegalArgumentException.class, () -> LockOptions.noWait().withLease(Duration.ZERO));
        assertThrows(IllegalArgumentException.class, () -> client.call("POST", "/sessions", "[1"));
        assertTrue(client.lock(name, Duration.ofSeconds(Long.MAX_VALUE)).isHeld());
    }

    @Test
    void sharedLocksAndSemaphoresHaveSeveralHolders() {
        var shared = LockOptions.noWait().withMode(Mode.SHARED);
        client.lock(name, shared);
        client.lock(name, shared);
        assertTrue(rival.tryLock(name).isEmpty());

        var two = LockOptions.noWait().withMode(Mode.semaphore(2));
        client.lock(name + "/permits", two);
        rival.lock(name + "/permits", two);
        assertTrue(client.tryLock(name + "/permits", two).isEmpty());
    }

    @Test
    void aHigherPriorityIsServedFirst() {
        var holder = rival.lock(name);
        var low = client.lockAsync(name);
        awaitQueue(1);
        var high = client.lockAsync(name, LockOptions.waitForever().withPriority(5));
        awaitQueue(2);
        holder.close();
        high.join().close();
        assertTrue(low.join().token() > high.join().token());
    }

    @Test
    void aHigherPriorityPassesTheQueueOfItsOwnProcess() {
        var holder = rival.lock(name);
        IntStream.range(0, 100).forEach(i -> client.lockAsync(name));
        awaitQueue(16);
        var second = client.lockAsync(name, LockOptions.waitForever().withPriority(5));
        var first = client.lockAsync(name, LockOptions.waitForever().withPriority(9));
        awaitQueue(18);
        holder.close();
        first.join().close();
        assertTrue(second.join().isHeld());
    }

    @Test
    void moreTasksThanSessionsTakeTurns() {
        var turns = IntStream.range(0, 40)
                .mapToObj(i -> client.lockAsync(name).thenCompose(lock -> lock.releaseAsync().thenApply(v -> lock)))
                .toList();
        assertEquals(40, turns.stream().map(turn -> turn.join().token()).distinct().count());
    }

    @Test
    void aSetIsAllOrNothing() {
        var names = List.of(name + "/z", name + "/a");
        var blocker = rival.lock(names.get(1));
        assertFails("held", () -> client.lockAll(names, LockOptions.noWait()));
        blocker.close();
        try (var locks = client.lockAll(names, LockOptions.waitUpTo(LONG))) {
            assertEquals(names, List.copyOf(locks.tokens().keySet()));
            assertEquals(locks.tokens().get(names.get(0)), rival.holders(names.get(0)).get(0).token());
        }
        names.forEach(each -> assertEquals(List.of(), rival.holders(each)));
    }

    @Test
    void aLeaseExpiresAndItsNameIsFreedWithoutAClose() {
        try (var session = client.openSession(LONG)) {
            var lock = session.lock(name, LockOptions.noWait().withLease(LONG));
            lock.renew(LONG);
            try {
                lock.renew(BRIEF);
            } catch (LockLostException e) {
                // On a slow machine the response takes longer than the lease.
            }
            assertTrue(lock.lost().join().getMessage().contains("lease has expired"));
            assertTrue(lock.jeopardy().isDone());
            assertTrue(session.lock(name).token() > lock.token());
            assertThrows(LockLostException.class, () -> lock.renew(LONG));
            assertThrows(LockLostException.class, lock::close);
        }
    }

    @Test
    void closingABrokenLockReportsTheLoss() {
        var lock = client.lock(name);
        breakLock(name);
        assertThrows(LockLostException.class, lock::close);
    }

    @Test
    void anInterruptLeavesTheQueue() {
        var holder = rival.lock(name);
        var outcome = new CompletableFuture<String>();
        var waiter = new Thread(() -> {
            var code = assertThrows(WardlockException.class, () -> client.lock(name)).code();
            outcome.complete(code + ", interrupted: " + Thread.currentThread().isInterrupted());
        });
        waiter.start();
        awaitQueue(1);
        waiter.interrupt();
        assertEquals("cancelled, interrupted: true", outcome.join());
        awaitQueue(0);
        holder.close();
        assertEquals(List.of(), rival.holders(name));
    }

    @Test
    void anInterruptedThreadStillReleases() {
        var lock = client.lock(name);
        Thread.currentThread().interrupt();
        lock.close();
        assertTrue(Thread.interrupted());
        await(() -> rival.holders(name).isEmpty());
    }

    @Test
    void aFutureThatIsCompletedFromOutsideLeavesNoLock() {
        for (int i = 0; i < 50; i++) {
            var future = client.lockAsync(name);
            rival.holders(name);
            if (!future.cancel(true)) {
                future.join().close();
            }
        }
        assertTrue(rival.lock(name, LONG).isHeld());
    }

    @Test
    void aCallbackThatBlocksStopsNothing() throws InterruptedException {
        var holder = rival.lock(name);
        var inside = new CountDownLatch(1);
        var blocked = new CompletableFuture<Void>();
        client.lockAsync(name).thenRun(() -> {
            inside.countDown();
            blocked.join();
        });
        holder.close();
        inside.await();
        assertTrue(client.lockAsync(name + "/other").join().isHeld());
        blocked.complete(null);
    }

    @Test
    void closeRunsTheCallbacksAndFailsOpenAndLaterCalls() {
        var lock = client.lock(name);
        var waiting = client.lockAsync(name);
        awaitQueue(1);
        var watch = client.watch().name(Kind.CONFIG, name).open();
        client.close();
        client.close();

        assertEquals(Guard.State.LOST, lock.state());
        assertTrue(lock.lost().join().getMessage().contains("closed"));
        assertFails("closed", () -> Futures.join(waiting));
        assertFails("closed", () -> client.lock(name));
        assertFails("closed", () -> client.config().get(name));
        assertFails("closed", () -> client.openSession(LONG));
        assertFails("closed", watch::next);
        assertThrows(LockLostException.class, lock::close);
        assertTrue(rival.lock(name, LONG).isHeld());
    }

    @Test
    void aPooledSessionIsReplacedAndAnExplicitOneIsNot() {
        var session = client.openSession(LONG);
        var lock = session.lock(name);
        rival.call("DELETE", "/sessions/" + session.id(), null);
        assertFails("session-ended", () -> session.lock(name + "/2"));
        assertEquals(Guard.State.LOST, lock.state());

        var pooled = client.lock(name);
        var document = Json.parse(rival.call("GET", "/locks/" + name, null)).getAsJsonObject();
        rival.call("DELETE", "/sessions/" + Json.string(document, "sessionId"), null);
        assertTrue(client.lock(name + "/2").isHeld());
        assertEquals(Guard.State.LOST, pooled.state());
    }

    @Test
    void anExplicitSessionHasHierarchiesAndConversions() {
        try (var ours = client.openSession(LONG); var theirs = rival.openSession(LONG)) {
            var tree = LockOptions.noWait().withHierarchy();
            var shelf = ours.lock("{warehouse}/shelf", tree);
            assertTrue(theirs.tryLock("{warehouse}", tree).isEmpty());

            long before = shelf.token();
            shelf.convert(Mode.SHARED, Duration.ZERO);
            assertTrue(shelf.token() > before);
            var reader = theirs.lock("{warehouse}/shelf", tree.withMode(Mode.SHARED));
            assertThrows(LockHeldException.class, () -> shelf.convert(Mode.EXCLUSIVE, BRIEF));
            shelf.close();
            reader.convert(Mode.EXCLUSIVE, Duration.ZERO);
            reader.close();
        }
    }

    @Test
    void thePoolHasHierarchiesAndConversions() {
        var tree = LockOptions.noWait().withHierarchy();
        try (var depot = client.lock("{depot}", tree)) {
            assertTrue(client.tryLock("{depot}/shelf", tree.withMode(Mode.SHARED)).isEmpty());
            depot.convert(Mode.SHARED, Duration.ZERO);
            client.lock("{depot}/shelf", tree.withMode(Mode.SHARED)).close();
            assertTrue(client.tryLock("{depot}/shelf", tree).isEmpty());
        }
    }

    @Test
    void anInterruptedConversionLosesTheLockAndLeavesNothing() {
        var shared = LockOptions.noWait().withMode(Mode.SHARED);
        var other = rival.lock(name, shared);
        var lock = client.openSession(LONG).lock(name, shared);
        var converter = new Thread(() -> assertFails("cancelled", () -> lock.convert(Mode.EXCLUSIVE, LONG)));
        converter.start();
        awaitQueue(1);
        converter.interrupt();
        lock.lost().join();
        other.close();
        await(() -> rival.holders(name).isEmpty());
    }

    @Test
    void aLeaderProclaimsAndResigns() {
        assertTrue(client.leader(name).isEmpty());
        var first = client.campaign(name, "alice");
        var refusal = assertFails("held", () -> rival.campaign(name, "bob", LockOptions.noWait()));
        assertEquals("alice", refusal.field("leaderId").orElseThrow());
        var second = rival.campaignAsync(name, "bob", LockOptions.waitForever());
        first.proclaim("alice: ready");
        assertEquals("alice: ready", rival.leader(name).orElseThrow().id());
        first.close();
        assertEquals(second.join().token(), client.leader(name).orElseThrow().token());
    }
}
