package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.wardlock.concurrent.ReentrantLocks;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfSystemProperty;

/** Many tasks, short time limits and odd values. */
class LimitsTest extends ClusterTest {
    @Test
    void oneClientGetsEveryPermitAndSharedHold() {
        var permit = LockOptions.noWait().withMode(Mode.semaphore(25));
        var tries = Stream.generate(() -> start(() -> answered(() -> client.tryLock(name, permit)))).limit(60).toList();
        assertEquals(25, tries.stream().flatMap(task -> result(task).stream()).count());

        var writer = rival.lock(name + "/shared");
        var readers = burst(100, i -> client.lockAsync(writer.name(), LockOptions.waitForever().withMode(Mode.SHARED)));
        writer.close();
        readers.forEach(Futures::await);
        assertEquals(100, rival.holders(writer.name()).size());
    }

    @Test
    void triesAndOtherNamesPassALongQueue() {
        rival.lock(name);
        burst(2000, i -> client.lockAsync(name));
        client.lockAllAsync(List.of(name + "/free", name), LockOptions.waitForever());
        awaitQueue(16);
        answered(() -> burst(2000, i -> client.lockAsync(name, Duration.ofMillis(i % 2))).stream().map(attempt -> {
            var error = assertThrows(WardlockException.class, () -> Futures.await(attempt));
            return Optional.of(error).filter(LockHeldException.class::isInstance).orElseThrow(() -> error);
        }).toList());
        assertTrue(client.lock(name + "/free").isHeld());
        awaitQueue(16);
    }

    @Test
    @EnabledIfSystemProperty(named = "long", matches = "true")
    void moreLocksThanASessionTakesPassAWaitingSet() {
        var names = IntStream.range(0, 8).mapToObj(i -> name + "/" + i).toList();
        var blocker = rival.lockAll(names, LockOptions.waitForever());
        var set = client.lockAllAsync(names, LockOptions.waitForever());
        var locks = burst(10_100, i -> client.lockAsync("{" + names.get(7) + "}" + i));
        assertTrue(locks.stream().map(Futures::await).allMatch(Guard::isHeld));
        blocker.close();
        assertTrue(Futures.await(set).isHeld());

        var threads = ConcurrentHashMap.newKeySet();
        var losses = burst(locks.size(), i -> locks.get(i).join().lost()
                .thenRun(() -> threads.add(Thread.currentThread())));
        client.close();
        losses.forEach(Futures::await);
        assertTrue(threads.size() < 1000, threads.size() + " threads");
    }

    @Test
    @EnabledIfSystemProperty(named = "long", matches = "true")
    @Timeout(600)
    void moreWaitsThanASocketTakesBlockNothing() {
        var held = burst(16_500, i -> rival.lockAsync(name + "/" + i)).stream().map(Futures::await).toList();
        var waits = burst(held.size(), i -> client.lockAsync(name + "/" + i));
        client.lock(name).close();
        held.get(16_000).close();
        assertTrue(Futures.await(waits.get(16_000)).isHeld());
        burst(held.size(), i -> held.get(i).releaseAsync()).forEach(Futures::await);
        assertTrue(waits.stream().map(Futures::await).allMatch(Guard::isHeld));
    }

    @Test
    void aWaitEndsInTimeOnASilentGateway() throws IOException {
        try (var proxy = Server.proxy();
             var warm = builder(proxy.url("http")).build();
             var cold = builder(proxy.url("http")).build()) {
            warm.lock(name + "/first");
            proxy.holdResponses();
            // A slow machine may need several rounds, and a client without the limit fails in all.
            await(() -> {
                var limit = Moment.in(Duration.ofMillis(1200));
                var sent = warm.lockAsync(name, Duration.ofMillis(200));
                var lock = new ReentrantLocks(cold).get(name);
                assertFails("unavailable", () -> lock.tryLock(200, TimeUnit.MILLISECONDS));
                assertFails("unavailable", () -> Futures.await(sent));
                return !limit.hasPassed();
            });
            proxy.pass();
            assertTrue(rival.lock(name).isHeld());
        }
    }

    @Test
    void anyStoredJsonIsRead() {
        var lock = client.lock(name);
        var texts = List.of("[".repeat(1200) + "]".repeat(1200), "{\"a\":".repeat(100_000) + 1 + "}".repeat(100_000),
                "184467440737095516160", "[-" + "9".repeat(5000) + ",1e999999]",
                "{\"value\":[\"]}\\\"value\\\": \\\\\",\"\\ud800\"],\"value\":2}", "\"\\\"value\\\":[\"", "true");
        try (var cache = client.config().cache(name); var watch = client.watch().name(Kind.CONFIG, name).open()) {
            for (var text : texts) {
                long version = rival.config().put(name, Value.json(text));
                assertEquals(text, client.config().get(name).orElseThrow().text());
                assertTrue(client.call("GET", "/config/" + name, null).contains(text));
                assertEquals(text, watch.next().value().orElseThrow().text());
                await(() -> cache.get(name).filter(entry -> entry.version() == version).isPresent());
            }
        }
        assertFails("invalid-field", () -> client.call("PUT", "/config/" + name, "{\"value\":" + texts.get(0) + "}"));
        assertTrue(lock.isHeld());
    }

    private static <T> List<CompletableFuture<T>> burst(int count, Function<Integer, CompletableFuture<T>> request) {
        return IntStream.range(0, count).boxed().map(request).toList();
    }
}
