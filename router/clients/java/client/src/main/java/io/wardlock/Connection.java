package io.wardlock;

import com.google.gson.JsonArray;
import java.net.URI;
import java.net.http.WebSocket;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.TimeUnit;

/** One WebSocket to a gateway. It parses messages on the JDK's thread, and hands them to the loop. */
final class Connection implements WebSocket.Listener {
    /** Receives the events of connections, on the loop. */
    interface Listener {
        void onMessage(Connection from, JsonArray responses);

        void onBroken(Connection broken, String reason);
    }

    private final URI address;
    private final Loop loop;
    private final Listener listener;
    private final CompletableFuture<String> broken = new CompletableFuture<>();
    private StringBuilder parts = new StringBuilder();
    private volatile WebSocket socket;

    Connection(URI address, Loop loop, Listener listener) {
        this.address = address;
        this.loop = loop;
        this.listener = listener;
    }

    Connection attach(WebSocket opened) {
        socket = opened;
        return this;
    }

    /** Starts the events. The listener gets none before, so it cannot miss an early end. */
    void start() {
        broken.thenAcceptAsync(reason -> listener.onBroken(this, reason), loop);
        socket.request(Long.MAX_VALUE);
    }

    /** Writes a message. The previous one must be complete. */
    CompletableFuture<WebSocket> write(String message) {
        return socket.sendText(message, true);
    }

    void close() {
        socket.sendClose(WebSocket.NORMAL_CLOSURE, "")
                .orTimeout(1, TimeUnit.SECONDS)
                .whenComplete((sent, error) -> abort());
    }

    void abort() {
        socket.abort();
    }

    @Override
    public void onOpen(WebSocket webSocket) {
        // The default requests a message, which is up to start().
    }

    @Override
    public CompletionStage<?> onText(WebSocket webSocket, CharSequence part, boolean last) {
        parts.append(part);
        if (last) {
            var responses = Json.parse(parts.toString()).getAsJsonArray();
            parts = new StringBuilder();
            loop.execute(() -> listener.onMessage(this, responses));
        }
        return null;
    }

    @Override
    public CompletionStage<?> onClose(WebSocket webSocket, int status, String reason) {
        broken.complete(("close code " + status + " " + reason).strip());
        return null;
    }

    @Override
    public void onError(WebSocket webSocket, Throwable error) {
        broken.complete(error.toString());
    }

    @Override
    public String toString() {
        return address.toString();
    }
}
