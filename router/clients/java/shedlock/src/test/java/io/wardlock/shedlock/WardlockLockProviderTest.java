package io.wardlock.shedlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import io.wardlock.Wardlock;
import io.wardlock.testing.DevCluster;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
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
        var lock = provider.lock(config(BRIEF, Duration.ZERO)).orElseThrow();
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
