package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.wardlock.testing.DevCluster;
import java.time.Duration;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.TestInfo;
import org.junit.jupiter.api.function.Executable;

/** The base of the tests that share one cluster, which stops with the JVM. Each test has its own name and clients. */
public abstract class ClusterTest {
    protected static final DevCluster CLUSTER = DevCluster.start();

    @AutoClose
    protected final Wardlock client = builder(CLUSTER.address()).clientId("us").build();
    @AutoClose
    protected final Wardlock rival = builder(CLUSTER.address()).clientId("rival").build();
    protected String name;

    @BeforeEach
    void chooseName(TestInfo test) {
        name = test.getTestMethod().orElseThrow().getName();
    }

    /** With this TTL, a lock that is left behind does not expire during a test. */
    protected static Wardlock.Builder builder(String address) {
        return Wardlock.builder().addresses(address).sessionTtl(Duration.ofHours(1));
    }

    /** Repeats a call whose short time limit or TTL a slow machine can miss. */
    protected static <T> T answered(Callable<T> call) {
        while (true) {
            try {
                return call.call();
            } catch (UnavailableException | OutcomeUnknownException | LockLostException e) {
                assertFalse(Thread.currentThread().isInterrupted(), e::toString);
            } catch (Exception e) {
                throw e instanceof RuntimeException unchecked ? unchecked : new IllegalStateException(e);
            }
        }
    }

    protected static <T> FutureTask<T> start(Callable<T> work) {
        var task = new FutureTask<>(work);
        new Thread(task).start();
        return task;
    }

    protected static <T> T result(FutureTask<T> task) {
        return assertDoesNotThrow(() -> task.get());
    }

    protected static WardlockException assertFails(String code, Executable call) {
        var error = assertThrows(WardlockException.class, call);
        assertEquals(code, error.code(), error::toString);
        return error;
    }

    /** Waits for a condition. The test's own timeout limits the wait. */
    protected static void await(BooleanSupplier condition) {
        while (!condition.getAsBoolean()) {
            if (Thread.currentThread().isInterrupted()) {
                throw new AssertionError("the condition was never true");
            }
            LockSupport.parkNanos(20_000_000);
        }
    }

    protected final void awaitQueue(int length) {
        await(() -> rival.call("GET", "/locks/" + name, null).contains("\"queueLength\":" + length));
    }

    protected final void breakLock(String lock) {
        rival.call("POST", "/locks/" + lock + "/break", "{\"reason\": \"a test\"}");
    }
}
