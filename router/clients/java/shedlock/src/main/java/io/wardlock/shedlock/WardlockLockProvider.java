package io.wardlock.shedlock;

import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import io.wardlock.Wardlock;
import io.wardlock.WardlockException;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;

/**
 * Keeps ShedLock's locks in Wardlock.
 *
 * <pre><code>
 * &#64;Bean
 * LockProvider lockProvider(Wardlock client) {
 *     return new WardlockLockProvider(client);
 * }
 * </code></pre>
 *
 * <p>ShedLock expects a lock to outlive its process: until {@code lockAtMostFor} after a crash, and until
 * {@code lockAtLeastFor} after the task. So these locks are leases in a session with the longest TTL, 24 hours, which
 * is kept alive at each use and never closed. That also limits {@code lockAtMostFor} to 24 hours. Unlike a session for
 * each lock, it lets a lock be extended beyond its first duration.
 */
public final class WardlockLockProvider implements ExtensibleLockProvider {
    private static final Duration SESSION_TTL = Duration.ofHours(24);
    private static final Duration MIN_LEASE = Duration.ofMillis(100);
    private static final Set<String> TAKEN = Set.of("held", "already-held");
    private static final Set<String> ENDED = Set.of("expired", "session-ended", "unknown-session");

    private final Wardlock client;
    private final String prefix;
    private String sessionId;

    /** Creates a provider whose lock names begin with {@code shedlock/}. */
    public WardlockLockProvider(Wardlock client) {
        this(client, "shedlock/");
    }

    /** Creates a provider whose lock names begin with {@code prefix}, which keeps applications apart. */
    public WardlockLockProvider(Wardlock client, String prefix) {
        this.client = Objects.requireNonNull(client, "client");
        this.prefix = Objects.requireNonNull(prefix, "prefix");
    }

    /**
     * Acquires the lock if it is free.
     *
     * @throws IllegalArgumentException if {@code lockAtMostFor} is longer than 24 hours
     * @throws LockException if the cluster is unavailable or refuses the call
     */
    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        checkLimit(configuration);
        try {
            var session = liveSession();
            var body = leaseUntil(configuration.getLockAtMostUntil());
            body.addProperty("sessionId", session);
            var lockId = post(path(configuration) + "/acquire", body).get("lockId").getAsString();
            return Optional.of(new Lease(configuration, session, lockId));
        } catch (WardlockException e) {
            return emptyIf(TAKEN, e);
        }
    }

    /** Returns a session that lives for another 24 hours. */
    private String liveSession() {
        String known;
        synchronized (this) {
            known = sessionId;
        }
        try {
            if (known != null) {
                keepAlive(known);
                return known;
            }
        } catch (WardlockException e) {
            emptyIf(ENDED, e);
        }
        synchronized (this) {
            if (Objects.equals(sessionId, known)) {
                var body = new JsonObject();
                body.addProperty("clientId", client.clientId());
                body.addProperty("ttl", SESSION_TTL.toSeconds());
                sessionId = post("/sessions", body).get("sessionId").getAsString();
            }
            return sessionId;
        }
    }

    private void keepAlive(String session) {
        client.call("POST", "/sessions/" + session + "/keepalive", null);
    }

    private JsonObject post(String path, JsonObject body) {
        return JsonParser.parseString(client.call("POST", path, body.toString())).getAsJsonObject();
    }

    private String path(LockConfiguration configuration) {
        var name = prefix + configuration.getName();
        return "/locks/" + URLEncoder.encode(name, StandardCharsets.UTF_8).replace("+", "%20");
    }

    private static JsonObject leaseUntil(Instant end) {
        var body = new JsonObject();
        long millis = Duration.between(ClockProvider.now(), end).toMillis();
        body.addProperty("timeout", Math.max(millis, MIN_LEASE.toMillis()) + "ms");
        return body;
    }

    private static void checkLimit(LockConfiguration configuration) {
        if (configuration.getLockAtMostFor().compareTo(SESSION_TTL) > 0) {
            throw new IllegalArgumentException("lockAtMostFor of \"" + configuration.getName()
                    + "\" is longer than 24 hours: shorten it, and use KeepAliveLockProvider for a longer task");
        }
    }

    private static Optional<SimpleLock> emptyIf(Set<String> codes, WardlockException error) {
        if (!codes.contains(error.code())) {
            throw new LockException(error.getMessage(), error);
        }
        return Optional.empty();
    }

    private final class Lease extends AbstractSimpleLock {
        private final String session;
        private final String lockId;

        Lease(LockConfiguration configuration, String session, String lockId) {
            super(configuration);
            this.session = session;
            this.lockId = lockId;
        }

        @Override
        protected void doUnlock() {
            // A task that ends with its thread interrupted must still unlock.
            boolean interrupted = Thread.interrupted();
            try {
                var keepUntil = lockConfiguration.getLockAtLeastUntil();
                if (keepUntil.isAfter(ClockProvider.now())) {
                    change("/renew", leaseUntil(keepUntil));
                } else {
                    change("/release", new JsonObject());
                }
            } catch (WardlockException e) {
                emptyIf(ENDED, e);
            } finally {
                if (interrupted) {
                    Thread.currentThread().interrupt();
                }
            }
        }

        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration extended) {
            checkLimit(extended);
            try {
                keepAlive(session);
                change("/renew", leaseUntil(extended.getLockAtMostUntil()));
                return Optional.of(new Lease(extended, session, lockId));
            } catch (WardlockException e) {
                return emptyIf(ENDED, e);
            }
        }

        private void change(String action, JsonObject body) {
            body.addProperty("lockId", lockId);
            post(path(lockConfiguration) + action, body);
        }
    }
}
