package io.wardlock;

import com.google.gson.JsonObject;
import java.util.Optional;

/** Something that has happened to a name, from a {@link Watch}. */
public final class Event {
    /** The types of events. */
    public enum Type {
        /** A lock has a new holder, or an election a new leader. */
        GRANTED,
        /** A hold or a leadership has ended; the field {@code reason} says why. */
        ENDED,
        /** A candidate waits. */
        ENROLLED,
        /** The leader has another {@code candidateId}. */
        PROCLAIMED,
        /** A path has a new value. */
        PUT,
        /** A path has no value. */
        DELETED,
        /** An instance is new or has changed. */
        REGISTERED,
        /** An instance is gone. */
        DEREGISTERED,
        /** The health of an instance has changed. */
        HEALTH,
        /** The event is from a newer cluster; the field {@code event} has its name. */
        OTHER
    }

    private final JsonObject document;
    private final Optional<Value> value;

    Event(JsonObject document, Optional<Value> value) {
        this.document = document;
        this.value = value;
    }

    /** Returns what has happened. */
    public Type type() {
        try {
            return Json.constant(document, "event", Type.class);
        } catch (IllegalArgumentException e) {
            return Type.OTHER;
        }
    }

    /** Returns the kind of the name. */
    public Kind kind() {
        return Json.constant(document, "kind", Kind.class);
    }

    /** Returns the name of the lock, the election, the path or the service. */
    public String name() {
        return Json.string(document, "name");
    }

    /** Returns the fencing token of a lock or a leadership, and 0 for other events. */
    public long token() {
        return Json.number(document, "fencingToken");
    }

    /** Returns the new version of a path, and 0 for other events. */
    public long version() {
        return Json.number(document, "version");
    }

    /** Returns the new value of a path. It is absent for other events, and if that version is no longer stored. */
    public Optional<Value> value() {
        return value;
    }

    /**
     * Returns any field that the HTTP API gives the event, such as {@code holder}, {@code reason} or
     * {@code instanceId}. A list or an object is returned as JSON.
     */
    public Optional<String> field(String name) {
        boolean isAttached = value.isPresent() && (name.equals("value") || name.equals("encoding"));
        return Json.field(isAttached ? value.get().toExactJson() : document, name);
    }

    JsonObject document() {
        return document;
    }

    @Override
    public String toString() {
        return type() + " " + kind() + " " + name();
    }
}
