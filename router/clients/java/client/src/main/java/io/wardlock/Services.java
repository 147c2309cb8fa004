package io.wardlock;

import com.google.gson.JsonObject;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** The registry of services, from {@link Wardlock#services()}. */
public final class Services {
    private final Wardlock client;

    Services(Wardlock client) {
        this.client = client;
    }

    /**
     * Registers an instance until you close the registration or it is lost. It replaces an instance with the same id.
     */
    public Registration register(String service, Instance instance) {
        var path = "/services/" + Json.escape(service) + "/instances/" + Json.escape(instance.id());
        return client.acquire(new Claim<>(Kind.SERVICE, List.of(service + "/" + instance.id()), path, instance.toJson(),
                LockOptions.noWait(), Registration::new));
    }

    /** Returns the instances of a service, {@linkplain Instance#isHealthy() healthy} or not. */
    public List<Instance> instances(String service) {
        return Instance.listOf(Futures.await(read(service)));
    }

    /** Opens a cache of the services whose names have this prefix, with their instances. */
    public Cache<List<Instance>> cache(String prefix) {
        return Cache.open(client, new Cache.Source<>(Kind.SERVICE, "/services?", "services", "service",
                service -> read(service).thenApply(Optional::of), Instance::listOf), prefix);
    }

    private CompletableFuture<JsonObject> read(String service) {
        return Pages.readAll(client, "/services/" + Json.escape(service) + "?", "instances");
    }
}
