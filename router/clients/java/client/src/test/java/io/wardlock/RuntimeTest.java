package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.wardlock.concurrent.ReentrantLocks;
import java.io.IOException;
import java.lang.ref.Reference;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.logging.Logger;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/** The client in a process that is busy, stalled or ending. */
class RuntimeTest extends ClusterTest {
    @Test
    void aFullCommonPoolDoesNotPreventConnecting() throws IOException, InterruptedException {
        var busy = new CountDownLatch(ForkJoinPool.getCommonPoolParallelism());
        var done = new Semaphore(0);
        try (var proxy = Server.proxy(); var through = builder(proxy.url("http")).build()) {
            var lock = through.lock(name);
            IntStream.range(0, 64).forEach(i -> ForkJoinPool.commonPool().execute(() -> {
                busy.countDown();
                done.acquireUninterruptibly();
            }));
            busy.await();
            proxy.cut();
            assertEquals(lock.token(), through.holders(name).get(0).token());
        } finally {
            done.release(64);
        }
    }

    @Test
    void aForkJoinThreadWaitsWithoutHelpingOrASpareThread() throws InterruptedException, ExecutionException {
        var pool = new ForkJoinPool(1, ForkJoinPool.defaultForkJoinWorkerThreadFactory, null, false, 1, 1, 1, null,
                1, TimeUnit.SECONDS);
        var lock = new ReentrantLocks(client).get(name);
        var task = new FutureTask<>(() -> {
            lock.lock();
            // Run by the waiting thread, this would enter the lock of another task.
            var other = CompletableFuture.supplyAsync(lock::tryLock, pool);
            client.lock(name + "/inner").close();
            return other.isDone();
        });
        pool.execute(task);
        assertFalse(task.get());
        pool.shutdown();
    }

    @Test
    void aClosedClientHasNoThreads() {
        var before = Thread.getAllStackTraces().keySet();
        var closed = builder(CLUSTER.address()).connect();
        var lock = closed.lockAsync(name, LockOptions.waitForever().withLease(Duration.ofDays(1))).join();
        lock.lost();
        closed.config().cache(name);
        closed.close();
        assertFails("lock-lost", lock::close);
        await(() -> before.containsAll(Thread.getAllStackTraces().keySet()));
        Reference.reachabilityFence(closed);
    }

    @Test
    void quietCachesNeedNoThreads() {
        int before = Thread.activeCount();
        for (int i = 0; i < 100; i++) {
            client.config().cache(name + i);
        }
        await(() -> Thread.activeCount() < before + 50);
    }

    @Test
    void aStalledLogOrCallbackHidesNoLoss() throws IOException, InterruptedException, ExecutionException {
        var stall = new CompletableFuture<Boolean>();
        var log = Logger.getLogger("io.wardlock");
        try (var proxy = Server.proxy();
             var through = builder(proxy.url("http")).sessionTtl(Duration.ofSeconds(1)).build()) {
            try {
                log.setFilter(line -> stall.join());
                var lock = answered(() -> through.lock(name));
                var lost = lock.lost();
                start(() -> lock.lost().thenRun(stall::join));
                proxy.holdResponses();
                assertEquals("lock-lost", lost.get().code());
                proxy.pass();
                assertTrue(answered(() -> through.lock(name)).token() > lock.token());
            } finally {
                stall.complete(false);
                log.setFilter(null);
            }
        }
    }

    @Test
    void aListenerGetsEveryKindAndHarmsNothing() throws IOException, InterruptedException, ExecutionException {
        var events = new ConcurrentLinkedQueue<ClientEvent>();
        var stall = new CompletableFuture<Void>();
        try (var proxy = Server.proxy();
             var through = builder(proxy.url("http")).sessionTtl(Duration.ofSeconds(1)).onEvent(event -> {
                 stall.join();
                 events.add(event);
                 if (events.size() == 1) {
                     throw new IllegalStateException("a test");
                 }
             }).build()) {
            // A stalled machine can skip jeopardy.
            do {
                var lock = answered(() -> through.lock(name));
                proxy.holdResponses();
                lock.lost().get();
                proxy.pass();
                stall.complete(null);
                await(() -> events.contains(new ClientEvent.Lost(name, "its session has expired")));
            } while (!events.containsAll(
                    List.of(new ClientEvent.Jeopardy(name), new ClientEvent.Retry("unavailable"))));
            assertTrue(events.contains(new ClientEvent.Connected(proxy.url("http"))));
            assertTrue(events.stream().anyMatch(event -> event instanceof ClientEvent.Waited waited
                    && waited.name().equals(name) && waited.acquired() && waited.duration().toNanos() > 0));
        }
    }

    @Test
    void callbacksCanUseAndCloseTheirClient() throws InterruptedException, ExecutionException {
        var lock = client.lockAsync(name).thenApply(first -> client.lock(name + "/second")).get();
        var closedAgain = lock.lost().thenRun(client::close);
        assertFails("lock-lost", () -> client.runWithLock(name + "/third", third -> client.close()));
        closedAgain.get();
        assertTrue(rival.lock(name + "/third").isHeld());
        assertTrue(rival.tryLock(name + "/second").isEmpty());
    }

    @Test
    void aTokenSourceThatUsesItsClientIsExplained() {
        var self = new AtomicReference<Wardlock>();
        self.set(builder(CLUSTER.address()).token(() -> self.get().config().get(name).orElseThrow().text()).build());
        try (var circular = self.get()) {
            assertTrue(assertFails("unauthenticated", () -> circular.lock(name)).getMessage().contains("cannot use"));
        }
    }

    @Test
    void aShutdownHookCanUseAndCloseAClientInAnyLocale() throws IOException, InterruptedException {
        var process = new ProcessBuilder(Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Duser.language=tr",
                "-cp", System.getProperty("java.class.path"), Exiting.class.getName(), CLUSTER.address(), name)
                .redirectErrorStream(true).start();
        var output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        assertEquals(0, process.waitFor());
        assertTrue(output.contains("PASSING"), output);
        assertTrue(rival.services().instances("hook").isEmpty());
        assertTrue(rival.tryLock(name).isEmpty(), "a lock that is not released stays until its TTL is over");
    }

    static final class Exiting {
        public static void main(String[] args) {
            var client = Wardlock.builder().addresses(args[0]).clientId("us").sessionTtl(Duration.ofDays(1)).build();
            Runtime.getRuntime().addShutdownHook(new Thread(() -> {
                client.services().register("hook", new Instance("one", "127.0.0.1", 1));
                System.out.println(client.services().instances("hook"));
                client.close();
            }));
            client.lockAsync(args[1]).thenRun(() -> System.exit(0)).join();
        }
    }

    @Test
    void interruptsAtRandomMomentsLeaveNothingHeld() throws InterruptedException, ExecutionException {
        var locks = new ReentrantLocks(client);
        var threads = new CopyOnWriteArrayList<Thread>();
        var tasks = IntStream.range(0, 24).mapToObj(task -> start(() -> {
            threads.add(Thread.currentThread());
            for (int round = 0; round < 100; round++) {
                Thread.interrupted();
                try {
                    useOnce(task % 6, name + "/" + task + "/" + round / 2, locks);
                } catch (InterruptedException | WardlockException e) {
                    assertEquals("cancelled", e instanceof WardlockException known ? known.code() : "cancelled");
                }
            }
            return null;
        })).toList();
        while (!tasks.stream().allMatch(FutureTask::isDone)) {
            LockSupport.parkNanos(ThreadLocalRandom.current().nextLong(3_000_000));
            threads.stream().filter(thread -> Math.random() < 0.2).forEach(Thread::interrupt);
        }
        for (var task : tasks) {
            task.get();
        }
        for (var list : List.of("/locks", "/leader")) {
            await(() -> !rival.call("GET", list + "?prefix=" + name, null).contains(name));
        }
        await(() -> rival.services().instances("interrupted").isEmpty());
    }

    private void useOnce(int way, String key, ReentrantLocks locks) throws InterruptedException {
        switch (way) {
            case 0 -> client.runWithLock(key, lock -> Thread.sleep(1));
            case 1 -> client.lockAll(List.of(key, key + "/other"), LockOptions.waitForever()).close();
            case 2 -> client.lead(key, "us", Leadership::token);
            case 3 -> client.services()
                    .register("interrupted", new Instance(UUID.randomUUID().toString(), "127.0.0.1", 1)).close();
            case 4 -> client.runWithLock(key, lock -> lock.renew(Duration.ofDays(1)));
            default -> {
                var lock = locks.readWrite(key);
                lock.writeLock().lockInterruptibly();
                lock.readLock().lock();
                lock.writeLock().unlock();
                lock.readLock().unlock();
            }
        }
    }

    @Test
    void aRawAcquireWithoutAResponseIsCancelledEvenAtClose() throws IOException {
        var body = "{\"sessionId\": \"" + rival.openSession(Duration.ofDays(1)).id() + "\"}";
        try (var proxy = Server.proxy(); var through = builder(proxy.url("http")).connect()) {
            proxy.holdResponses();
            start(() -> through.call("POST", "/locks/" + name + "/acquire", body));
            await(() -> !rival.holders(name).isEmpty());
            start(Executors.callable(through::close));
            await(() -> rival.holders(name).isEmpty());
            proxy.pass();
        }
    }
}
