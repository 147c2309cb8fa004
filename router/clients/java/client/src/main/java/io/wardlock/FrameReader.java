package io.wardlock;

import java.io.DataInputStream;
import java.io.IOException;
import java.net.ProtocolException;
import java.nio.ByteBuffer;
import java.util.Arrays;

/** Reads frames into one buffer, and joins the fragments of a message there. */
final class FrameReader {
    /**
     * A whole message, or a control frame.
     *
     * @param payload a view of the buffer, which the next read overwrites
     */
    record Received(int opcode, ByteBuffer payload) {
    }

    private static final int MAX_MESSAGE_BYTES = 64 << 20;
    /** A buffer of this size holds the largest value. One that has grown further is not kept. */
    private static final int MAX_KEPT_BYTES = 2 << 20;

    private final DataInputStream in;
    private byte[] buffer = new byte[0];
    /** The type and the bytes of the message that is not complete yet. */
    private int messageOpcode = Frame.TEXT;
    private int filled;

    FrameReader(DataInputStream in) {
        this.in = in;
    }

    Received read() throws IOException {
        if (filled == 0 && buffer.length > MAX_KEPT_BYTES) {
            buffer = new byte[0];
        }
        while (true) {
            int head = in.readUnsignedByte();
            int opcode = head & ~Frame.FINAL;
            int length = readPayload();
            if (opcode > Frame.BINARY) {
                return new Received(opcode, ByteBuffer.wrap(buffer, filled, length).slice());
            } else if (opcode != Frame.CONTINUATION) {
                messageOpcode = opcode;
            }
            filled += length;
            if ((head & Frame.FINAL) != 0) {
                var message = new Received(messageOpcode, ByteBuffer.wrap(buffer, 0, filled));
                filled = 0;
                return message;
            }
        }
    }

    /** Reads a payload behind the fragments so far, and returns its length. */
    private int readPayload() throws IOException {
        int code = in.readUnsignedByte();
        long length = switch (code) {
            case Frame.LENGTH_IN_LONG -> in.readLong();
            case Frame.LENGTH_IN_SHORT -> in.readUnsignedShort();
            default -> code;
        };
        if ((code & Frame.MASKED) != 0 || length < 0 || length > MAX_MESSAGE_BYTES - filled) {
            throw new ProtocolException("a frame is masked or too long");
        }
        int needed = filled + (int) length;
        if (needed > buffer.length) {
            buffer = Arrays.copyOf(buffer, needed + needed / 4);
        }
        in.readFully(buffer, filled, (int) length);
        return (int) length;
    }
}
