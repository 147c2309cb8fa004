package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.wardlock.testing.DevCluster;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.IntStream;
import javax.net.ssl.SSLServerSocket;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class ConnectionTest extends ClusterTest {
    @TempDir
    private Path directory;

    @Test
    void addressesComeFromArgumentsOrTheEnvironment() {
        var environment = Map.of("WARDLOCK_SERVER", "https://a:1/, http://[::1]:2/api/v1");
        assertEquals(List.of(URI.create("https://a:1"), URI.create("http://[::1]:2")),
                new Wardlock.Builder(environment).addresses());
        assertEquals(List.of(URI.create("http://b")),
                new Wardlock.Builder(environment).addresses("http://b").addresses());
        for (var wrong : List.of("", "wl1:7400", "127.0.0.1:7400", "ftp://a", "http://a:99999", "http://a?b")) {
            assertThrows(IllegalArgumentException.class, () -> Wardlock.connect(wrong), wrong);
        }
    }

    @Test
    void anOlderGatewayIsNamedAndSkipped() throws IOException {
        try (var old = new Server(plain(), (server, socket) -> {
            socket.getInputStream().read(new byte[4096]);
            socket.getOutputStream().write("HTTP/1.1 404 Not Found\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
                    .getBytes(StandardCharsets.US_ASCII));
        })) {
            var error = assertFails("no-socket", () -> Wardlock.connect(old.url("http")));
            assertTrue(error.getMessage().contains("older than 0.2.0"));
            try (var connected = Wardlock.connect(old.url("http"), CLUSTER.address())) {
                assertTrue(connected.lock(name).isHeld());
            }
        }
    }

    @Test
    void withoutAGatewayAllWaitersFail() throws IOException {
        try (var dead = new Server(plain(), (server, socket) -> socket.close());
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
        try (var proxy = new Server(plain(), Server::forward); var through = Wardlock.connect(proxy.url("http"))) {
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

            run("openssl", "ec", "-in", ours + "/client.key", "-out", other + "/sec1.key");
            Files.move(other.resolve("sec1.key"), other.resolve("client.key"), StandardCopyOption.REPLACE_EXISTING);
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

    private static ServerSocket plain() throws IOException {
        return new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
    }

    /** Serves each connection on a thread of its own. */
    private static final class Server implements AutoCloseable {
        interface Handler {
            void serve(Server server, Socket socket) throws IOException;
        }

        private interface Task {
            void run() throws IOException;
        }

        private final ServerSocket listener;
        private final List<Socket> sockets = new CopyOnWriteArrayList<>();

        Server(ServerSocket listener, Handler handler) {
            this.listener = listener;
            spawn(() -> {
                while (true) {
                    var socket = listener.accept();
                    sockets.add(socket);
                    spawn(() -> handler.serve(this, socket));
                }
            });
        }

        void forward(Socket socket) throws IOException {
            var gateway = new Socket(InetAddress.getLoopbackAddress(), URI.create(CLUSTER.address()).getPort());
            sockets.add(gateway);
            spawn(() -> gateway.getInputStream().transferTo(socket.getOutputStream()));
            socket.getInputStream().transferTo(gateway.getOutputStream());
        }

        String url(String scheme) {
            return scheme + "://127.0.0.1:" + listener.getLocalPort();
        }

        void cut() throws IOException {
            for (var socket : sockets) {
                socket.close();
            }
        }

        @Override
        public void close() throws IOException {
            listener.close();
            cut();
        }

        private static void spawn(Task task) {
            new Thread(() -> {
                try {
                    task.run();
                } catch (IOException e) {
                    // A closed socket ends the thread.
                }
            }).start();
        }
    }
}
