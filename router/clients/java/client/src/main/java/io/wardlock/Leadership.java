package io.wardlock;

import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;

/** An election that you have won. Closing it resigns. */
public final class Leadership extends Guard {
    private final Grant grant;
    private final String path;

    Leadership(Claim.Won won) {
        super(won);
        grant = Grant.of(won.claim().names().get(0), won.response());
        path = "/leader/" + Json.escape(grant.name());
    }

    /** Returns the name of the election. */
    public String name() {
        return grant.name();
    }

    /** Returns the {@linkplain HeldLock#token() fencing token}, which is higher than that of every earlier leader. */
    public long token() {
        return grant.token();
    }

    /**
     * Publishes another {@linkplain Leader#id() id}, such as the leader's address, without a new election.
     *
     * @throws LockLostException if the leadership is lost
     */
    public void proclaim(String value) {
        var fields = Json.object("lockId", grant.lockId(), "value", Objects.requireNonNull(value, "value"));
        change(() -> new Call("POST", path + "/proclaim", session.number(fields), session.pool.timeout),
                (call, error) -> session.settle(call));
    }

    @Override
    List<Grant> grants() {
        return List.of(grant);
    }

    @Override
    CompletableFuture<?> sendRelease() {
        return release(path + "/resign", grant);
    }
}
