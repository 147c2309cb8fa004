package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.DataInputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;

/** The frames of the WebSocket. */
class FramesTest {
    @Test
    void theMaskContinuesAcrossPiecesAndChunks() throws IOException {
        var written = new ByteArrayOutputStream();
        var writer = new FrameWriter(written);
        for (int length : List.of(0, 1, 7, 8, 125, 126, 65_535, 65_536, 131_057, 131_058, 131_059, 400_003)) {
            var payload = new byte[length];
            new Random(length).nextBytes(payload);
            var pieces = List.of(Arrays.copyOf(payload, length / 3), Arrays.copyOfRange(payload, length / 3, length));
            written.reset();
            writer.write(new Frame(Frame.BINARY, pieces, length));

            var in = stream(written.toByteArray());
            assertEquals(0x82, in.read());
            assertArrayEquals(payload, ScriptedGateway.readPayload(in));
            assertEquals(0, in.available());
        }
    }

    @Test
    void aPingBetweenFragmentsIsNoPartOfTheMessage() throws IOException {
        var reader = new FrameReader(stream(new byte[] {2, 2, 'a', 'b', (byte) 0x89, 1, '?', (byte) 0x80, 1, 'c'}));
        assertEquals(new FrameReader.Received(Frame.PING, ByteBuffer.wrap(new byte[] {'?'})), reader.read());
        var message = ByteBuffer.wrap(new byte[] {'a', 'b', 'c'});
        assertEquals(new FrameReader.Received(Frame.BINARY, message), reader.read());
    }

    private static DataInputStream stream(byte[] bytes) {
        return new DataInputStream(new ByteArrayInputStream(bytes));
    }
}
