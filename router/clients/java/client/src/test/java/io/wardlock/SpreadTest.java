package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class SpreadTest extends ClusterTest {
    /** The chance that so many clients all miss one of three addresses is below 10^-10. */
    private static final int CLIENTS = 60;

    @Test
    void clientsSpreadOverTheGatewaysUnlessTheOrderIsListed() throws IOException {
        try (var a = Server.proxy(); var b = Server.proxy(); var c = Server.proxy()) {
            for (int i = 0; i < 10; i++) {
                via(a, b, c).inOrder(true).connect().close();
            }
            assertEquals(List.of(10, 0, 0), connections(a, b, c));
            for (int i = 0; i < CLIENTS; i++) {
                via(a, b, c).connect().close();
            }
            assertTrue(a.connections() > 10 && b.connections() > 0 && c.connections() > 0);
        }
    }

    @Test
    void clientsSpreadOverTheAddressesOfAHost() throws IOException {
        try (var a = Server.proxy();
             var b = new Server(new ServerSocket(a.port(), 50, InetAddress.getByName("127.0.0.2")), Server::forward);
             var c = new Server(new ServerSocket(a.port(), 50, InetAddress.getByName("127.0.0.3")), Server::forward)) {
            for (int i = 0; i < CLIENTS; i++) {
                builder("http://several.test:" + a.port()).inOrder(true).connect().close();
            }
            assertFalse(connections(a, b, c).contains(0));
        }
    }

    @Test
    void theOrderComesFromAnArgumentOrTheEnvironment() {
        assertFalse(ordered(" ").isInOrder());
        assertFalse(ordered("random").isInOrder());
        assertTrue(ordered(" Listed ").isInOrder());
        assertFalse(ordered("listed").inOrder(false).isInOrder());
        var error = assertThrows(IllegalArgumentException.class, ordered("nearest")::build);
        assertEquals("WARDLOCK_SERVER_ORDER must be random or listed, not \"nearest\"", error.getMessage());
    }

    @Test
    void allFailuresGoLastUntilACallIsServed() {
        var spread = new Spread<String>(true);
        var all = List.of("a", "b", "c");
        spread.onFailure("b");
        spread.onFailure("a");
        assertEquals(List.of("c", "b", "a"), spread.order(all));
        spread.onServed();
        assertEquals(all, spread.order(all));
    }

    @Test
    void aClientLeavesAFailedGatewayAndReturnsAfterAPlannedClose() throws IOException {
        try (var near = Server.proxy(); var far = Server.proxy();
             var through = via(near, far).inOrder(true).connect()) {
            near.cut();
            through.holders(name);
            assertEquals(List.of(1, 1), connections(near, far));
            far.goAway();
            through.holders(name);
            assertEquals(List.of(2, 1), connections(near, far));
        }
    }

    @Test
    void aPlannedCloseIsNoRetryAndAnOpenTryGetsItsResult() throws IOException {
        var events = new CopyOnWriteArrayList<String>();
        try (var near = Server.proxy(); var far = Server.proxy(); var through = via(near, far).inOrder(true)
                .onEvent(event -> events.add(event.getClass().getSimpleName())).connect()) {
            var held = through.lock(name + "/held");
            near.holdResponses();
            var tried = through.lockAsync(name, LockOptions.noWait());
            await(() -> !rival.holders(name).isEmpty());
            near.goAway();
            await(() -> near.connections() + far.connections() == 2);
            near.pass();
            assertTrue(tried.join().isHeld() && held.isHeld());
            await(() -> events.size() >= 4);
            assertEquals(List.of("Connected", "Waited", "Connected", "Waited"), events);
            assertEquals(List.of(2, 0), connections(near, far));
        }
    }

    @Test
    void aGatewayThatClosesEverySocketIsNotAskedInATightLoop() throws IOException {
        try (var closing = new Server(Server.plain(), (server, socket) -> {
            Server.upgrade(socket);
            server.goAway();
        }); var refused = via(closing).build()) {
            assertFails("unavailable", () -> refused.call("GET", "/livez", null, Duration.ofMillis(1500)));
            assertTrue(closing.connections() <= 12, closing.connections() + " sockets");
        }
    }

    private static Wardlock.Builder ordered(String order) {
        return new Wardlock.Builder(Map.of("WARDLOCK_SERVER_ORDER", order)).addresses(CLUSTER.address());
    }

    private static Wardlock.Builder via(Server... servers) {
        return builder(String.join(",", Stream.of(servers).map(server -> server.url("http")).toList()));
    }

    private static List<Integer> connections(Server... servers) {
        return Stream.of(servers).map(Server::connections).toList();
    }
}
