package io.wardlock;

/**
 * An explicit session, from {@link Wardlock#openSession}. All its locks are lost together, and it is not replaced then:
 * further requests fail with the code {@code session-ended}.
 *
 * <p>You need one only for hierarchies, for {@link HeldLock#convert}, for deadlock detection, or for another TTL.
 */
public final class Session extends Locker implements AutoCloseable {
    private final Pool pool;
    private final String id;

    Session(Pool pool, String id) {
        this.pool = pool;
        this.id = id;
    }

    /** Returns the id by which the cluster knows the session. */
    public String id() {
        return id;
    }

    /** Marks its guards as lost, and then ends the session, which releases their locks. Further calls do nothing. */
    @Override
    public void close() {
        closeWith(pool::close);
    }

    @Override
    Pool pool() {
        return pool;
    }
}
