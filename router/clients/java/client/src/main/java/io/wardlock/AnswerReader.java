package io.wardlock;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import com.google.gson.JsonPrimitive;
import com.google.gson.stream.JsonReader;
import com.google.gson.stream.JsonToken;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;

/** Reads the answers of one message. Only their bodies become trees, which cost most of the time. */
final class AnswerReader {
    private final ByteBuffer message;
    private final JsonReader json;
    /** The start of the attached bytes of the next answer. */
    private int offset;

    /** Takes a message. A binary one has a zero byte and the attached bytes behind its JSON. */
    AnswerReader(ByteBuffer message, boolean isBinary) {
        int end = isBinary ? firstZero(message) : message.limit();
        this.message = message;
        this.json = Json.reader(new String(message.array(), message.arrayOffset(), end, StandardCharsets.UTF_8));
        this.offset = isBinary ? end + 1 : end;
    }

    /** Returns all answers, or throws if the message is malformed. */
    List<Answer> readAll() throws IOException {
        var answers = new ArrayList<Answer>();
        json.beginArray();
        while (json.hasNext()) {
            if (json.peek() == JsonToken.BEGIN_OBJECT) {
                answers.add(read());
            } else {
                json.skipValue();
            }
        }
        json.endArray();
        return answers;
    }

    private Answer read() throws IOException {
        long id = 0;
        long status = 0;
        boolean hasMore = false;
        boolean asksToMove = false;
        long retryAfterMs = 0;
        int length = 0;
        var body = new JsonObject();
        json.beginObject();
        while (json.hasNext()) {
            var name = json.nextName();
            if (json.peek() == JsonToken.NULL) {
                json.nextNull();
                continue;
            }
            switch (name) {
                case "id" -> id = json.nextLong();
                case "status" -> status = json.nextLong();
                case "more" -> hasMore = json.nextBoolean();
                case "move" -> asksToMove = json.nextBoolean();
                case "retryAfterMs" -> retryAfterMs = json.nextLong();
                case "attached" -> length = json.nextInt();
                case "body" -> readBody(body);
                default -> json.skipValue();
            }
        }
        json.endObject();
        var attached = message.slice(offset, length);
        offset += length;
        return new Answer(id, status, hasMore, asksToMove, retryAfterMs, body, values(body, attached));
    }

    private void readBody(JsonObject body) throws IOException {
        if (json.peek() != JsonToken.BEGIN_OBJECT) {
            json.skipValue();
            return;
        }
        json.beginObject();
        while (json.hasNext()) {
            var name = json.nextName();
            body.add(name, json.peek() == JsonToken.BEGIN_ARRAY && name.equals("paths") ? readPaths() : readAny());
        }
        json.endObject();
    }

    /** A list can have many thousand paths, and Gson's own loop takes much longer for them. */
    private JsonArray readPaths() throws IOException {
        var paths = new JsonArray();
        json.beginArray();
        while (json.hasNext()) {
            paths.add(readAny());
        }
        json.endArray();
        return paths;
    }

    private JsonElement readAny() throws IOException {
        return json.peek() == JsonToken.STRING ? new JsonPrimitive(json.nextString()) : JsonParser.parseReader(json);
    }

    private static int firstZero(ByteBuffer message) {
        int at = 0;
        while (message.get(at) != 0) {
            at++;
        }
        return at;
    }

    private static List<Optional<Value>> values(JsonObject body, ByteBuffer attached) {
        if (body.get("events") instanceof JsonArray events) {
            return valuesOfItems(events, attached);
        } else if (body.get("results") instanceof JsonArray results) {
            return valuesOfItems(results, attached);
        } else if (body.get("sizes") instanceof JsonArray sizes) {
            return adjacentValues(sizes, body.getAsJsonArray("contentTypes"), attached);
        }
        return List.of(value(body, attached));
    }

    private static List<Optional<Value>> valuesOfItems(JsonArray items, ByteBuffer attached) {
        var values = new ArrayList<Optional<Value>>(items.size());
        for (var item : items) {
            values.add(item instanceof JsonObject document ? value(document, attached) : Optional.empty());
        }
        return values;
    }

    private static List<Optional<Value>> adjacentValues(JsonArray sizes, JsonArray contentTypes, ByteBuffer attached) {
        var values = new ArrayList<Optional<Value>>(sizes.size());
        int start = 0;
        for (int i = 0; i < sizes.size(); i++) {
            int size = sizes.get(i).getAsInt();
            values.add(Optional.of(Value.copyOf(contentTypes.get(i).getAsString(), attached, start, size)));
            start += size;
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
