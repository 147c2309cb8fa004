package io.wardlock.shedlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import io.wardlock.Wardlock;
import io.wardlock.testing.DevCluster;
import java.net.ServerSocket;
import java.nio.file.Path;
import java.time.Clock;
import java.time.Duration;
import java.time.Instant;
import java.time.InstantSource;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockAssert;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockExtender;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInfo;
import org.junit.jupiter.api.io.TempDir;

class WardlockLockProviderTest {
    private static final Duration BRIEF = Duration.ofMillis(200);
    private static final Duration HOUR = Duration.ofHours(1);

    @AutoClose
    private static final DevCluster CLUSTER = DevCluster.start();

    @AutoClose
    private final Wardlock client = CLUSTER.connect();
    @AutoClose
    private final Wardlock observer = CLUSTER.connect();
    private final LockProvider provider = new WardlockLockProvider(client);
    private final LockProvider rival = new WardlockLockProvider(observer);
    private String name;

    @BeforeEach
    void chooseName(TestInfo test) {
        name = test.getTestMethod().orElseThrow().getName();
    }

    @Test
    void aTaskIsSkippedWhileItRunsElsewhere() {
        var runs = new ArrayList<String>();
        execute(provider, () -> {
            LockAssert.assertLocked();
            runs.add("first");
            assertTrue(rival.lock(config(HOUR, Duration.ZERO)).isEmpty());
            assertTrue(provider.lock(config(HOUR, Duration.ZERO)).isEmpty());
        });
        execute(rival, () -> runs.add("second"));
        assertEquals(List.of("first", "second"), runs);
    }

    @Test
    void theSessionFitsTheClustersLongestTtl(@TempDir Path directory) throws Exception {
        var program = System.getenv().getOrDefault("WARDLOCK_BINARY", "wardlock");
        var builder = new ProcessBuilder().directory(directory.toFile()).redirectErrorStream(true);
        builder.environment().keySet().removeIf(variable -> variable.startsWith("WARDLOCK_"));
        assertEquals(0, builder.command(program, "certs", "--dir=.", "--node=1").start().waitFor());
        String address;
        try (var free = new ServerSocket(0)) {
            address = "127.0.0.1:" + free.getLocalPort();
        }
        var node = builder.command(program, "node", "--bootstrap", "--node=1", "--cluster=capped", "--certs=.",
                "--data-dir=data", "--listen-quic=" + address, "--listen-http=" + address, "--exit-with-stdin",
                "--max-session-ttl-s=3600").start();
        try (var capped = Wardlock.builder().addresses("http://" + address).build()) {
            assertTrue(node.inputReader().lines().anyMatch(line -> line.contains(" ready ")));
            var limited = new WardlockLockProvider(capped);
            var tooLong = config(HOUR.plusSeconds(1), Duration.ZERO);
            var error = assertThrows(IllegalArgumentException.class, () -> limited.lock(tooLong));
            assertTrue(error.getMessage().contains("max_session_ttl_s of 3600"));
            assertTrue(limited.lock(config(HOUR, Duration.ZERO)).isPresent());
        } finally {
            node.destroyForcibly().waitFor();
        }
    }

    @Test
    void oneOfManyThreadsGetsTheLock() {
        assertEquals(1, Stream.of(provider, rival, provider, rival, provider, rival).parallel()
                .flatMap(each -> each.lock(config(HOUR, Duration.ZERO)).stream()).count());
    }

    @Test
    void lockAtLeastForOutlivesTheClient() {
        provider.lock(config(Duration.ofHours(5), HOUR)).orElseThrow().unlock();
        client.close();
        assertTrue(rival.lock(config(HOUR, Duration.ZERO)).isEmpty());
        assertEquals(1, hoursLeft());
    }

    @Test
    void lockAtMostForEndsALockThatIsNeverUnlocked() {
        var first = expiredLock();
        var second = expiredLock();
        assertTrue(rival.lock(config(HOUR, Duration.ZERO)).isPresent());
        assertTrue(first.extend(HOUR, Duration.ZERO).isEmpty());
        second.unlock();
        assertFalse(observer.holders("shedlock/" + name).isEmpty());
    }

    @Test
    void aLockCanBeExtendedBeyondItsFirstDuration() {
        execute(provider, () -> {
            LockExtender.extendActiveLock(Duration.ofHours(20), Duration.ZERO);
            assertEquals(20, hoursLeft());
        });
        assertEquals(List.of(), observer.holders("shedlock/" + name));
    }

    @Test
    void anInterruptedTaskStillUnlocks() {
        execute(provider, Thread.currentThread()::interrupt);
        assertTrue(Thread.interrupted());
        assertEquals(List.of(), observer.holders("shedlock/" + name));
    }

    @Test
    void interruptsAtRandomMomentsLeaveNothingHeld() throws InterruptedException, ExecutionException {
        provider.lock(config(HOUR, Duration.ZERO)).orElseThrow().unlock();
        var rounds = new AtomicInteger();
        var tasks = Stream.generate(() -> new FutureTask<>(() -> {
            for (int round = rounds.get(); round < 3000; round = rounds.incrementAndGet()) {
                Thread.interrupted();
                var configuration = new LockConfiguration(Instant.now(), name + round % 40, HOUR, Duration.ZERO);
                Optional<SimpleLock> lock;
                try {
                    lock = provider.lock(configuration);
                } catch (LockException e) {
                    continue;
                }
                lock.ifPresent(SimpleLock::unlock);
            }
            return null;
        })).limit(24).toList();
        var threads = tasks.stream().map(Thread::new).toList();
        threads.forEach(Thread::start);
        while (!tasks.stream().allMatch(FutureTask::isDone)) {
            Thread.sleep(ThreadLocalRandom.current().nextLong(1, 4));
            threads.stream().filter(thread -> Math.random() < 0.15).forEach(Thread::interrupt);
        }
        for (var task : tasks) {
            task.get();
        }
        while (observer.call("GET", "/locks?prefix=shedlock/" + name, null).contains(name)) {
            Thread.sleep(20);
        }
    }

    @Test
    void aResponseAfterTheEndOfItsLeaseIsNoLock() {
        // This clock jumps as soon as the cluster has granted the lock.
        InstantSource clock = () -> Instant.now().plus(HOUR.multipliedBy(observer.holders("shedlock/" + name).size()));
        ClockProvider.setClock(clock.withZone(ZoneOffset.UTC));
        try {
            assertTrue(provider.lock(config(HOUR.dividedBy(2), Duration.ZERO)).isEmpty());
        } finally {
            ClockProvider.setClock(Clock.systemUTC());
        }
        assertEquals(List.of(), observer.holders("shedlock/" + name));
    }

    @Test
    void anEndedSessionIsReplaced() {
        provider.lock(config(HOUR, Duration.ZERO)).orElseThrow();
        observer.call("DELETE", "/sessions/" + document().get("sessionId").getAsString(), null);
        assertTrue(provider.lock(config(HOUR, Duration.ZERO)).isPresent());
    }

    @Test
    void failuresAreNotMistakenForAHeldLock() {
        assertThrows(IllegalArgumentException.class, () -> provider.lock(config(Duration.ofDays(2), Duration.ZERO)));
        client.close();
        assertThrows(LockException.class, () -> provider.lock(config(HOUR, Duration.ZERO)));
    }

    private SimpleLock expiredLock() {
        // On a slow machine the response can take longer than the lease.
        var lock = Stream.generate(() -> provider.lock(config(BRIEF, Duration.ZERO)))
                .flatMap(Optional::stream).findFirst().orElseThrow();
        observer.lock("shedlock/" + name).close();
        return lock;
    }

    private void execute(LockProvider lockProvider, Runnable task) {
        new DefaultLockingTaskExecutor(lockProvider).executeWithLock(task, config(HOUR, Duration.ZERO));
    }

    private LockConfiguration config(Duration atMost, Duration atLeast) {
        return new LockConfiguration(Instant.now(), name, atMost, atLeast);
    }

    private JsonObject document() {
        return JsonParser.parseString(observer.call("GET", "/locks/shedlock/" + name, null)).getAsJsonObject();
    }

    private long hoursLeft() {
        var expiry = Instant.parse(document().get("expiresAt").getAsString());
        return Math.round(Duration.between(Instant.now(), expiry).toMinutes() / 60.0);
    }
}
