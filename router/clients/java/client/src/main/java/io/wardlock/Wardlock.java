package io.wardlock;

import com.google.gson.JsonObject;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import javax.net.ssl.SSLContext;

/**
 * A client of a Wardlock cluster. It is thread-safe: create one for each process, and share it.
 *
 * <pre>{@code
 * try (var client = Wardlock.connect("https://wl1:7400")) {
 *     // A loss interrupts the work, and the store refuses the fencing token of a former holder.
 *     client.runWithLock("orders/42", Duration.ofSeconds(5), lock -> store.write(lock.token(), order));
 * }
 * }</pre>
 *
 * <p>The client has one WebSocket to one gateway at a time. If that breaks, it moves to another address and loses no
 * lock, no place in a queue and no event. It opens sessions when it needs them, and keeps them alive. Up to 16 of its
 * requests wait for one name in the cluster; further ones wait in the client.
 */
public final class Wardlock extends Locker implements AutoCloseable {
    private final Loop loop;
    private final RawCalls rawCalls;
    private final Transport transport;
    private final Pool pool;
    private final String clientId;
    private final Duration timeout;
    private final Duration snapshotTimeout;
    private final Duration stopTimeout;

    // These belong to the loop.
    private final Set<Pool> pools = new HashSet<>();
    private CompletableFuture<Void> closing;

    private Wardlock(Builder builder) {
        clientId = builder.clientId != null ? builder.clientId : builder.environment.clientId();
        timeout = Objects.requireNonNullElse(builder.timeout, Duration.ofSeconds(30));
        snapshotTimeout = Objects.requireNonNullElse(builder.timeout, Duration.ofSeconds(90));
        stopTimeout = builder.stopTimeout;
        boolean inOrder = builder.isInOrder();
        var addresses = builder.addresses();
        var proxies = new Proxies(builder.environment, addresses);
        loop = new Loop(builder.listener, builder.contexts);
        transport = new Transport(loop, new Dialer(loop, addresses, inOrder, proxies, builder.tls, builder.token));
        rawCalls = new RawCalls(loop, transport);
        var fields = Json.object("clientId", clientId);
        pool = new Pool(loop, transport, timeout, stopTimeout, fields, builder.sessionTtl, false);
        pools.add(pool);
    }

    /**
     * Connects with the default {@linkplain Builder settings}.
     *
     * @param addresses the URLs of gateways; without any, those in {@code WARDLOCK_SERVER}
     * @throws WardlockException if no gateway accepts the connection
     */
    public static Wardlock connect(String... addresses) {
        return builder().addresses(addresses).connect();
    }

    /** Returns a builder, for other settings than the defaults. */
    public static Builder builder() {
        return new Builder();
    }

    /** Returns the name that others see as the holder of this client's locks. */
    public String clientId() {
        return clientId;
    }

    /** Returns the configuration store. */
    public Config config() {
        return new Config(this, snapshotTimeout);
    }

    /** Returns the registry of services. */
    public Services services() {
        return new Services(this);
    }

    /** Begins a transaction. */
    public Transaction transaction() {
        return new Transaction(this);
    }

    /** Begins to describe a watch. */
    public Watch.Builder watch() {
        return new Watch.Builder(this);
    }

    /** Returns the holders of a lock; none if it is free. */
    public List<Holder> holders(String lock) {
        return Futures.await(readLock(lock)).map(Holder::listOf).orElse(List.of());
    }

    /** Returns the leader of an election, if it has one. */
    public Optional<Leader> leader(String election) {
        return Futures.await(read("/leader/" + Json.escape(election), "no-leader")).map(Leader::of);
    }

    /**
     * Opens a cache of the held locks under a prefix, with their holders. It is for display and routing: only a
     * {@link Guard} tells you that you hold a lock.
     */
    public Cache<List<Holder>> cacheLocks(String prefix) {
        return Cache.open(this, new LockSource(this), prefix);
    }

    /** Opens an explicit session that expires {@code ttl} after its last keep-alive. */
    public Session openSession(Duration ttl) {
        return openSession(ttl, false);
    }

    /**
     * Opens an explicit session in which you promise to do one thing at a time. If such sessions wait for each other in
     * a cycle, one wait fails with the code {@code deadlock}.
     */
    public Session openSerialSession(Duration ttl) {
        return openSession(ttl, true);
    }

    /**
     * Makes any call of the HTTP API, with the client's retries. Changes get an idempotency key. If you get no
     * response, as after an interrupt, an acquire without a {@code seq} is cancelled, and a release goes on.
     *
     * @param method {@code GET}, {@code POST}, {@code PUT} or {@code DELETE}
     * @param path the path after {@code /api/v1}, percent-encoded, with its query
     * @param body a JSON object, or null
     * @return the JSON document of the response
     * @throws IllegalArgumentException if {@code body} is not a JSON object
     */
    public String call(String method, String path, String body) {
        return call(method, path, body, timeout);
    }

    /** Like {@link #call(String, String, String)}, with a time limit in place of the client's timeout. */
    public String call(String method, String path, String body, Duration limit) {
        var call = RawCalls.create(method, path, body, checkTimeout(limit));
        if (RawCalls.isRelease(call)) {
            // A release must reach the loop even in an overload.
            loop.execute(starter(call, rawCalls::send));
        } else {
            transport.admit(call, starter(call, rawCalls::send));
        }
        return JsonText.of(Futures.await(call.result));
    }

    /**
     * Marks all guards as lost. It then waits up to the {@linkplain Builder#stopTimeout stop timeout} for the work of
     * {@code withLock}, {@code lead} and {@code once} to end, and up to one second for the callbacks of a loss. If
     * such work is the caller, this returns at once.
     *
     * <p>It gives away no lock or leadership that is in use. Each stays held in the background until its work has
     * ended or you have closed its guard. If the process ends first, it expires with the session's TTL.
     *
     * <p>Open and later calls fail with the code {@code closed}. Closing twice does no harm.
     */
    @Override
    public void close() {
        closeWith(this::shutDown);
    }

    @Override
    Pool pool() {
        return pool;
    }

    Duration timeout() {
        return timeout;
    }

    Loop loop() {
        return loop;
    }

    CompletableFuture<JsonObject> send(Call call) {
        transport.admit(call, starter(call, transport::send));
        return call.result;
    }

    private Runnable starter(Call call, Consumer<Call> carrier) {
        transport.dialer.checkCaller();
        return () -> {
            if (closing != null) {
                call.result.completeExceptionally(WardlockException.closed());
            } else {
                carrier.accept(call);
            }
        };
    }

    CompletableFuture<JsonObject> read(String path) {
        return send(new Call("GET", path, null, timeout));
    }

    /** Reads a document. The error with the code {@code absent} means that there is none. */
    CompletableFuture<Optional<JsonObject>> read(String path, String absent) {
        return read(path).handle((document, error) -> {
            if (error != null && !WardlockException.from(error).is(absent)) {
                throw WardlockException.from(error);
            }
            return Optional.ofNullable(document);
        });
    }

    /** Reads a lock without the forecast of its release, which is costly. */
    CompletableFuture<Optional<JsonObject>> readLock(String name) {
        return read(HeldLock.path(name) + "?forecast=false", "lock-free");
    }

    private Session openSession(Duration ttl, boolean serial) {
        transport.dialer.checkCaller();
        var fields = Json.object("clientId", clientId, "serial", serial);
        var single = new Pool(loop, transport, timeout, stopTimeout, fields, checkTtl(ttl), true);
        var result = new CompletableFuture<Session>();
        loop.execute(() -> {
            if (closing != null) {
                result.completeExceptionally(WardlockException.closed());
                return;
            }
            pools.add(single);
            loop.whenDone(single.finished, (done, error) -> pools.remove(single));
            var session = single.open();
            loop.whenDone(session.opened, (opened, error) -> {
                if (error != null) {
                    result.completeExceptionally(single.isClosed() ? WardlockException.closed() : error);
                } else if (!result.complete(new Session(single, session.id()))) {
                    single.close(Thread.currentThread());
                }
            });
        });
        return Futures.await(result);
    }

    private CompletableFuture<Void> shutDown(Thread caller) {
        var ending = List.copyOf(pools);
        var stopped = Futures.all(ending.stream().map(each -> each.close(caller)));
        if (closing == null) {
            transport.failAll();
            // The cleanup of a call that was interrupted just now may still be queued.
            var cleaned = CompletableFuture.completedFuture(rawCalls).thenComposeAsync(RawCalls::close, loop);
            var disconnected = Futures.all(ending.stream().map(each -> each.finished))
                    .runAfterBothAsync(cleaned, transport::close, loop)
                    .thenRun(loop::close);
            closing = stopped.thenComposeAsync(
                    done -> ending.stream().anyMatch(Pool::hasSessions) ? cleaned : disconnected, loop);
        }
        boolean waitsForCaller = pools.stream().anyMatch(each -> each.waitsFor(caller));
        return waitsForCaller ? CompletableFuture.completedFuture(null) : closing;
    }

    private static Duration checkTimeout(Duration limit) {
        if (limit.isNegative() || limit.isZero()) {
            throw new IllegalArgumentException("the timeout must be positive, not " + limit);
        }
        return Moment.min(limit, Moment.FOREVER);
    }

    private static Duration checkTtl(Duration ttl) {
        if (ttl.compareTo(Duration.ofSeconds(1)) < 0 || ttl.compareTo(Duration.ofDays(1)) > 0) {
            throw new IllegalArgumentException("the TTL of a session must be between 1 s and 24 hours, not " + ttl);
        }
        return ttl;
    }

    /** The settings of a client. Each takes precedence over its environment variable. */
    public static final class Builder {
        private final Environment environment;
        private List<String> addresses = List.of();
        private Boolean inOrder;
        private Supplier<SSLContext> tls = () -> null;
        private Supplier<String> token = () -> null;
        private Consumer<ClientEvent> listener;
        private Supplier<UnaryOperator<Runnable>> contexts = UnaryOperator::identity;
        private String clientId;
        private Duration sessionTtl = Duration.ofSeconds(10);
        private Duration timeout;
        private Duration stopTimeout = Duration.ofSeconds(10);

        private Builder() {
            this(System.getenv());
        }

        Builder(Map<String, String> variables) {
            environment = new Environment(variables);
            environment.variable("WARDLOCK_CERTS").map(Path::of).ifPresent(this::certificates);
            environment.variable("WARDLOCK_TOKEN_FILE").map(Path::of).ifPresent(this::tokenFile);
        }

        /**
         * Sets the URLs of the gateways, of which the client uses one at a time. The default is the list in
         * {@code WARDLOCK_SERVER}, separated by commas, or else {@code http://127.0.0.1:7400}.
         */
        public Builder addresses(String... urls) {
            addresses = List.of(urls);
            return this;
        }

        /**
         * Sets whether each new connection tries the gateways in their listed order, so that you can put the nearest
         * one first. By default the order is random, which spreads a fleet over the gateways, unless
         * {@code WARDLOCK_SERVER_ORDER} is {@code listed}. In both cases a gateway that has just failed goes last.
         */
        public Builder inOrder(boolean listed) {
            inOrder = listed;
            return this;
        }

        /**
         * Sets the directory with {@code ca.pem} and, for a client certificate, {@code client.pem} and
         * {@code client.key}, as {@code wardlock certs} writes them. They are read for each new connection. The default
         * is {@code WARDLOCK_CERTS}, or else the JDK's default TLS context.
         */
        public Builder certificates(Path directory) {
            tls = new Certificates(Objects.requireNonNull(directory, "directory"));
            return this;
        }

        /** Sets the TLS context, in place of a directory of {@linkplain #certificates certificates}. */
        public Builder sslContext(SSLContext context) {
            Objects.requireNonNull(context, "context");
            tls = () -> context;
            return this;
        }

        /**
         * Sets a file with a bearer token or a JWT, which is read for each new connection. The default is
         * {@code WARDLOCK_TOKEN_FILE}.
         */
        public Builder tokenFile(Path file) {
            Objects.requireNonNull(file, "file");
            return token(() -> {
                try {
                    return Files.readString(file);
                } catch (IOException e) {
                    throw new UncheckedIOException("cannot read " + file + ": " + e, e);
                }
            });
        }

        /** Sets the source of a bearer token or a JWT. It is asked for each new connection, and may block briefly. */
        public Builder token(Supplier<String> source) {
            token = Objects.requireNonNull(source, "source");
            return this;
        }

        /** Sets the name that others see as the holder of a lock. The default is the host name and the process id. */
        public Builder clientId(String id) {
            clientId = Objects.requireNonNull(id, "id");
            return this;
        }

        /**
         * Sets the time after which the locks of a dead process are free, from 1 second to 24 hours. A shorter TTL
         * survives only shorter outages and pauses of the JVM. The default is 10 seconds.
         */
        public Builder sessionTtl(Duration ttl) {
            sessionTtl = checkTtl(ttl);
            return this;
        }

        /**
         * Sets the time that a call may take with all its retries. The default is 30 seconds, and 90 to read a
         * prefix of values. A call that has certainly changed nothing gives up after 5 seconds without service. For an
         * acquire, see {@link LockOptions}.
         */
        public Builder timeout(Duration limit) {
            timeout = checkTimeout(limit);
            return this;
        }

        /** Sets the time for which closing waits for work that has not ended. The default is 10 seconds. */
        public Builder stopTimeout(Duration limit) {
            stopTimeout = checkTimeout(limit);
            return this;
        }

        /**
         * Sets a listener for metrics and traces. It gets the events in order, on a thread of its own. If it falls
         * behind by thousands, further events are dropped, so use {@link Guard#lost()} to stop work.
         */
        public Builder onEvent(Consumer<ClientEvent> newListener) {
            listener = Objects.requireNonNull(newListener, "listener");
            return this;
        }

        /**
         * Lets the listener see the caller's context, such as its current span, for each event that has a name. With
         * OpenTelemetry, pass {@code () -> Context.current()::wrap}.
         *
         * @param capture runs on the caller's thread at each acquire, and returns what wraps the listener's calls
         */
        public Builder eventContext(Supplier<UnaryOperator<Runnable>> capture) {
            contexts = Objects.requireNonNull(capture, "capture");
            return this;
        }

        /**
         * Returns a client that connects at its first call, so a program can start while the cluster is down.
         *
         * @throws IllegalArgumentException if an address is not an HTTP or HTTPS URL, or a variable is invalid
         */
        public Wardlock build() {
            return new Wardlock(this);
        }

        /**
         * Returns a client that is connected.
         *
         * @throws IllegalArgumentException if an address is not an HTTP or HTTPS URL, or a variable is invalid
         * @throws WardlockException if no gateway accepts the connection
         */
        public Wardlock connect() {
            var client = build();
            try {
                Futures.await(client.read("/livez"));
                return client;
            } catch (WardlockException e) {
                client.close();
                throw e;
            }
        }

        List<URI> addresses() {
            var given = Addresses.parse(String.join(",", addresses));
            return given.isEmpty() ? environment.addresses() : given;
        }

        boolean isInOrder() {
            return inOrder != null ? inOrder : environment.inOrder();
        }
    }
}
