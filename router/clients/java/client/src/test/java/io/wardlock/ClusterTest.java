package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.wardlock.testing.DevCluster;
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
    protected final Wardlock client = Wardlock.builder().addresses(CLUSTER.address()).clientId("us").build();
    @AutoClose
    protected final Wardlock rival = Wardlock.builder().addresses(CLUSTER.address()).clientId("rival").build();
    protected String name;

    @BeforeEach
    void chooseName(TestInfo test) {
        name = test.getTestMethod().orElseThrow().getName();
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
