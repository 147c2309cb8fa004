package io.wardlock;

import static io.wardlock.ClusterTest.assertFails;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.JsonObject;
import java.io.IOException;
import java.time.Duration;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

/** What the gateway hears of an acquire that ends without a lock. */
class GiveUpTest {
    @AutoClose
    private final ScriptedGateway gateway = new ScriptedGateway();
    private final Wardlock client = ClusterTest.builder(gateway.server.url("http")).build();

    /** Closing waits for the deletion of the session, which nobody answers here. */
    @AfterEach
    void closeInBackground() {
        new Thread(client::close).start();
    }

    @Test
    void aRequestInFlightIsAbandonedAndCancelled() throws IOException {
        var lock = client.lockAsync("a");
        var acquire = openSession();
        lock.cancel(false);
        assertEquals(Json.object("id", acquire.get("id"), "abandon", true), gateway.take());
        assertTrue(Json.flag(gateway.take().getAsJsonObject("body"), "cancel"));
    }

    @Test
    void aThreadThatIsInterruptedAlreadySendsNothing() {
        Thread.currentThread().interrupt();
        var error = assertFails("cancelled", () -> client.lock("a"));
        assertTrue(Thread.interrupted());
        assertInstanceOf(InterruptedException.class, error.getCause());
        client.read("/livez");
        assertEquals("/livez", Json.string(gateway.take(), "path"));
    }

    @Test
    void aRefusedRequestHasItsTimeLimitAndNeedsNoCancel() throws IOException {
        var lock = client.lockAsync("a", LockOptions.noWait());
        var acquire = openSession();
        assertTrue(acquire.get("timeout").getAsDouble() < 5);
        gateway.end(acquire, 503, "code", "disk-full", "status", 503);
        assertFails("disk-full", () -> Futures.await(lock));
        client.read("/livez");
        assertEquals("/livez", Json.string(gateway.take(), "path"));
    }

    @Test
    void aFailureThatTheGatewayHasNotSeenIsReported() {
        var lock = client.lockAsync("a", Duration.ofMillis(1));
        assertEquals("/sessions", Json.string(gateway.take(), "path"));
        assertFails("unavailable", () -> Futures.await(lock));
        assertEquals(1, Json.number(gateway.take(), "failed"));
    }

    /** Returns the request that follows. */
    private JsonObject openSession() throws IOException {
        gateway.end(gateway.take(), 201, "sessionId", "s");
        return gateway.take();
    }
}
