package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Instant;

/**
 * The leader of an election, as others see it.
 *
 * @param id its candidate id, or the value that it has {@linkplain Leadership#proclaim proclaimed}
 * @param token its fencing token
 * @param electedAt the time of its election, on the cluster's clock
 */
public record Leader(String id, long token, Instant electedAt) {
    static Leader of(JsonObject leader) {
        return new Leader(Json.string(leader, "leaderId"), Json.number(leader, "fencingToken"),
                Instant.parse(Json.string(leader, "electedAt")));
    }
}
