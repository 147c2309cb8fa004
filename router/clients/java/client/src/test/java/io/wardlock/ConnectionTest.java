package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.wardlock.testing.DevCluster;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ProxySelector;
import java.net.ServerSocket;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.IntStream;
import javax.net.ssl.SSLServerSocket;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class ConnectionTest extends ClusterTest {
    @TempDir
    private Path directory;

    @Test
    void anAddressWithoutASocketIsNamedAndSkipped() throws IOException {
        try (var socketless = new Server(Server.plain(), (server, socket) -> {
            socket.getInputStream().read(new byte[4096]);
            socket.getOutputStream().write("HTTP/1.1 404 Not Found\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
                    .getBytes(StandardCharsets.US_ASCII));
        })) {
            var error = assertFails("no-socket", () -> Wardlock.connect(socketless.url("http")));
            assertTrue(error.getMessage().contains("does not pass WebSockets"));
            try (var connected = Wardlock.builder().addresses(socketless.url("http"), CLUSTER.address())
                    .inOrder(true).connect()) {
                assertTrue(connected.lock(name).isHeld());
            }
        }
    }

    @Test
    void withoutAGatewayAllWaitersFail() throws IOException {
        try (var dead = new Server(Server.plain(), (server, socket) -> socket.close());
             var cutOff = Wardlock.builder().addresses(dead.url("http")).build()) {
            var waits = IntStream.range(0, 100).mapToObj(i -> cutOff.lockAsync(name)).toList();
            for (var wait : waits) {
                var error = assertFails("unavailable", () -> Futures.join(wait));
                assertTrue(error.getMessage().contains(dead.url("http")));
            }
        }
    }

    @Test
    void aBrokenConnectionKeepsLocksAndWaits() throws IOException {
        try (var proxy = Server.proxy(); var through = Wardlock.connect(proxy.url("http"))) {
            var held = through.lock(name + "/held");
            var holder = rival.lock(name);
            var waiting = through.lockAsync(name);
            awaitQueue(1);
            proxy.cut();
            holder.close();
            assertTrue(waiting.join().isHeld());
            assertTrue(held.isHeld());
        }
    }

    @Test
    void everyAddressOfAHostIsTried() throws IOException {
        try (var proxy = Server.proxy();
             var dead = new Server(new ServerSocket(proxy.port(), 50, InetAddress.getByName("127.0.0.3")),
                     (server, socket) -> socket.close());
             var silent = new ServerSocket(dead.port(), 50, InetAddress.getByName("127.0.0.2"));
             var connected = Wardlock.connect("http://several.test:" + silent.getLocalPort())) {
            assertTrue(connected.withLock(name, LockOptions.waitForever(), HeldLock::isHeld));
        }
    }

    @Test
    void aHostCanHaveAnUnderscore() {
        try (var connected = Wardlock.connect(CLUSTER.address().replace("127.0.0.1", "lock_service"))) {
            assertTrue(connected.withLock(name, LockOptions.waitForever(), HeldLock::isHeld));
        }
    }

    @Test
    void aProxyIsUsedExceptForLoopback() throws IOException {
        var tunnels = ConcurrentHashMap.<String>newKeySet();
        var usual = ProxySelector.getDefault();
        try (var proxy = new Server(Server.plain(), (server, socket) -> {
            tunnels.add(Server.readHead(socket).split(" ")[1]);
            socket.getOutputStream().write("HTTP/1.1 200 OK\r\n\r\n".getBytes(StandardCharsets.US_ASCII));
            server.forward(socket);
        })) {
            ProxySelector.setDefault(ProxySelector.of(new InetSocketAddress("127.0.0.1", proxy.port())));
            for (var host : List.of("127.0.0.1", "localhost", "behind.test")) {
                Wardlock.connect(CLUSTER.address().replace("127.0.0.1", host)).close();
            }
            assertEquals(Set.of("behind.test:" + URI.create(CLUSTER.address()).getPort()), tunnels);
        } finally {
            ProxySelector.setDefault(usual);
        }
    }

    @Test
    void theProxyOfTheEnvironmentGetsItsPasswordAndResolvesTheName() throws IOException {
        var request = new CompletableFuture<String>();
        try (var proxy = new Server(Server.plain(), (server, socket) -> {
            request.complete(Server.readHead(socket));
            socket.getOutputStream().write("HTTP/1.1 200 OK\r\n\r\n".getBytes(StandardCharsets.US_ASCII));
            server.forward(socket);
        })) {
            var address = URI.create(CLUSTER.address().replace("127.0.0.1", "behind.test"));
            new Wardlock.Builder(Map.of("http_proxy", "http://me:a%40b@127.0.0.1:" + proxy.port()))
                    .addresses(address.toString()).connect().close();
            assertTrue(request.join().startsWith("CONNECT " + address.getAuthority() + " "));
            assertTrue(request.join().contains("Proxy-Authorization: Basic bWU6YUBi\r\n"));
        }
    }

    @Test
    void fragmentsPingsAndABadResponseAreHandled() throws IOException {
        var pong = new CompletableFuture<Integer>();
        try (var mock = new Server(Server.plain(), (server, socket) -> {
            Server.upgrade(socket);
            var in = socket.getInputStream();
            var out = socket.getOutputStream();
            in.skipNBytes(4 + (in.readNBytes(2)[1] & 0x7f));
            var message = "[7,{\"id\":1,\"status\":200,\"body\":{\"a\":\"ü\"}}]".getBytes(StandardCharsets.UTF_8);
            for (int i = 0; i < message.length; i++) {
                out.write(new byte[] {(byte) (i == 0 ? 1 : 0), 1, message[i]});
            }
            out.write(new byte[] {(byte) 0x89, 0});
            pong.complete(in.read());
            out.write(new byte[] {(byte) 0x80, 0});
        }); var connected = builder(mock.url("http")).build()) {
            assertEquals("{\"a\":\"ü\"}", connected.call("GET", "/livez", null));
            assertEquals(0x8a, pong.join());
        }
    }

    @Test
    void aWriteThatBlocksDelaysNoOtherTask() throws IOException {
        try (var deaf = new Server(Server.plain(), (server, socket) -> Server.upgrade(socket));
             var connected = builder(deaf.url("http")).timeout(Duration.ofMillis(300)).build()) {
            var value = Value.of("x".repeat(4 << 20));
            // The buffers of the socket fill up, and the later calls can only fail at their deadlines.
            for (int i = 0; i < 6; i++) {
                assertThrows(WardlockException.class, () -> connected.config().put(name, value));
            }
        }
    }

    @Test
    void aBadTokenIsNotPrinted() {
        var builder = Wardlock.builder().addresses(CLUSTER.address());
        var error = assertFails("unauthenticated", builder.token(() -> "secret\nword")::connect);
        assertFalse(error.getMessage().contains("secret"));
        error = assertFails("unauthenticated", builder.tokenFile(directory.resolve("missing"))::connect);
        assertTrue(error.getMessage().contains("missing"));
    }

    @Test
    void certificatesAreVerifiedAndReadAgain() throws IOException, InterruptedException {
        var ours = certificates("ours");
        var other = certificates("other");
        var tls = (SSLServerSocket) new Certificates(ours).get().getServerSocketFactory()
                .createServerSocket(0, 50, InetAddress.getLoopbackAddress());
        tls.setNeedClientAuth(true);
        try (var proxy = new Server(tls, Server::forward);
             var secure = Wardlock.builder().addresses(proxy.url("https")).certificates(other).build()) {
            assertFails("tls", () -> secure.lock(name));
            for (var file : List.of("ca.pem", "client.pem", "client.key")) {
                // Some editors add a byte order mark and carriage returns.
                Files.writeString(other.resolve(file), "\uFEFF" + Files.readString(ours.resolve(file))
                        .replace("\n", "\r\n"));
            }
            assertTrue(secure.lock(name).isHeld());

            run("openssl", "ec", "-in", ours + "/client.key", "-out", other + "/client.key");
            var joined = Files.readString(certificates("third").resolve("ca.pem")).strip()
                    + Files.readString(ours.resolve("ca.pem"));
            Files.writeString(other.resolve("ca.pem"), joined, StandardCharsets.UTF_16);
            proxy.cut();
            assertEquals(1, secure.holders(name).size());

            run("openssl", "ec", "-in", ours + "/client.key", "-outform", "DER", "-out", other + "/client.key");
            for (var file : List.of("/ca.pem", "/client.pem")) {
                run("openssl", "x509", "-in", ours + file, "-outform", "DER", "-out", other + file);
            }
            proxy.cut();
            assertEquals(1, secure.holders(name).size());
        }
        Files.writeString(other.resolve("client.key"), "nonsense");
        assertTrue(assertFails("tls", new Certificates(other)::get).getMessage().contains("client.key"));
        assertTrue(assertFails("tls", new Certificates(directory)::get).getMessage().contains("ca.pem"));
    }

    @Test
    void aMomentPassesOnEitherClock() {
        var soon = Moment.in(Duration.ofHours(1));
        var past = Moment.now();
        assertFalse(soon.hasPassed());
        assertTrue(new Moment(soon.nanos(), past.millis()).hasPassed(), "the machine was suspended");
        assertTrue(new Moment(past.nanos(), soon.millis()).hasPassed(), "the wall clock was set back");

        var life = new Lifetime(past, "expired");
        life.moveTo(soon);
        assertEquals("expired", life.endReason(), "a late response revives nothing");
    }

    @Test
    void theFixtureExplainsAMissingProgram() {
        var error = assertThrows(IllegalStateException.class, () -> DevCluster.start(directory + "/missing"));
        assertTrue(error.getMessage().contains("WARDLOCK_BINARY"));
        assertThrows(IllegalStateException.class, () -> DevCluster.start("false"));
    }

    private Path certificates(String folder) throws IOException, InterruptedException {
        var path = directory.resolve(folder);
        var program = System.getenv().getOrDefault("WARDLOCK_BINARY", "wardlock");
        run(program, "certs", "--dir", path.toString(), "--client=127.0.0.1");
        return path;
    }

    private static void run(String... command) throws IOException, InterruptedException {
        var process = new ProcessBuilder(command).redirectErrorStream(true).start();
        var output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        assertEquals(0, process.waitFor(), output);
    }
}
