package io.wardlock;

import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/** Several locks that you hold together. The set is lost if one of them is, and closing it releases them all. */
public final class HeldLocks extends Guard {
    private final List<Grant> grants;
    private final Map<String, Long> tokens = new LinkedHashMap<>();

    HeldLocks(Claim.Won won) {
        super(won);
        grants = Json.list(won.response(), "locks", lock -> Grant.of(Json.string(lock, "lockName"), lock));
        // The response has its own order.
        won.claim().names().forEach(name -> tokens.put(name, 0L));
        grants.forEach(grant -> tokens.put(grant.name(), grant.token()));
    }

    /** Returns the {@linkplain HeldLock#token() fencing token} of each lock, in the order of the request. */
    public Map<String, Long> tokens() {
        return Collections.unmodifiableMap(tokens);
    }

    @Override
    List<Grant> grants() {
        return grants;
    }

    @Override
    CompletableFuture<?> sendRelease() {
        return Futures.all(grants.stream().map(grant -> release(HeldLock.path(grant.name()) + "/release", grant)));
    }
}
