package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;

import com.google.gson.JsonObject;
import java.io.DataInputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;

/** A gateway on loopback whose answers a test writes by hand. */
final class ScriptedGateway implements AutoCloseable {
    private static final int TEXT_FRAME = 0x81;
    private static final int BINARY_FRAME = 0x82;

    private final BlockingQueue<JsonObject> calls = new LinkedBlockingQueue<>();
    private final Map<JsonObject, Socket> sockets = Collections.synchronizedMap(new IdentityHashMap<>());
    final Server server;

    ScriptedGateway() {
        server = new Server(assertDoesNotThrow(Server::plain), (self, socket) -> serve(socket));
    }

    /** Waits for the next item that the client sends. */
    JsonObject take() {
        return assertDoesNotThrow(calls::take);
    }

    /** Sends an answer after which the call stays open. */
    void more(JsonObject call, Object... fields) throws IOException {
        answer(call, 200, true, Json.object(fields), "");
    }

    /** Sends the last answer of a call. */
    void end(JsonObject call, int status, Object... fields) throws IOException {
        answer(call, status, false, Json.object(fields), "");
    }

    /** Sends an answer with attached ASCII text. */
    void answer(JsonObject call, int status, boolean more, JsonObject body, String attached) throws IOException {
        var answer = Json.object("id", call.get("id"), "status", status, "more", more ? true : null, "body", body,
                "attached", attached.isEmpty() ? null : attached.length());
        send(call, answer, attached);
    }

    /** Asks the client to leave the socket of this call. */
    void askToMove(JsonObject call) throws IOException {
        send(call, Json.object("move", true), "");
    }

    /** Closes the socket of this call with the code 1001. */
    void goAway(JsonObject call) throws IOException {
        sockets.get(call).getOutputStream().write(new byte[] {(byte) 0x88, 2, 0x03, (byte) 0xe9});
    }

    boolean isSameSocket(JsonObject call, JsonObject other) {
        return sockets.get(call) == sockets.get(other);
    }

    private void send(JsonObject call, JsonObject answer, String attached) throws IOException {
        var message = JsonText.of(Json.element(List.of(answer))) + (attached.isEmpty() ? "" : "\0" + attached);
        var payload = message.getBytes(StandardCharsets.UTF_8);
        var frame = ByteBuffer.allocate(10 + payload.length)
                .put((byte) (attached.isEmpty() ? TEXT_FRAME : BINARY_FRAME)).put((byte) 127);
        sockets.get(call).getOutputStream().write(frame.putLong(payload.length).put(payload).array());
    }

    /** Reads a frame of the client from its second byte on. */
    static byte[] readPayload(DataInputStream in) throws IOException {
        int code = in.readUnsignedByte() & 0x7f;
        int length = code == 127 ? (int) in.readLong() : code == 126 ? in.readUnsignedShort() : code;
        var mask = in.readNBytes(4);
        var payload = in.readNBytes(length);
        for (int i = 0; i < payload.length; i++) {
            payload[i] ^= mask[i & 3];
        }
        return payload;
    }

    @Override
    public void close() throws IOException {
        server.close();
    }

    private void serve(Socket socket) throws IOException {
        Server.upgrade(socket);
        var in = new DataInputStream(socket.getInputStream());
        while (in.readUnsignedByte() == TEXT_FRAME) {
            for (var call : Json.parseStrictly(new String(readPayload(in), StandardCharsets.UTF_8)).getAsJsonArray()) {
                sockets.put(call.getAsJsonObject(), socket);
                calls.add(call.getAsJsonObject());
            }
        }
    }
}
