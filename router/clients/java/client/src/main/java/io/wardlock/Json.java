package io.wardlock;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParseException;
import com.google.gson.JsonParser;
import com.google.gson.JsonPrimitive;
import com.google.gson.Strictness;
import com.google.gson.stream.JsonReader;
import java.io.IOException;
import java.io.StringReader;
import java.math.BigDecimal;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;
import java.util.stream.Collectors;

/** Writes and reads the documents of the API. No Gson type is public, and nothing uses reflection. */
final class Json {
    private Json() {
    }

    /** Builds an object from alternating names and values. Null values are left out. */
    static JsonObject object(Object... fields) {
        return with(new JsonObject(), fields);
    }

    /** Returns a copy of an object with further fields. */
    static JsonObject with(JsonObject base, Object... fields) {
        var object = new JsonObject();
        object.asMap().putAll(base.asMap());
        for (int i = 0; i < fields.length; i += 2) {
            if (fields[i + 1] != null) {
                object.add((String) fields[i], element(fields[i + 1]));
            }
        }
        return object;
    }

    private static JsonElement element(Object value) {
        if (value instanceof String text) {
            return new JsonPrimitive(text);
        } else if (value instanceof Number number) {
            return new JsonPrimitive(number);
        } else if (value instanceof Boolean flag) {
            return new JsonPrimitive(flag);
        } else if (value instanceof Duration duration) {
            return new JsonPrimitive(BigDecimal.valueOf(Moment.min(duration, Moment.FOREVER).toMillis(), 3));
        } else if (value instanceof Collection<?> items) {
            var array = new JsonArray();
            items.forEach(item -> array.add(element(item)));
            return array;
        } else if (value instanceof Map<?, ?> map) {
            var object = new JsonObject();
            map.forEach((name, item) -> object.add((String) name, element(item)));
            return object;
        }
        return (JsonElement) value;
    }

    /** Parses a document, or throws an {@link IllegalArgumentException}. */
    static JsonElement parse(String text) {
        var reader = new JsonReader(new StringReader(text));
        reader.setStrictness(Strictness.STRICT);
        // A deeply nested configuration value must not make a whole message unreadable.
        reader.setNestingLimit(Integer.MAX_VALUE);
        try {
            var document = JsonParser.parseReader(reader);
            // In strict mode this fails if more text follows.
            reader.peek();
            return document;
        } catch (JsonParseException | IOException e) {
            throw new IllegalArgumentException("invalid JSON at " + reader.getPath(), e);
        }
    }

    /** Returns a field, or null if it is absent or null. */
    static String string(JsonObject object, String name) {
        return object.get(name) instanceof JsonPrimitive value ? value.getAsString() : null;
    }

    /** Returns a field, or 0 if it is absent or null. */
    static long number(JsonObject object, String name) {
        return object.get(name) instanceof JsonPrimitive value ? value.getAsLong() : 0;
    }

    /** Returns a field of any type as text. */
    static Optional<String> field(JsonObject object, String name) {
        return Optional.ofNullable(object.get(name))
                .filter(value -> !value.isJsonNull())
                .map(value -> value.isJsonPrimitive() ? value.getAsString() : value.toString());
    }

    static <E extends Enum<E>> E constant(JsonObject object, String name, Class<E> type) {
        return Enum.valueOf(type, string(object, name).toUpperCase(Locale.ROOT));
    }

    static String name(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT);
    }

    static <T> List<T> list(JsonObject object, String name, Function<JsonObject, T> reader) {
        return object.get(name) instanceof JsonArray array
                ? array.asList().stream().map(item -> reader.apply(item.getAsJsonObject())).toList()
                : List.of();
    }

    static Map<String, String> metadata(JsonObject object) {
        return object.getAsJsonObject("metadata").entrySet().stream()
                .collect(Collectors.toUnmodifiableMap(Map.Entry::getKey, entry -> entry.getValue().getAsString()));
    }

    /** Escapes a name for a path or a query. */
    static String escape(String name) {
        // Unescaped, /leader/election/resign would be a campaign in the election "resign".
        return name.equals("election")
                ? "%65lection"
                : URLEncoder.encode(name, StandardCharsets.UTF_8).replace("+", "%20");
    }
}
