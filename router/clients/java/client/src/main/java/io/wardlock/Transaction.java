package io.wardlock;

import com.google.gson.JsonObject;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/**
 * Compares, and then reads and writes configuration values, all or nothing. It is not thread-safe.
 *
 * <pre>{@code
 * var result = client.transaction()
 *         .ifHeld(lock).ifVersion("orders/42/state", 3)
 *         .put("orders/42/state", Value.of("paid"))
 *         .otherwise().get("orders/42/state")
 *         .commit();
 * }</pre>
 */
public final class Transaction {
    /**
     * The result of a transaction.
     *
     * @param succeeded whether all comparisons held
     * @param entries the values that it has read, by their paths; a path without a value is absent
     * @param versions the version of each path after its last operation
     */
    public record Result(boolean succeeded, Map<String, Config.Entry> entries, Map<String, Long> versions) {
    }

    private final Wardlock client;
    private final List<JsonObject> comparisons = new ArrayList<>();
    private final List<JsonObject> success = new ArrayList<>();
    private final List<JsonObject> failure = new ArrayList<>();
    private final Attached attached = new Attached();
    private List<JsonObject> branch = success;

    Transaction(Wardlock client) {
        this.client = client;
    }

    /** Requires that a path is at this version, where 0 means that it has no value. */
    public Transaction ifVersion(String path, long version) {
        return compare(path, Json.object("version", version));
    }

    /** Requires that a path has a value. */
    public Transaction ifExists(String path) {
        return compare(path, Json.object("exists", true));
    }

    /** Requires that a path has exactly the bytes of this value. */
    public Transaction ifValue(String path, Value value) {
        return compare(path, value.toComparison(attached));
    }

    /**
     * Requires that the cluster still counts the guard's locks or leadership as held. They cannot change hands before
     * the transaction is complete.
     *
     * @throws IllegalArgumentException for a {@link Registration}
     */
    public Transaction ifHeld(Guard guard) {
        if (guard instanceof Registration) {
            throw new IllegalArgumentException("a transaction can compare locks and leaderships, but no registration");
        }
        guard.grants().forEach(
                grant -> comparisons.add(Json.object(Json.name(guard.kind()), grant.name(), "lockId", grant.lockId())));
        return this;
    }

    /** Reads a path. */
    public Transaction get(String path) {
        return add("get", path, new JsonObject());
    }

    /** Sets a path. */
    public Transaction put(String path, Value value) {
        return add("put", path, value.toPut(attached));
    }

    /** Deletes the value of a path. */
    public Transaction delete(String path) {
        return add("delete", path, new JsonObject());
    }

    /** Makes the following operations those that run if a comparison does not hold. */
    public Transaction otherwise() {
        branch = failure;
        return this;
    }

    /** Runs the transaction. A comparison that does not hold is no error: see {@link Result#succeeded()}. */
    public Result commit() {
        var body = Json.object("compare", comparisons, "success", success, "failure", failure, "uniqueKey", true);
        var call = new Call("POST", "/txn", body, client.timeout()).keyed().attaching(attached.pieces());
        var response = Futures.await(client.send(call));
        var values = call.values.iterator();
        var ran = Json.string(response, "branch");
        var entries = new HashMap<String, Config.Entry>();
        var versions = new HashMap<String, Long>();
        for (var result : Json.list(response, "results", document -> document)) {
            var path = Json.string(result, "path");
            long version = Json.number(result, "version");
            versions.put(path, version);
            if (Json.flag(result, "forgotten")) {
                throw WardlockException.of("request-too-old", "the transaction ran its " + ran
                        + " branch, but the value that it read from \"" + path + "\" is no longer stored", null);
            }
            values.next().ifPresent(value -> entries.put(path, new Config.Entry(path, value, version)));
        }
        return new Result(ran.equals("success"), Map.copyOf(entries), Map.copyOf(versions));
    }

    private Transaction compare(String path, JsonObject fields) {
        comparisons.add(Json.add(fields, "path", Objects.requireNonNull(path, "path")));
        return this;
    }

    private Transaction add(String operation, String path, JsonObject fields) {
        branch.add(Json.add(fields, "op", operation, "path", Objects.requireNonNull(path, "path")));
        return this;
    }
}
