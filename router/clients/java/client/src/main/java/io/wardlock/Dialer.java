package io.wardlock;

import java.io.IOException;
import java.net.ConnectException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.net.URL;
import java.net.UnknownHostException;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLException;

/** Opens connections to one address after another, each with fresh credentials, and explains why that fails. */
final class Dialer {
    /** The head start that each IP address of a host has over the next one. */
    private static final Duration ROUTE_DELAY = Duration.ofMillis(200);
    /** The very first attempt also loads the JDK's network and TLS classes, which takes long on a busy machine. */
    private static final Duration FIRST_DIAL_TIMEOUT = Duration.ofSeconds(15);

    private final Loop loop;
    private final List<URI> addresses;
    private final Proxies proxies;
    private final Supplier<SSLContext> tls;
    private final Supplier<String> token;
    private final Set<Thread> readingToken = ConcurrentHashMap.newKeySet();
    private final Spread<URI> gateways;
    private final Spread<InetSocketAddress> routes = new Spread<>(false);
    private boolean hasDialed;

    /** Creates a dialer. A supplier returns null for the JDK's default context, or for no token. */
    Dialer(Loop loop, List<URI> addresses, boolean inOrder, Proxies proxies, Supplier<SSLContext> tls,
            Supplier<String> token) {
        this.loop = loop;
        this.addresses = addresses;
        this.proxies = proxies;
        this.gateways = new Spread<>(inOrder);
        this.tls = tls;
        this.token = token;
    }

    int size() {
        return addresses.size();
    }

    /** Throws if the current thread is in the token source, where a call would wait for itself. */
    void checkCaller() {
        if (isReadingToken()) {
            throw new IllegalStateException("the token source of a client cannot use that client");
        }
    }

    boolean isReadingToken() {
        return !readingToken.isEmpty() && readingToken.contains(Thread.currentThread());
    }

    URI nextAddress() {
        return gateways.order(addresses).getFirst();
    }

    /** Connects until the result is completed. The time limit is short, and grows with each round of failures. */
    CompletableFuture<Connection> dial(URI address, int failures) {
        var dial = new Dial(address, Duration.ofMillis(1500L << Math.min(failures / size(), 2)));
        var limit = hasDialed ? dial.timeout.plus(Call.GIVE_UP) : FIRST_DIAL_TIMEOUT;
        hasDialed = true;
        loop.unlessDone(dial.result, Moment.in(limit),
                () -> dial.result.completeExceptionally(explain(dial.address, new SocketTimeoutException())));
        // Reading files, the application's token source and the name lookup can all block.
        loop.workers().execute(dial::run);
        return dial.result;
    }

    /** Puts a gateway behind the others. */
    void onFailure(URI address) {
        gateways.onFailure(address);
    }

    /** Puts the gateway and the IP address of a connection behind the others. */
    void onFailure(Connection connection) {
        gateways.onFailure(connection.address);
        routes.onFailure(connection.target);
    }

    /** Forgets the failures, because a call was served. */
    void onServed() {
        gateways.onServed();
        routes.onServed();
    }

    /** A race of the routes to one address. Its result completes on the loop. */
    private final class Dial {
        final CompletableFuture<Connection> result = new CompletableFuture<>();
        final URI address;
        final Duration timeout;
        private SSLContext context;
        private String bearer;
        private Proxies.Choice proxy;
        private List<InetSocketAddress> targets = new ArrayList<>();
        private int failed;
        private Handshake winner;
        private WardlockException error;

        Dial(URI address, Duration timeout) {
            this.address = address;
            this.timeout = timeout;
        }

        void run() {
            try {
                if (address.getScheme().equals("https")) {
                    context = tls.get();
                    context = context == null ? SSLContext.getDefault() : context;
                }
                bearer = readToken();
                findRoutes(address.toURL());
                loop.executeFirst(() -> {
                    targets = routes.order(targets);
                    attempt(0);
                });
            } catch (IOException | GeneralSecurityException | RuntimeException | Error e) {
                loop.executeFirst(() -> result.completeExceptionally(explain(address, e)));
            }
        }

        private void findRoutes(URL url) throws UnknownHostException {
            int port = Proxies.port(url);
            proxy = proxies.choose(address);
            if (!proxy.isDirect()) {
                targets.add(InetSocketAddress.createUnresolved(url.getHost(), port));
                return;
            }
            for (var ip : InetAddress.getAllByName(url.getHost())) {
                targets.add(new InetSocketAddress(ip, port));
            }
        }

        private void attempt(int index) {
            if (result.isDone() || index == targets.size()) {
                return;
            }
            var handshake = new Handshake(address, proxy, targets.get(index));
            var headStart = new CompletableFuture<Void>();
            loop.unlessDone(headStart, Moment.in(ROUTE_DELAY), () -> headStart.complete(null));
            loop.whenDone(headStart, (over, _) -> attempt(index + 1));
            loop.whenDone(result, (connection, _) -> {
                if (winner != handshake) {
                    handshake.abort();
                }
            });
            loop.workers().execute(() -> {
                try {
                    var connection = handshake.run(context, bearer, timeout);
                    loop.executeFirst(() -> {
                        if (!result.isDone()) {
                            winner = handshake;
                            result.complete(connection);
                        }
                    });
                } catch (IOException | GeneralSecurityException | RuntimeException | Error e) {
                    loop.executeFirst(() -> {
                        onFailed(explain(address, e));
                        headStart.complete(null);
                    });
                }
            });
        }

        private void onFailed(WardlockException failure) {
            if (error == null || error instanceof UnavailableException) {
                error = failure;
            }
            if (++failed == targets.size()) {
                result.completeExceptionally(error);
            }
        }
    }

    private String readToken() {
        String bearer;
        try {
            readingToken.add(Thread.currentThread());
            bearer = token.get();
        } catch (RuntimeException e) {
            throw WardlockException.of("unauthenticated", "cannot get the token: " + e.getMessage(), e);
        } finally {
            readingToken.remove(Thread.currentThread());
        }
        if (bearer == null) {
            return null;
        }
        bearer = bearer.replace("\uFEFF", "").strip();
        // A line break would end the header.
        if (!bearer.matches("[!-~]+")) {
            throw WardlockException.of("unauthenticated", "the token must be one word of ASCII characters", null);
        }
        return bearer;
    }

    private static WardlockException explain(URI address, Throwable error) {
        if (error instanceof WardlockException known) {
            return known;
        }
        String reason = error instanceof ConnectException ? "connection refused" : error.toString();
        for (var cause = error; cause != null; cause = cause.getCause()) {
            // A gateway that dies during the handshake has no problem with certificates.
            if (cause instanceof SSLException && !String.valueOf(cause.getMessage()).contains("terminated")
                    && !(cause.getCause() instanceof IOException)) {
                return WardlockException.of("tls", "TLS with " + address + " failed, so check the certificates and"
                        + " that the gateway serves HTTPS: " + cause.getMessage(), error);
            } else if (cause instanceof UnknownHostException) {
                reason = "unknown host";
            } else if (cause instanceof SocketTimeoutException) {
                reason = "timed out";
            }
        }
        return WardlockException.of("unavailable", "cannot connect to " + address + ": " + reason, error);
    }
}
