package io.wardlock;

import com.google.gson.JsonObject;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/**
 * An instance of a service.
 *
 * @param id its id, which is unique within the service
 * @param address its IP address or host name
 * @param port its port
 * @param health its health
 * @param weight its share of the DNS answers, relative to the other instances
 * @param tags labels by which clients choose instances
 * @param metadata notes for its clients
 */
public record Instance(String id, String address, int port, Health health, int weight, List<String> tags,
        Map<String, String> metadata) {

    /** The health of an instance. */
    public enum Health {
        /** It works. */
        PASSING,
        /** It has a problem, but still counts as healthy. */
        WARNING,
        /** It should get no requests. */
        CRITICAL
    }

    /** Creates an instance with copies of the collections. */
    public Instance {
        Objects.requireNonNull(id, "id");
        Objects.requireNonNull(address, "address");
        Objects.requireNonNull(health, "health");
        tags = List.copyOf(tags);
        metadata = Map.copyOf(metadata);
    }

    /** Creates a passing instance with weight 1, and without tags and metadata. */
    public Instance(String id, String address, int port) {
        this(id, address, port, Health.PASSING, 1, List.of(), Map.of());
    }

    /** Returns whether it should get requests. */
    public boolean isHealthy() {
        return health != Health.CRITICAL;
    }

    Instance withHealth(Health newHealth) {
        return new Instance(id, address, port, newHealth, weight, tags, metadata);
    }

    /** Reads an instance. In the brief form, a field that has its default is absent. */
    static Instance of(JsonObject instance) {
        return new Instance(
                Json.string(instance, "instanceId"),
                Json.string(instance, "address"),
                instance.get("port").getAsInt(),
                instance.has("health") ? Json.constant(instance, "health", Health.class) : Health.PASSING,
                instance.has("weight") ? instance.get("weight").getAsInt() : 1,
                Json.strings(instance, "tags"),
                Json.metadata(instance));
    }

    JsonObject toJson() {
        return Json.object("address", address, "port", port, "health", Json.name(health), "weight", weight,
                "tags", tags, "metadata", metadata);
    }
}
