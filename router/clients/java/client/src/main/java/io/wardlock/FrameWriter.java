package io.wardlock;

import java.io.IOException;
import java.io.OutputStream;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;

/** Masks and writes frames through one buffer. A long frame goes out in chunks, so the gateway can begin to read. */
final class FrameWriter {
    private static final int CHUNK_BYTES = 128 << 10;

    private final OutputStream out;
    private final ByteBuffer buffer = ByteBuffer.allocate(CHUNK_BYTES);
    /** The same bytes, in the order in which the CPU needs no swaps. */
    private final ByteBuffer words = buffer.duplicate().order(ByteOrder.LITTLE_ENDIAN);
    /** The masks of the next frames, because each request for random bytes is costly. */
    private final ByteBuffer masks = ByteBuffer.allocate(256).position(256);

    FrameWriter(OutputStream out) {
        this.out = out;
    }

    void write(Frame frame) throws IOException {
        int mask = nextMask();
        putHead(frame, mask);
        int start = buffer.position();
        for (var piece : frame.pieces()) {
            int offset = 0;
            while (piece.length - offset > buffer.remaining()) {
                int count = buffer.remaining();
                buffer.put(piece, offset, count);
                offset += count;
                mask = flush(start, mask);
                start = 0;
            }
            buffer.put(piece, offset, piece.length - offset);
        }
        flush(start, mask);
    }

    private int nextMask() {
        if (!masks.hasRemaining()) {
            Connection.RANDOM.nextBytes(masks.clear().array());
        }
        return masks.getInt();
    }

    private void putHead(Frame frame, int mask) {
        buffer.clear().put((byte) (Frame.FINAL | frame.opcode()));
        if (frame.length() < Frame.LENGTH_IN_SHORT) {
            buffer.put((byte) (Frame.MASKED | frame.length()));
        } else if (frame.length() <= 0xffff) {
            buffer.put((byte) (Frame.MASKED | Frame.LENGTH_IN_SHORT)).putShort((short) frame.length());
        } else {
            buffer.put((byte) (Frame.MASKED | Frame.LENGTH_IN_LONG)).putLong(frame.length());
        }
        buffer.putInt(Integer.reverseBytes(mask));
    }

    /** Masks the buffer from {@code start} on, and writes it. The lowest byte of a mask is for the next byte. */
    private int flush(int start, int mask) throws IOException {
        int end = buffer.position();
        long wide = Integer.toUnsignedLong(mask) << Integer.SIZE | Integer.toUnsignedLong(mask);
        int at = start;
        for (; at <= end - Long.BYTES; at += Long.BYTES) {
            words.putLong(at, words.getLong(at) ^ wide);
        }
        int next = mask;
        for (; at < end; at++) {
            words.put(at, (byte) (words.get(at) ^ next));
            next = Integer.rotateRight(next, Byte.SIZE);
        }
        out.write(buffer.clear().array(), 0, end);
        return next;
    }
}
