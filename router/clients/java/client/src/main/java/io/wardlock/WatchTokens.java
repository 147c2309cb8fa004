package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * Reads the watch tokens of services for their registrations. Any earlier token serves those, so they share a recent
 * one. It belongs to the loop.
 */
final class WatchTokens {
    private static final Duration MAX_AGE = Duration.ofSeconds(2);

    private final Pool pool;
    private final Map<String, CompletableFuture<JsonObject>> recent = new HashMap<>();

    WatchTokens(Pool pool) {
        this.pool = pool;
    }

    static String path(String service) {
        return "/watch?service=" + Json.escape(service) + "&wait=0";
    }

    /** Returns a page of the service's events, whose field {@code next} is the token. */
    CompletableFuture<JsonObject> recentPage(String service) {
        var page = recent.get(service);
        if (page == null) {
            page = pool.transport.send(new Call("GET", path(service), null, pool.timeout));
            recent.put(service, page);
            pool.loop.unlessDone(new CompletableFuture<>(), Moment.in(MAX_AGE), () -> recent.remove(service));
        }
        return page;
    }
}
