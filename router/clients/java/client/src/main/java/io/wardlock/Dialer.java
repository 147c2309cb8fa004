package io.wardlock;

import com.google.gson.JsonObject;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpResponse;
import java.net.http.HttpTimeoutException;
import java.net.http.WebSocket;
import java.net.http.WebSocketHandshakeException;
import java.nio.channels.UnresolvedAddressException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLException;

/** Opens connections to one address after another, each with fresh credentials, and explains why that fails. */
final class Dialer {
    private final Loop loop;
    private final List<URI> addresses;
    private final Supplier<SSLContext> tls;
    private final Supplier<String> token;
    private int next;
    private boolean warm;
    private HttpClient http;

    /** Creates a dialer. A supplier returns null for the JDK's default context, or for no token. */
    Dialer(Loop loop, List<URI> addresses, Supplier<SSLContext> tls, Supplier<String> token) {
        this.loop = loop;
        this.addresses = addresses;
        this.tls = tls;
        this.token = token;
    }

    int size() {
        return addresses.size();
    }

    /** Connects to the next address. The time limit is short, and grows with each round of failures. */
    CompletableFuture<Connection> dial(Connection.Listener listener, int failures) {
        var address = addresses.get(next);
        next = (next + 1) % size();
        // The very first attempt also loads the JDK's network and TLS classes.
        var timeout = warm ? Duration.ofMillis(1500L << Math.min(failures / size(), 2)) : Call.GIVE_UP;
        warm = true;
        var connection = new Connection(address, loop, listener);
        // Reading files, the application's token source and the name lookup can all block.
        var opening = CompletableFuture.supplyAsync(() -> open(address, connection, timeout), loop.workers())
                .thenCompose(handshake -> handshake);
        return opening.thenApply(connection::attach)
                .orTimeout(timeout.plus(Call.GIVE_UP).toMillis(), TimeUnit.MILLISECONDS)
                .exceptionally(error -> {
                    opening.thenAccept(WebSocket::abort);
                    throw explain(address, WardlockException.unwrap(error));
                });
    }

    /** Lets go of the HTTP client. In Java 17 it cannot be closed, and its thread ends when it is collected. */
    void close() {
        loop.workers().execute(() -> {
            synchronized (this) {
                http = null;
            }
        });
    }

    private CompletableFuture<WebSocket> open(URI address, Connection connection, Duration timeout) {
        boolean secure = address.getScheme().equals("https");
        var builder = http(secure ? tls.get() : null).newWebSocketBuilder().connectTimeout(timeout);
        var bearer = readToken();
        if (bearer != null) {
            builder.header("Authorization", "Bearer " + bearer);
        }
        return builder.buildAsync(URI.create(address.toString().replaceFirst("http", "ws") + "/api/v1/socket"),
                connection);
    }

    /** Returns an HTTP client with this context. Each one has a thread, so it is kept while the context stays. */
    private synchronized HttpClient http(SSLContext context) {
        if (http == null || context != null && context != http.sslContext()) {
            var builder = HttpClient.newBuilder().executor(loop.workers());
            http = (context == null ? builder : builder.sslContext(context)).build();
        }
        return http;
    }

    private String readToken() {
        String bearer;
        try {
            bearer = token.get();
        } catch (RuntimeException e) {
            throw WardlockException.of("unauthenticated", "cannot get the token: " + e.getMessage(), e);
        }
        if (bearer == null) {
            return null;
        }
        bearer = bearer.replace("\uFEFF", "").strip();
        // The JDK's own error for an invalid header would put the token into the message.
        if (!bearer.matches("[!-~]+")) {
            throw WardlockException.of("unauthenticated", "the token must be one word of ASCII characters", null);
        }
        return bearer;
    }

    private static WardlockException explain(URI address, Throwable error) {
        if (error instanceof WardlockException known) {
            return known;
        }
        if (error instanceof WebSocketHandshakeException refusal) {
            return explain(address, refusal.getResponse());
        }
        String reason = error instanceof ConnectException ? "connection refused" : error.toString();
        for (var cause = error; cause != null; cause = cause.getCause()) {
            // A gateway that dies during the handshake has no problem with certificates.
            if (cause instanceof SSLException && !String.valueOf(cause.getMessage()).contains("terminated")) {
                return WardlockException.of("tls", "TLS with " + address + " failed, so check the certificates and"
                        + " that the gateway serves HTTPS: " + cause.getMessage(), error);
            } else if (cause instanceof UnresolvedAddressException) {
                reason = "unknown host";
            } else if (cause instanceof HttpTimeoutException || cause instanceof TimeoutException) {
                reason = "timed out";
            }
        }
        return WardlockException.of("unavailable", "cannot connect to " + address + ": " + reason, error);
    }

    private static WardlockException explain(URI address, HttpResponse<?> response) {
        int status = response.statusCode();
        if (status == 401 || status == 403) {
            try {
                if (Json.parse(String.valueOf(response.body())) instanceof JsonObject problem && problem.has("code")) {
                    return WardlockException.of(problem);
                }
            } catch (IllegalArgumentException e) {
                // The response is from a proxy, so there is only its status.
            }
            var code = status == 401 ? "unauthenticated" : "access-denied";
            return WardlockException.of(code, address + " refuses the connection with status " + status, null);
        }
        if (status == 429 || status >= 500) {
            return WardlockException.of("unavailable", address + " responds with status " + status, null);
        }
        return WardlockException.of("no-socket", address + " responds to a WebSocket upgrade with status " + status
                + ": the gateway is older than 0.2.0, or a proxy does not pass WebSockets", null);
    }
}
