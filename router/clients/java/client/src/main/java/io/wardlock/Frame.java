package io.wardlock;

import java.util.List;

/**
 * A WebSocket frame to send (RFC 6455, section 5.2).
 *
 * @param pieces the payload, in pieces that stay where they are until the {@link FrameWriter} masks them
 * @param length the bytes of all pieces
 */
record Frame(int opcode, List<byte[]> pieces, int length) {
    static final int CONTINUATION = 0;
    static final int TEXT = 1;
    static final int BINARY = 2;
    static final int CLOSE = 8;
    static final int PING = 9;
    static final int PONG = 10;

    static final int FINAL = 0x80;
    static final int MASKED = 0x80;
    static final int LENGTH_IN_SHORT = 126;
    static final int LENGTH_IN_LONG = 127;

    Frame(int opcode, byte[] payload) {
        this(opcode, List.of(payload), payload.length);
    }
}
