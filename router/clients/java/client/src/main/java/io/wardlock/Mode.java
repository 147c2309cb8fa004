package io.wardlock;

import com.google.gson.JsonObject;

/** The way in which a lock is held, which decides who else can hold it at the same time. */
public final class Mode {
    /** No other holder. */
    public static final Mode EXCLUSIVE = new Mode("exclusive", null);
    /** A read lock, held together with other shared holders. */
    public static final Mode SHARED = new Mode("shared", null);
    /** In a hierarchy: the holder reads some of what is below. */
    public static final Mode INTENT_SHARED = new Mode("intent-shared", null);
    /** In a hierarchy: the holder writes some of what is below. */
    public static final Mode INTENT_EXCLUSIVE = new Mode("intent-exclusive", null);
    /** In a hierarchy: the holder reads all that is below, and writes some of it. */
    public static final Mode SHARED_INTENT_EXCLUSIVE = new Mode("shared-intent-exclusive", null);

    private final String name;
    private final Integer permits;

    private Mode(String name, Integer permits) {
        this.name = name;
        this.permits = permits;
    }

    /**
     * Returns the mode of a semaphore with up to {@code permits} holders. If its clients use different numbers, as
     * during a deploy, the smallest among the holders and the request applies.
     *
     * @throws IllegalArgumentException if {@code permits} is not positive
     */
    public static Mode semaphore(int permits) {
        if (permits < 1) {
            throw new IllegalArgumentException("a semaphore needs at least one permit, not " + permits);
        }
        return new Mode("semaphore", permits);
    }

    JsonObject addTo(JsonObject fields) {
        return Json.with(fields, "mode", name, "permits", permits);
    }

    /** Reads the fields that {@link #addTo} writes. */
    static Mode of(JsonObject fields) {
        return new Mode(Json.string(fields, "mode"), fields.has("permits") ? fields.get("permits").getAsInt() : null);
    }

    /** Returns whether a holder in this mode, who is one of {@code holders}, leaves room for a request. */
    boolean admits(Mode request, long holders) {
        if (permits != null || request.permits != null) {
            return permits != null && request.permits != null && holders < Math.min(permits, request.permits);
        } else if (is(EXCLUSIVE) || request.is(EXCLUSIVE)) {
            return false;
        }
        return is(INTENT_SHARED) || request.is(INTENT_SHARED) || is(request) && !is(SHARED_INTENT_EXCLUSIVE);
    }

    /** Returns the mode in which a lock in this mode holds the names above it. */
    Mode intent() {
        return is(SHARED) || is(INTENT_SHARED) ? INTENT_SHARED : INTENT_EXCLUSIVE;
    }

    private boolean is(Mode other) {
        return name.equals(other.name);
    }

    boolean isIntent() {
        return name.contains("intent");
    }

    /** Returns the name of the mode in the HTTP API. */
    @Override
    public String toString() {
        return name;
    }
}
