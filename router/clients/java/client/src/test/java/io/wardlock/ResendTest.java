package io.wardlock;

import static io.wardlock.ClusterTest.assertFails;
import static org.junit.jupiter.api.Assertions.assertEquals;

import com.google.gson.JsonObject;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

/** A change is sent again for 5 minutes (rule 5). The tests date its first attempt back, and so need not wait. */
class ResendTest {
    @AutoClose
    private final ScriptedGateway gateway = new ScriptedGateway();
    @AutoClose
    private final Wardlock client = Wardlock.builder().addresses(gateway.server.url("http")).build();
    private final Call change = new Call("DELETE", "/config/a", null, Duration.ofHours(1)).keyed();

    @Test
    void aChangeIsSentAgainWithItsKeyWithinFiveMinutes() throws IOException {
        var first = loseAnswerAfter(Duration.ofMinutes(5).minusSeconds(20));
        var second = gateway.take();
        assertEquals(first.get("key").getAsString(), Json.string(second, "key"));
        gateway.end(second, 200, "version", 2);
        assertEquals(2, Json.number(Futures.await(change.result), "version"));
    }

    @Test
    void afterFiveMinutesItIsNotSentAndItsOutcomeIsUnknown() throws IOException {
        loseAnswerAfter(Duration.ofMinutes(5));
        assertFails("outcome-unknown", () -> Futures.await(change.result));
        client.read("/livez");
        assertEquals("/livez", Json.string(gateway.take(), "path"), "nothing was sent before this call");
    }

    /** Sends the change and breaks the connection. Only the wall clock has moved, as after a suspension. */
    private JsonObject loseAnswerAfter(Duration age) throws IOException {
        client.send(change);
        var sent = gateway.take();
        CompletableFuture.runAsync(() -> {
            change.firstSent = new Moment(change.firstSent.nanos(), change.firstSent.millis() - age.toMillis());
        }, client.loop()).join();
        gateway.server.cut();
        return sent;
    }
}
