package io.wardlock;

import com.google.gson.JsonObject;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/** A service instance that you have registered. It ends with its session, and closing it deregisters it. */
public final class Registration extends Guard {
    Registration(Claim.Won won) {
        super(won);
    }

    static CompletableFuture<JsonObject> deregister(LiveSession session, String path) {
        // With the session's id, it cannot remove an instance that another client has registered meanwhile.
        return session.finish("DELETE", path + "?sessionId=" + session.id(), null);
    }

    /**
     * Reports the health of the instance.
     *
     * @throws LockLostException if the registration is lost
     */
    public void setHealth(Instance.Health health) {
        var body = Json.with(claim.fields(), "sessionId", session.id(), "health", Json.name(health));
        change(() -> new Call("PUT", claim.path(), body, session.pool.timeout).keyed(), (call, error) -> { });
    }

    @Override
    List<Grant> grants() {
        return List.of();
    }

    @Override
    CompletableFuture<?> sendRelease() {
        return deregister(session, claim.path());
    }
}
