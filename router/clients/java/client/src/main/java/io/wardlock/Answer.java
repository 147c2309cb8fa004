package io.wardlock;

import com.google.gson.JsonObject;
import java.util.List;
import java.util.Optional;

/**
 * An answer of the gateway. Its values have bytes of their own, so none keeps the message in memory.
 *
 * @param hasMore whether its call gets further answers
 * @param asksToMove whether it belongs to no call, and asks the client to find another connection
 * @param values one item for each of the body's {@code paths}, {@code events} or {@code results}, or else for the body
 */
record Answer(long id, long status, boolean hasMore, boolean asksToMove, long retryAfterMs, JsonObject body,
        List<Optional<Value>> values) {
    /** Estimates the bytes of memory that it takes. */
    long weight() {
        long weight = Json.weight(body);
        for (var value : values) {
            weight += value.isPresent() ? value.get().size() : 0;
        }
        return weight;
    }
}
