package io.wardlock;

import com.google.gson.JsonObject;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/** The registry of services, from {@link Wardlock#services()}. */
public final class Services {
    private final Wardlock client;

    Services(Wardlock client) {
        this.client = client;
    }

    /**
     * Registers an instance, and keeps it registered through outages until you close the registration. It replaces an
     * instance with the same id, and an earlier registration of that id on this client ends.
     */
    public Registration register(String service, Instance instance) {
        var path = path(service, instance.id());
        // The two calls travel together, so the watch token costs no round trip.
        var firstPage = CompletableFuture.completedFuture(service)
                .thenComposeAsync(client.pool().watchTokens::recentPage, client.loop());
        return client.acquire(new Claim<>(Kind.SERVICE, List.of(service + "/" + instance.id()), path, instance.toJson(),
                LockOptions.noWait(),
                won -> new Registration(won, new InstanceReader(client.pool(), service, instance.id(), firstPage))));
    }

    /** Returns the instances of a service, {@linkplain Instance#isHealthy() healthy} or not. */
    public List<Instance> instances(String service) {
        return Json.list(Futures.await(read(service)), "instances", Instance::of);
    }

    /** Opens a cache of the services whose names have this prefix, with their instances sorted by id. */
    public Cache<List<Instance>> cache(String prefix) {
        return Cache.open(client, new ServiceSource(client), prefix);
    }

    static String path(String service, String id) {
        return "/services/" + Json.escape(service) + "/instances/" + Json.escape(id);
    }

    CompletableFuture<JsonObject> read(String service) {
        return Pages.readAll(client, "/services/" + Json.escape(service) + "?brief=true&", "instances");
    }
}
