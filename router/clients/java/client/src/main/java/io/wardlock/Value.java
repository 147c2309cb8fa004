package io.wardlock;

import com.google.gson.JsonObject;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Base64;
import java.util.Objects;

/**
 * The contents of a configuration path: up to 1 MiB with a media type. It is immutable. A value that was read has the
 * exact bytes and type that are stored, so you can put it or compare with it as it is.
 */
public final class Value {
    private final String contentType;
    private final byte[] bytes;
    /** Whether nobody has named the type, so that a put keeps that of its path. */
    private final boolean isTypeGuessed;

    private Value(String contentType, byte[] bytes, boolean isTypeGuessed) {
        this.contentType = Objects.requireNonNull(contentType, "contentType");
        this.bytes = bytes;
        this.isTypeGuessed = isTypeGuessed;
    }

    /**
     * Returns a value of plain text. If you put it at a path that has a type of its own, such as JSON, the path keeps
     * that type. To change the type, {@linkplain #of(String, byte[]) name it}.
     *
     * @throws IllegalArgumentException if the text has an unpaired surrogate, which UTF-8 cannot hold
     */
    public static Value of(String text) {
        return new Value("text/plain; charset=utf-8", encode(text), true);
    }

    /** Returns a value of any media type. */
    public static Value of(String contentType, byte[] bytes) {
        return new Value(contentType, bytes.clone(), false);
    }

    /**
     * Returns a JSON value, which is stored exactly as it is written.
     *
     * @throws IllegalArgumentException if the text has an unpaired surrogate, which UTF-8 cannot hold
     */
    public static Value json(String json) {
        return new Value("application/json", encode(json), false);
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

    /** Copies a value out of a message. */
    static Value copyOf(String contentType, ByteBuffer message, int offset, int length) {
        int start = message.arrayOffset() + Objects.checkFromIndexSize(offset, length, message.limit());
        return new Value(contentType, Arrays.copyOfRange(message.array(), start, start + length), false);
    }

    int size() {
        return bytes.length;
    }

    /** Attaches the bytes to a call, and returns the fields of a comparison. */
    JsonObject toComparison(Attached attached) {
        var fields = attached.add(bytes);
        fields.addProperty("contentType", contentType);
        return fields;
    }

    /** Attaches the bytes to a call, and returns the fields of a put. */
    JsonObject toPut(Attached attached) {
        var fields = toComparison(attached);
        if (isTypeGuessed) {
            fields.addProperty("keepType", true);
        }
        return fields;
    }

    /** Returns the fields {@code value} and {@code encoding} that the HTTP API has with {@code exact=true}. */
    JsonObject toExactJson() {
        var text = text();
        return Arrays.equals(bytes, text.getBytes(StandardCharsets.UTF_8))
                ? Json.object("value", text, "encoding", "text")
                : Json.object("value", Base64.getEncoder().encodeToString(bytes), "encoding", "base64");
    }

    private static byte[] encode(String text) {
        // This replaces what it cannot encode, but is many times faster than an encoder that reports it.
        var bytes = text.getBytes(StandardCharsets.UTF_8);
        if (!new String(bytes, StandardCharsets.UTF_8).equals(text)) {
            throw new IllegalArgumentException("the text has an unpaired surrogate, which UTF-8 cannot hold");
        }
        return bytes;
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
