package io.wardlock.testing;

import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import io.wardlock.Guard;
import io.wardlock.HeldLock;
import io.wardlock.HeldLocks;
import io.wardlock.Leadership;
import io.wardlock.LockLostException;
import io.wardlock.Registration;
import io.wardlock.UnavailableException;
import io.wardlock.Wardlock;
import io.wardlock.WardlockException;
import io.wardlock.internal.Blocking;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.HexFormat;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;

/**
 * A cluster with one node, for tests. It runs {@code wardlock dev} on free ports, and starts in about a second.
 *
 * <pre><code>
 * &#64;AutoClose // JUnit 5.11 or later
 * final DevCluster cluster = DevCluster.start();
 * </code></pre>
 *
 * <p>With such a field, each test has a new cluster. In a static field, one test leaves its values and the records of
 * its jobs to the next.
 *
 * <p>The program is the one that {@code WARDLOCK_BINARY} names, or else {@code wardlock} from the {@code PATH}. The
 * cluster also stops if the JVM dies. If {@code WARDLOCK_TEST_SERVER} has the URL of a running {@code wardlock dev},
 * {@link #start()} uses that cluster instead. Closing then puts its values back, deletes the records of new jobs, and
 * leaves it running. Tests that run at the same time do not undo each other's changes: only the last to end cleans up.
 */
public final class DevCluster implements AutoCloseable {
    private static final String READY = "Wardlock is ready at ";
    private static final long TIMEOUT_SECONDS = 60;

    /** What closing has yet to do. */
    private final AtomicReference<Runnable> cleanUp;
    private final String address;

    private DevCluster(String address, Runnable cleanUp) {
        this.cleanUp = new AtomicReference<>(cleanUp);
        this.address = address;
    }

    /**
     * Starts a cluster, and waits until it is ready.
     *
     * @throws IllegalStateException if the program is missing or does not start
     */
    public static DevCluster start() {
        return variable("WARDLOCK_TEST_SERVER").map(DevCluster::borrow)
                .orElseGet(() -> start(variable("WARDLOCK_BINARY").orElse("wardlock")));
    }

    static DevCluster borrow(String address) {
        return new DevCluster(address, new SharedCluster(address)::close);
    }

    private static Optional<String> variable(String name) {
        return Optional.ofNullable(System.getenv(name)).map(String::strip).filter(value -> !value.isEmpty());
    }

    /** Like {@link #start()}, with this path of the program. */
    public static DevCluster start(String program) {
        String[] command = {program, "dev", "--nodes", "1", "--listen-http", "127.0.0.1:0", "--exit-with-stdin"};
        Process process;
        try {
            process = new ProcessBuilder(command).redirectErrorStream(true).start();
        } catch (IOException e) {
            throw new IllegalStateException(
                    "cannot run \"" + program + "\": put wardlock on the PATH, or set WARDLOCK_BINARY", e);
        }
        var address = new CompletableFuture<String>().completeOnTimeout(null, TIMEOUT_SECONDS, TimeUnit.SECONDS);
        var output = new StringBuffer();
        var reader = new Thread(() -> read(process, address, output), "wardlock-dev");
        reader.setDaemon(true);
        reader.start();
        if (address.join() == null) {
            process.destroyForcibly();
            throw new IllegalStateException("\"" + program + " dev\" did not start:\n" + output);
        }
        return new DevCluster(address.join(), () -> stop(process));
    }

    /** Reads all output, because a full pipe would block the cluster. */
    private static void read(Process process, CompletableFuture<String> address, StringBuffer output) {
        try (var lines = process.inputReader().lines()) {
            lines.filter(line -> !address.isDone()).forEach(line -> {
                output.append(line).append('\n');
                if (line.startsWith(READY)) {
                    address.complete(line.substring(READY.length()).strip());
                }
            });
        } catch (UncheckedIOException e) {
            output.append(e);
        }
        address.complete(null);
    }

    /** Returns the URL of the gateway. */
    public String address() {
        return address;
    }

    /** Returns a new client with the default settings. */
    public Wardlock connect() {
        return Wardlock.connect(address);
    }

    /**
     * Takes a lock, a set or a leadership away in the cluster, as an operator would, and returns when its guard has
     * reported the loss. Other holders, and the other locks of its client, stay.
     *
     * @throws IllegalArgumentException for a registration, or a guard that is not held
     */
    public void lose(Guard guard) {
        if (guard instanceof Registration || !guard.isHeld()) {
            throw new IllegalArgumentException(guard + " is no lock or leadership that is held");
        }
        try (var operator = connect()) {
            if (guard instanceof HeldLock lock) {
                breakLock(operator, lock.name(), lock.token());
            } else if (guard instanceof HeldLocks locks) {
                locks.tokens().forEach((name, token) -> breakLock(operator, name, token));
            } else if (guard instanceof Leadership leadership) {
                var path = "/leader/" + escape(leadership.name());
                end(operator, path + "/resign", fetch(operator, path), leadership.token(), "sessionId");
            }
        } catch (WardlockException e) {
            if (guard.isHeld()) {
                throw e;
            }
        }
        while (guard.isHeld()) {
            try {
                guard.verify();
                throw new IllegalArgumentException(guard + " is not from this cluster");
            } catch (LockLostException | UnavailableException e) {
                // Without a connection, the guard is lost at its deadline.
            }
        }
        if (guard.state() == Guard.State.LOST) {
            Blocking.awaitUninterruptibly(guard.lost(), Long.MAX_VALUE);
        }
    }

    private static void breakLock(Wardlock operator, String name, long token) {
        var path = "/locks/" + escape(name);
        fetch(operator, path).getAsJsonArray("holders")
                .forEach(holder -> end(operator, path + "/break", holder.getAsJsonObject(), token, "lockId"));
    }

    private static void end(Wardlock operator, String path, JsonObject holder, long token, String idField) {
        if (holder.get("fencingToken").getAsLong() == token) {
            var body = new JsonObject();
            body.add(idField, holder.get(idField));
            if (path.endsWith("/break")) {
                body.addProperty("reason", "a test");
            }
            operator.call("POST", path, body.toString());
        }
    }

    static JsonObject fetch(Wardlock operator, String path) {
        return JsonParser.parseString(operator.call("GET", path, null)).getAsJsonObject();
    }

    static String escape(String name) {
        return HexFormat.of().withPrefix("%").formatHex(name.getBytes(StandardCharsets.UTF_8));
    }

    /** Stops the cluster and deletes its data. On a cluster that was running already, it undoes the test's changes. */
    @Override
    public void close() {
        cleanUp.getAndSet(() -> { }).run();
    }

    private static void stop(Process process) {
        // The handle, unlike the process, leaves the pipes open for the last words of the cluster.
        process.toHandle().destroy();
        if (process.onExit().completeOnTimeout(null, TIMEOUT_SECONDS, TimeUnit.SECONDS).join() == null) {
            process.destroyForcibly();
        }
    }
}
