package io.wardlock;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Iterator;
import java.util.Map;

/** Writes documents. Unlike their {@code toString}, it restores stored values, and has no limit of depth. */
final class JsonText {
    private record Nested(char closing, Iterator<?> rest) {
    }

    private final StringBuilder text = new StringBuilder(256);
    private final Deque<Nested> open = new ArrayDeque<>(4);

    private JsonText() {
    }

    static String of(JsonElement document) {
        var writer = new JsonText();
        writer.write(document);
        return writer.text.toString();
    }

    /** Writes the object that {@link Json#object} would build from these names and values. */
    static String ofFields(Object... fields) {
        var writer = new JsonText();
        writer.text.append('{');
        for (int i = 0; i < fields.length; i += 2) {
            if (fields[i + 1] != null) {
                writer.separate();
                writer.quote((String) fields[i]).append(':');
                writer.write(Json.element(fields[i + 1]));
            }
        }
        return writer.text.append('}').toString();
    }

    private void write(JsonElement document) {
        begin(document);
        while (!open.isEmpty()) {
            var rest = open.peek().rest();
            if (!rest.hasNext()) {
                text.append(open.pop().closing());
                continue;
            }
            separate();
            var item = rest.next();
            if (item instanceof Map.Entry<?, ?> field) {
                quote((String) field.getKey()).append(':');
                item = field.getValue();
            }
            begin(item);
        }
    }

    private void begin(Object item) {
        if (item instanceof JsonPrimitive value && value.isString()) {
            quote(value.getAsString());
        } else if (item instanceof JsonPrimitive value) {
            text.append(value.getAsString());
        } else if (item instanceof JsonArray array) {
            text.append('[');
            open.push(new Nested(']', array.iterator()));
        } else if (item instanceof JsonObject object && object.size() == 1 && object.has(Json.UNPARSED)) {
            text.append(Json.string(object, Json.UNPARSED));
        } else if (item instanceof JsonObject object) {
            text.append('{');
            open.push(new Nested('}', object.entrySet().iterator()));
        } else {
            text.append("null");
        }
    }

    private void separate() {
        char last = text.charAt(text.length() - 1);
        if (last != '{' && last != '[') {
            text.append(',');
        }
    }

    /** Leaves to Gson the few strings that need an escape. */
    private StringBuilder quote(String string) {
        for (int i = 0; i < string.length(); i++) {
            char c = string.charAt(i);
            if (c < ' ' || c > '~' || c == '"' || c == '\\') {
                return text.append(new JsonPrimitive(string));
            }
        }
        return text.append('"').append(string).append('"');
    }
}
