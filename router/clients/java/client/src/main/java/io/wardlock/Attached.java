package io.wardlock;

import com.google.gson.JsonArray;
import com.google.gson.JsonObject;
import java.util.ArrayList;
import java.util.List;

/** Collects the bytes of the values that a call sends behind its JSON. It is not thread-safe. */
final class Attached {
    private final List<byte[]> pieces = new ArrayList<>();
    private long length;

    /** Adds bytes that never change, and returns the fields that refer to them. */
    JsonObject add(byte[] bytes) {
        var place = new JsonArray(2);
        place.add(length);
        place.add(bytes.length);
        pieces.add(bytes);
        length += bytes.length;
        return Json.object("value", place, "encoding", "attached");
    }

    List<byte[]> pieces() {
        return List.copyOf(pieces);
    }
}
