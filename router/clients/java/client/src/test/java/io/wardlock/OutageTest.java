package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.Test;

/** Releases and sessions while the cluster does not answer. */
class OutageTest extends ClusterTest {
    /** A caller that waits for the response takes 5 s. */
    private static final Duration PROMPT = Duration.ofSeconds(4);

    @Test
    void aCallerThatHasGivenUpDoesNotWaitForTheRelease() throws IOException {
        try (var proxy = Server.proxy(); var through = builder(proxy.url("http")).build()) {
            var held = through.lock(name + "/held");
            var limit = new CompletableFuture<Moment>();
            assertThrows(TimeoutException.class, () -> through.runWithLock(name, outer -> {
                assertThrows(InterruptedException.class, () -> through.once(name + "/job", PROMPT, job -> {
                    proxy.holdResponses();
                    limit.complete(Moment.in(PROMPT));
                    throw new InterruptedException();
                }));
                throw new TimeoutException();
            }));
            Thread.currentThread().interrupt();
            held.close();
            assertTrue(Thread.interrupted());
            assertFalse(limit.join().hasPassed());

            proxy.pass();
            await(() -> !rival.call("GET", "/locks?prefix=" + name, null).contains(name));
            assertTrue(rival.call("GET", "/jobs/" + Json.escape(name + "/job"), null).contains("\"failed\""));
        }
    }

    @Test
    void aLostSessionIsDeletedOnceItsWorkHasEnded() throws IOException {
        try (var proxy = Server.proxy(); var through = builder(proxy.url("http")).build()) {
            assertFails("lock-lost", () -> through.runWithLock(name + "/work", work -> {
                through.lock(name);
                // The cluster keeps the session for an hour, as it keeps it for another TTL after an outage.
                work.session.life.moveTo(Moment.now());
                through.loop().execute(work.session::tick);
                assertThrows(InterruptedException.class, () -> Thread.sleep(Long.MAX_VALUE));
                assertEquals(1, through.holders(name).size());
            }));
            assertTrue(through.lock(name).isHeld());
        }
    }

    @Test
    void anExplicitSessionDoesNotTakeAnOutageForABusyLock() throws IOException {
        try (var proxy = Server.proxy(); var through = builder(proxy.url("http")).build()) {
            var session = through.openSession(Duration.ofHours(1));
            proxy.holdResponses();
            for (int i = 0; i < 2; i++) {
                assertFails("unavailable", () -> session.lock(name, Duration.ofMillis(50)));
            }
            proxy.pass();
            session.lock(name);
            assertFails("wait-timeout", () -> session.lock(name, Duration.ofMillis(50)));
        }
    }
}
