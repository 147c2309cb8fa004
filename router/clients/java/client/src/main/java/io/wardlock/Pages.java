package io.wardlock;

import com.google.gson.JsonObject;
import java.util.concurrent.CompletableFuture;

/** Reads the lists that come in pages. */
final class Pages {
    private Pages() {
    }

    /**
     * Reads all pages of a list, and returns the first one with the items of all.
     *
     * @param query the path, up to and including a {@code ?} or {@code &}
     */
    static CompletableFuture<JsonObject> readAll(Wardlock client, String query, String items) {
        var first = query + "limit=1000";
        return client.read(first).thenCompose(page -> readOn(client, first, items, page, Json.string(page, "next")));
    }

    private static CompletableFuture<JsonObject> readOn(
            Wardlock client, String query, String items, JsonObject all, String next) {
        if (next == null) {
            return CompletableFuture.completedFuture(all);
        }
        return client.read(query + "&after=" + Json.escape(next)).thenCompose(page -> {
            all.getAsJsonArray(items).addAll(page.getAsJsonArray(items));
            return readOn(client, query, items, all, Json.string(page, "next"));
        });
    }
}
