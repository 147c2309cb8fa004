package io.wardlock;

import static io.wardlock.ClusterTest.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.JsonObject;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

/** A client that is asked to move gives up its socket only for one that is ready (rule 4). */
class MoveTest {
    private final List<String> events = new CopyOnWriteArrayList<>();
    @AutoClose
    private final ScriptedGateway gateway = new ScriptedGateway();
    @AutoClose
    private final Wardlock client = Wardlock.builder().addresses(gateway.server.url("http"))
            .onEvent(event -> events.add(event.getClass().getSimpleName())).build();

    @Test
    void openCallsContinueOnTheSpare() throws IOException {
        var read = client.read("/config/a");
        var first = gateway.take();
        var probe = askToMove(first);
        gateway.end(probe, 200);
        var drain = gateway.take();
        assertTrue(Json.flag(drain, "drain") && gateway.isSameSocket(drain, first));
        gateway.goAway(first);

        var again = gateway.take();
        assertTrue(gateway.isSameSocket(again, probe));
        gateway.end(again, 200, "version", 7);
        assertEquals(7, Json.number(read.join(), "version"));
        await(() -> events.size() >= 2);
        assertEquals(List.of("Connected", "Connected"), events);
    }

    @Test
    void aSpareThatIsNotReadyChangesNothing() throws IOException {
        var read = client.read("/config/a");
        var first = gateway.take();
        gateway.end(askToMove(first), 503, "code", "not-ready");
        gateway.end(first, 200);
        read.join();

        client.read("/config/b");
        var next = gateway.take();
        assertEquals("/config/b", Json.string(next, "path"));
        assertTrue(gateway.isSameSocket(next, first));
        await(() -> !events.isEmpty());
        assertEquals(List.of("Connected"), events);
    }

    @Test
    void aGatewayThatRefusesIsLeftOnlyWhileTheCallIsNotInFlight() throws IOException, InterruptedException {
        var address = gateway.server.url("http");
        try (var leaving = Wardlock.builder().addresses(address, address + "/second").build()) {
            leaving.read("/config/a");
            var old = gateway.take();
            Thread.sleep(Call.GIVE_UP);
            gateway.end(old, 200);
            var read = leaving.read("/config/b");
            gateway.end(gateway.take(), 503, "code", "unavailable");
            var calls = List.of(gateway.take(), gateway.take());
            int probe = gateway.isSameSocket(calls.getFirst(), old) ? 1 : 0;
            gateway.end(calls.get(probe), 200);
            Thread.sleep(Duration.ofMillis(200));
            gateway.end(calls.get(1 - probe), 200, "version", 7);
            assertEquals(7, Json.number(read.orTimeout(5, TimeUnit.SECONDS).join(), "version"));

            leaving.read("/config/c");
            var call = gateway.take();
            while (gateway.isSameSocket(call, old)) {
                gateway.end(call, 503, "code", "unavailable");
                call = gateway.take();
            }
            assertTrue(gateway.isSameSocket(call, calls.get(probe)));
        }
    }

    /** Returns the call with which the client tests its spare. */
    private JsonObject askToMove(JsonObject call) throws IOException {
        gateway.askToMove(call);
        var probe = gateway.take();
        assertEquals("/readyz", Json.string(probe, "path"));
        assertFalse(gateway.isSameSocket(probe, call));
        return probe;
    }
}
