package io.wardlock;

import com.google.gson.Gson;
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
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.function.Function;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/**
 * Writes and reads the documents of the API. No Gson type is public, and nothing uses reflection. A framework may
 * choose the version of Gson, so this needs only what 2.8.9 has.
 */
final class Json {
    /** The only field of an object that stands for a value that is not parsed. No other document has this name. */
    static final String UNPARSED = UUID.randomUUID().toString();
    private static final String VALUE_FIELD = "\"value\":";
    /** The offset and the length of an attached value. */
    private static final Pattern PLACE = Pattern.compile("\\[\\d{1,9},\\d{1,9}]");
    private static final int NODE_BYTES = 64;

    private Json() {
    }

    /** Builds an object from alternating names and values. Null values are left out. */
    static JsonObject object(Object... fields) {
        return add(new JsonObject(), fields);
    }

    /** Returns a copy of an object with further fields. */
    static JsonObject with(JsonObject base, Object... fields) {
        var object = new JsonObject();
        base.entrySet().forEach(field -> object.add(field.getKey(), field.getValue()));
        return add(object, fields);
    }

    /** Like {@link #with}, but changes the object itself. */
    static JsonObject add(JsonObject object, Object... fields) {
        for (int i = 0; i < fields.length; i += 2) {
            if (fields[i + 1] != null) {
                object.add((String) fields[i], element(fields[i + 1]));
            }
        }
        return object;
    }

    static JsonElement element(Object value) {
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

    /** Parses a document of the gateway, or throws an {@link IllegalArgumentException}. */
    static JsonElement parse(String text) {
        try {
            return JsonParser.parseString(quoteValues(text));
        } catch (JsonParseException | IndexOutOfBoundsException e) {
            throw new IllegalArgumentException("invalid JSON", e);
        }
    }

    /** Begins to read a message of the gateway piece by piece. */
    static JsonReader reader(String text) {
        return new JsonReader(new StringReader(quoteValues(text)));
    }

    /**
     * Hides stored JSON values from the parser; {@link JsonText} restores them. Only {@link Wardlock#call} reads them
     * in that form. Gson fails on deep nesting and on some long numbers, which would make a whole message unreadable.
     */
    private static String quoteValues(String text) {
        int at = text.indexOf(VALUE_FIELD);
        if (at < 0) {
            return text;
        }
        var out = new StringBuilder();
        var place = PLACE.matcher(text);
        int copied = 0;
        int end = 0;
        for (; at >= 0; at = text.indexOf(VALUE_FIELD, end)) {
            end = at + VALUE_FIELD.length();
            while (text.charAt(end) <= ' ') {
                end++;
            }
            if ("\"tfn".indexOf(text.charAt(end)) < 0 && !place.region(end, text.length()).lookingAt()) {
                end = quoteValue(text, end, out.append(text, copied, end));
                copied = end;
            }
        }
        return copied == 0 ? text : out.append(text, copied, text.length()).toString();
    }

    /** Appends the stand-in for the value at {@code start}, without its white space, and returns the value's end. */
    private static int quoteValue(String text, int start, StringBuilder out) {
        out.append("{\"").append(UNPARSED).append("\":\"");
        boolean inString = false;
        boolean escaped = false;
        int end = start;
        for (int depth = 0; depth > 0 || ",}".indexOf(text.charAt(end)) < 0; end++) {
            char c = text.charAt(end);
            inString ^= c == '"' && !escaped;
            escaped = c == '\\' && !escaped;
            if (!inString) {
                depth += c == '[' || c == '{' ? 1 : c == ']' || c == '}' ? -1 : 0;
            }
            if (c == '"' || c == '\\') {
                out.append('\\');
            }
            if (inString || c > ' ') {
                out.append(c);
            }
        }
        out.append("\"}");
        return end;
    }

    /** Parses a document of the application, or throws an {@link IllegalArgumentException}. */
    static JsonElement parseStrictly(String text) {
        var reader = new JsonReader(new StringReader(text));
        try {
            reader.setStrictness(Strictness.STRICT);
            reader.setNestingLimit(Integer.MAX_VALUE);
        } catch (LinkageError e) {
            // An older Gson is almost as strict by default, and has no limit.
        }
        try {
            var document = new Gson().getAdapter(JsonElement.class).read(reader);
            // This fails if more text follows.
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

    /** Returns whether a field is true. */
    static boolean flag(JsonObject object, String name) {
        return "true".equals(string(object, name));
    }

    /** Estimates the bytes of memory that a document of the gateway takes. */
    static long weight(JsonElement document) {
        long weight = NODE_BYTES;
        if (document instanceof JsonObject object) {
            for (var field : object.entrySet()) {
                weight += weight(field.getValue());
            }
        } else if (document instanceof JsonArray array) {
            for (var item : array) {
                weight += weight(item);
            }
        } else if (document instanceof JsonPrimitive value) {
            weight += value.getAsString().length();
        }
        return weight;
    }

    /** Returns a field of any type as text. */
    static Optional<String> field(JsonObject object, String name) {
        return Optional.ofNullable(object.get(name))
                .filter(value -> !value.isJsonNull())
                .map(value -> value.isJsonPrimitive() ? value.getAsString() : JsonText.of(value));
    }

    static <E extends Enum<E>> E constant(JsonObject object, String name, Class<E> type) {
        return Enum.valueOf(type, string(object, name).toUpperCase(Locale.ROOT));
    }

    static String name(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT);
    }

    static <T> List<T> list(JsonObject object, String name, Function<JsonObject, T> reader) {
        return items(object, name, item -> reader.apply(item.getAsJsonObject()));
    }

    static List<String> strings(JsonObject object, String name) {
        return items(object, name, JsonElement::getAsString);
    }

    private static <T> List<T> items(JsonObject object, String name, Function<JsonElement, T> reader) {
        if (!(object.get(name) instanceof JsonArray array)) {
            return List.of();
        }
        var items = new ArrayList<T>(array.size());
        array.forEach(item -> items.add(reader.apply(item)));
        return Collections.unmodifiableList(items);
    }

    static Map<String, String> metadata(JsonObject object) {
        if (!(object.get("metadata") instanceof JsonObject metadata)) {
            return Map.of();
        }
        return metadata.entrySet().stream()
                .collect(Collectors.toUnmodifiableMap(Map.Entry::getKey, entry -> entry.getValue().getAsString()));
    }

    /** Escapes a name for a path or a query. */
    static String escape(String name) {
        // Unescaped, /leader/election/resign would be a campaign in the election "resign".
        if (name.equals("election")) {
            return "%65lection";
        }
        return isPlain(name) ? name.replace("/", "%2F")
                : URLEncoder.encode(name, StandardCharsets.UTF_8).replace("+", "%20");
    }

    /** Returns whether only the slashes of a name need an escape. The JDK's encoder takes many times as long. */
    private static boolean isPlain(String name) {
        for (int i = 0; i < name.length(); i++) {
            char c = name.charAt(i);
            if (!(c >= 'a' && c <= 'z' || c >= '-' && c <= '9' || c >= 'A' && c <= 'Z' || c == '_')) {
                return false;
            }
        }
        return true;
    }
}
