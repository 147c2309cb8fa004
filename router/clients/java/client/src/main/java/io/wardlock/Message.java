package io.wardlock;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;

/** Collects the items of one message to the gateway. It copies no attached bytes. */
final class Message {
    private static final int MAX_ITEMS = 1000;
    /** A message of this length takes no further item. */
    private static final int FULL_BYTES = 64 << 10;
    /** The gateway would close the connection for a message above 5 MiB, at every retry. */
    private static final int MAX_ITEM_BYTES = (5 << 20) - 4 * FULL_BYTES;
    private static final byte[] OPENING = {'['};
    private static final byte[] COMMA = {','};
    private static final byte[] CLOSING = {']'};
    private static final byte[] CLOSING_AND_ZERO = {']', 0};

    private final List<byte[]> json = new ArrayList<>();
    private final List<byte[]> attached = new ArrayList<>();
    private int items;
    private int length;

    /** Returns a message with one item, which has these names and values. */
    static Frame frameOf(Object... fields) {
        var message = new Message();
        message.addNotice(fields);
        return message.toFrame();
    }

    boolean isEmpty() {
        return items == 0;
    }

    boolean isFull() {
        return items == MAX_ITEMS || length >= FULL_BYTES;
    }

    /** Adds an item with its attached bytes, unless it is too large for any message. */
    boolean add(String item, List<byte[]> pieces) {
        // Encoding also replaces an unpaired surrogate, for which the gateway would refuse the whole message.
        var encoded = item.getBytes(StandardCharsets.UTF_8);
        long itemLength = encoded.length + lengthOf(pieces);
        if (itemLength > MAX_ITEM_BYTES) {
            return false;
        }
        json.add(items++ == 0 ? OPENING : COMMA);
        json.add(encoded);
        attached.addAll(pieces);
        length += 1 + (int) itemLength;
        return true;
    }

    /** Adds a small item, which has these names and values. */
    void addNotice(Object... fields) {
        add(JsonText.ofFields(fields), List.of());
    }

    Frame toFrame() {
        boolean isBinary = lengthOf(attached) > 0;
        var closing = isBinary ? CLOSING_AND_ZERO : CLOSING;
        var pieces = new ArrayList<>(json);
        pieces.add(closing);
        pieces.addAll(attached);
        return new Frame(isBinary ? Frame.BINARY : Frame.TEXT, pieces, length + closing.length);
    }

    static long lengthOf(List<byte[]> pieces) {
        long length = 0;
        for (var piece : pieces) {
            length += piece.length;
        }
        return length;
    }
}
