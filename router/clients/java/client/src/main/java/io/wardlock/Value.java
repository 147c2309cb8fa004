package io.wardlock;

import com.google.gson.JsonObject;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Base64;
import java.util.Objects;
import java.util.regex.Pattern;

/** The contents of a configuration path: up to 1 MiB with a media type. It is immutable. */
public final class Value {
    private static final Pattern JSON_TYPE = Pattern.compile("(?i)\\s*(application/json|[^;]*\\+json)\\s*(;.*)?");

    private final String contentType;
    private final byte[] bytes;

    private Value(String contentType, byte[] bytes) {
        this.contentType = Objects.requireNonNull(contentType, "contentType");
        this.bytes = bytes;
    }

    /** Returns a value of plain text. */
    public static Value of(String text) {
        return new Value("text/plain; charset=utf-8", text.getBytes(StandardCharsets.UTF_8));
    }

    /** Returns a value of any media type. */
    public static Value of(String contentType, byte[] bytes) {
        return new Value(contentType, bytes.clone());
    }

    /** Returns a JSON value. It reads back as equivalent JSON, whose white space and escapes can differ. */
    public static Value json(String json) {
        return new Value("application/json", json.getBytes(StandardCharsets.UTF_8));
    }

    /** Returns the media type. */
    public String contentType() {
        return contentType;
    }

    /** Returns a copy of the bytes. */
    public byte[] bytes() {
        return bytes.clone();
    }

    /** Returns the bytes, decoded as UTF-8. */
    public String text() {
        return new String(bytes, StandardCharsets.UTF_8);
    }

    /** Reads the value of a document, in which JSON stands as it is, text as a string, and other bytes as base64. */
    static Value read(JsonObject document) {
        var type = Json.string(document, "contentType");
        var value = document.get("value");
        if (Json.string(document, "encoding") != null) {
            return new Value(type, Base64.getDecoder().decode(value.getAsString()));
        }
        boolean isJson = JSON_TYPE.matcher(type).matches();
        var text = isJson || !value.isJsonPrimitive() ? Json.text(value) : value.getAsString();
        return new Value(type, text.getBytes(StandardCharsets.UTF_8));
    }

    /** Returns the fields of a request. Base64 carries every type unchanged. */
    JsonObject toJson() {
        return Json.object(
                "value", Base64.getEncoder().encodeToString(bytes), "encoding", "base64", "contentType", contentType);
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof Value that && contentType.equals(that.contentType) && Arrays.equals(bytes, that.bytes);
    }

    @Override
    public int hashCode() {
        return 31 * contentType.hashCode() + Arrays.hashCode(bytes);
    }

    /** Describes the value without its contents, which may be secret. */
    @Override
    public String toString() {
        return bytes.length + " bytes of " + contentType;
    }
}
