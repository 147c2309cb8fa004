package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;

/**
 * The options of a request for a lock. They are immutable: each {@code with} method returns a copy.
 *
 * <pre>{@code
 * client.lock("exports", LockOptions.waitUpTo(Duration.ofSeconds(5)).withMode(Mode.semaphore(4)));
 * }</pre>
 */
public final class LockOptions {
    private static final JsonObject NO_FIELDS = new JsonObject();
    private static final JsonObject PLAIN_LOCK_FIELDS = Mode.EXCLUSIVE.addTo(NO_FIELDS);
    private static final LockOptions FOREVER = waitUpTo(Moment.FOREVER);

    private final Duration wait;
    private final Mode mode;
    private final Duration lease;
    private final JsonObject fields;

    private LockOptions(Duration wait, Mode mode, Duration lease, JsonObject fields) {
        this.wait = wait;
        this.mode = mode;
        this.lease = lease;
        this.fields = fields;
    }

    /** Returns options that wait in the lock's queue without a limit. */
    public static LockOptions waitForever() {
        return FOREVER;
    }

    /** Returns options that do not wait. While the cluster does not respond, the call takes up to 5 seconds. */
    public static LockOptions noWait() {
        return waitUpTo(Duration.ZERO);
    }

    /**
     * Returns options that wait in the lock's queue for a limited time. While the cluster does not respond, the call
     * takes up to a second longer, and throws {@link UnavailableException}.
     *
     * @throws IllegalArgumentException if {@code wait} is negative
     */
    public static LockOptions waitUpTo(Duration wait) {
        return new LockOptions(checkWait(wait), Mode.EXCLUSIVE, null, NO_FIELDS);
    }

    /** Sets the mode. The default is {@link Mode#EXCLUSIVE}. */
    public LockOptions withMode(Mode newMode) {
        return new LockOptions(wait, Objects.requireNonNull(newMode, "mode"), lease, fields);
    }

    /**
     * Lets the lock expire after this time unless you {@linkplain HeldLock#renew renew} it. By default it lives as long
     * as its session.
     *
     * @throws IllegalArgumentException if the lease is not between 100 ms and 30 days
     */
    public LockOptions withLease(Duration newLease) {
        return new LockOptions(wait, mode, checkLease(newLease), Json.with(fields, "timeout", newLease));
    }

    /** Sets the priority: higher ones are served first, and equal ones in order of arrival. The default is 0. */
    public LockOptions withPriority(int priority) {
        return with("priority", priority);
    }

    /** Keeps the lock unavailable for this time if you lose it instead of releasing it. */
    public LockOptions withLockDelay(Duration delay) {
        return with("lockDelay", delay);
    }

    /** Sets notes that others see beside the holder. */
    public LockOptions withMetadata(Map<String, String> metadata) {
        return with("metadata", Map.copyOf(metadata));
    }

    /**
     * Makes the lock part of the hierarchy that its name describes. Two such locks exclude each other as if two
     * processes held them. To lock a name below one that you hold in an intent mode, take both in one {@link Session}.
     */
    public LockOptions withHierarchy() {
        return with("hierarchy", true);
    }

    private LockOptions with(String name, Object value) {
        return new LockOptions(wait, mode, lease, Json.with(fields, name, Objects.requireNonNull(value, name)));
    }

    Duration maxWait() {
        return wait;
    }

    Mode mode() {
        return mode;
    }

    long priority() {
        return Json.number(fields, "priority");
    }

    Duration lockDelay() {
        return Duration.ofMillis(fields.has("lockDelay") ? (long) (fields.get("lockDelay").getAsDouble() * 1000) : 0);
    }

    Optional<Duration> lease() {
        return Optional.ofNullable(lease);
    }

    /** Returns the fields of the request, apart from the mode and the wait. */
    JsonObject fields() {
        return fields;
    }

    /** Returns the fields with the mode. Most requests have the same ones, and share them. */
    JsonObject lockFields() {
        return fields == NO_FIELDS && mode == Mode.EXCLUSIVE ? PLAIN_LOCK_FIELDS : mode.addTo(fields);
    }

    static Duration checkWait(Duration wait) {
        if (wait.isNegative()) {
            throw new IllegalArgumentException("a wait cannot be negative: " + wait);
        }
        return wait;
    }

    static Duration checkLease(Duration lease) {
        if (lease.compareTo(Duration.ofMillis(100)) < 0 || lease.compareTo(Duration.ofDays(30)) > 0) {
            throw new IllegalArgumentException("a lease must be between 100 ms and 30 days, not " + lease);
        }
        return lease;
    }
}
