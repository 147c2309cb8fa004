package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Instant;
import java.util.List;
import java.util.Map;

/**
 * A holder of a lock, as others see it.
 *
 * @param clientId the holder's {@linkplain Wardlock.Builder#clientId client id}
 * @param token its fencing token
 * @param mode the name of its {@link Mode}, such as {@code shared}
 * @param acquiredAt the time of the grant, on the cluster's clock
 * @param metadata its {@linkplain LockOptions#withMetadata notes}
 */
public record Holder(String clientId, long token, String mode, Instant acquiredAt, Map<String, String> metadata) {
    static List<Holder> listOf(JsonObject lock) {
        return Json.list(lock, "holders", holder -> new Holder(Json.string(holder, "holder"),
                Json.number(holder, "fencingToken"), Json.string(holder, "mode"),
                Instant.parse(Json.string(holder, "acquiredAt")), Json.metadata(holder)));
    }
}
