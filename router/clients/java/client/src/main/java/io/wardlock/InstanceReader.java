package io.wardlock;

import com.google.gson.JsonObject;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/**
 * Finds out what has become of the instance of a {@link Registration}. It belongs to the loop.
 *
 * <p>An instance that is absent was either removed by an operator, or replaced by a successor that has left since. Only
 * the events tell which, so the reader keeps a watch token from a time at which the instance was still there.
 */
final class InstanceReader {
    /** The state of the instance's id. */
    enum Finding {
        /** The registration's session has it. */
        OURS,
        /** Another session has it. */
        TAKEN,
        FREE,
        /** Somebody has deregistered the registration's own instance. */
        REMOVED,
        /** The client may not read the instance. */
        HIDDEN
    }

    private final Pool pool;
    private final String service;
    private final String id;
    /** The watch token, which is null if none could be read. */
    private CompletableFuture<String> token;
    /** The revision of the registration's last write. */
    private long revision;
    private boolean mayRead = true;
    private boolean mayWatch = true;

    /** Takes a page of the service's events, which was asked for before the instance was registered. */
    InstanceReader(Pool pool, String service, String id, CompletableFuture<JsonObject> firstPage) {
        this.pool = pool;
        this.service = service;
        this.id = id;
        this.token = tokenOf(firstPage);
    }

    void onWritten(JsonObject instance) {
        revision = Json.number(instance, "revision");
    }

    /** Reads the instance. It can be found {@link Finding#REMOVED} only if it {@code wasListed} until now. */
    CompletableFuture<Finding> read(String sessionId, boolean wasListed) {
        if (!mayRead) {
            return CompletableFuture.completedFuture(Finding.HIDDEN);
        }
        // The token comes first, so that no removal can fall between the two.
        var fresh = mayWatch ? tokenOf(pool.watchTokens.recentPage(service)) : token;
        return fresh.thenCompose(_ -> readOwner(sessionId))
                .thenCompose(found -> found == Finding.FREE && wasListed
                        ? token.thenCompose(this::explainAbsence)
                        : CompletableFuture.completedFuture(found))
                .thenApply(found -> {
                    token = fresh.join() == null ? token : fresh;
                    return found;
                });
    }

    private CompletableFuture<Finding> readOwner(String sessionId) {
        return get(Services.path(service, id)).handle((instance, failure) -> {
            if (failure == null) {
                return sessionId.equals(Json.string(instance, "sessionId")) ? Finding.OURS : Finding.TAKEN;
            }
            var error = WardlockException.from(failure);
            if (error.is("no-such-instance")) {
                return Finding.FREE;
            } else if (error.is("access-denied")) {
                mayRead = false;
                return Finding.HIDDEN;
            }
            throw error;
        });
    }

    /** Looks for the first event that has ended or replaced the last write. Without proof, the id counts as free. */
    private CompletableFuture<Finding> explainAbsence(String since) {
        if (since == null) {
            return CompletableFuture.completedFuture(Finding.FREE);
        }
        return get(WatchTokens.path(service) + "&limit=1000&since=" + Json.escape(since)).thenCompose(page -> {
            var events = Json.list(page, "events", Function.identity());
            for (var event : events) {
                if (id.equals(Json.string(event, "instanceId")) && Json.number(event, "revision") > revision
                        && !"health".equals(Json.string(event, "event"))) {
                    boolean isRemoval = "deregistered".equals(Json.string(event, "reason"));
                    return CompletableFuture.completedFuture(isRemoval ? Finding.REMOVED : Finding.FREE);
                }
            }
            return explainAbsence(events.isEmpty() ? null : Json.string(page, "next"));
        }).exceptionally(failure -> {
            var error = WardlockException.from(failure);
            if (error instanceof WatchGapException || error.is("access-denied")) {
                return Finding.FREE;
            }
            throw error;
        });
    }

    private CompletableFuture<String> tokenOf(CompletableFuture<JsonObject> page) {
        return page.handle((first, error) -> {
            if (error == null) {
                return Json.string(first, "next");
            }
            mayWatch &= !WardlockException.from(error).is("access-denied");
            return null;
        });
    }

    private CompletableFuture<JsonObject> get(String path) {
        return pool.transport.send(new Call("GET", path, null, pool.timeout));
    }
}
