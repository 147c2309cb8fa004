package io.wardlock;

import com.google.gson.JsonArray;
import com.google.gson.JsonObject;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;

/**
 * An answer of the gateway. Its values have bytes of their own, so none keeps the message in memory.
 *
 * @param hasMore whether its call gets further answers
 * @param values one item for each of the body's {@code paths}, {@code events} or {@code results}, or else for the body
 */
record Answer(long id, long status, boolean hasMore, long retryAfterMs, JsonObject body, List<Optional<Value>> values) {
    /** Reads a message, or throws if it is malformed. A binary one has a zero byte and attached bytes at its end. */
    static List<Answer> readAll(ByteBuffer message, boolean isBinary) {
        int end = isBinary ? firstZero(message) : message.limit();
        var text = new String(message.array(), message.arrayOffset(), end, StandardCharsets.UTF_8);
        int offset = isBinary ? end + 1 : end;
        var answers = new ArrayList<Answer>();
        for (var item : Json.parse(text).getAsJsonArray()) {
            if (item instanceof JsonObject fields) {
                int length = Math.toIntExact(Json.number(fields, "attached"));
                answers.add(read(fields, message.slice(offset, length)));
                offset += length;
            }
        }
        return answers;
    }

    /** Estimates the bytes of memory that it takes. */
    long weight() {
        long weight = Json.weight(body);
        for (var value : values) {
            weight += value.isPresent() ? value.get().size() : 0;
        }
        return weight;
    }

    private static int firstZero(ByteBuffer message) {
        int at = 0;
        while (message.get(at) != 0) {
            at++;
        }
        return at;
    }

    private static Answer read(JsonObject fields, ByteBuffer attached) {
        var body = fields.get("body") instanceof JsonObject object ? object : new JsonObject();
        return new Answer(Json.number(fields, "id"), Json.number(fields, "status"), Json.flag(fields, "more"),
                Json.number(fields, "retryAfterMs"), body, values(body, attached));
    }

    private static List<Optional<Value>> values(JsonObject body, ByteBuffer attached) {
        if (body.get("sizes") instanceof JsonArray sizes) {
            return adjacentValues(sizes, body.getAsJsonArray("contentTypes"), attached);
        }
        if (!(body.get(body.has("events") ? "events" : "results") instanceof JsonArray items)) {
            return List.of(value(body, attached));
        }
        var values = new ArrayList<Optional<Value>>(items.size());
        for (var item : items) {
            values.add(item instanceof JsonObject document ? value(document, attached) : Optional.empty());
        }
        return values;
    }

    private static List<Optional<Value>> adjacentValues(JsonArray sizes, JsonArray contentTypes, ByteBuffer attached) {
        var values = new ArrayList<Optional<Value>>(sizes.size());
        int offset = 0;
        for (int i = 0; i < sizes.size(); i++) {
            int size = sizes.get(i).getAsInt();
            values.add(Optional.of(Value.copyOf(contentTypes.get(i).getAsString(), attached, offset, size)));
            offset += size;
        }
        return values;
    }

    private static Optional<Value> value(JsonObject document, ByteBuffer attached) {
        boolean isAttached = "attached".equals(Json.string(document, "encoding"));
        if (!(isAttached && document.get("value") instanceof JsonArray place)) {
            return Optional.empty();
        }
        var contentType = Objects.requireNonNullElse(Json.string(document, "contentType"), "");
        return Optional.of(Value.copyOf(contentType, attached, place.get(0).getAsInt(), place.get(1).getAsInt()));
    }
}
