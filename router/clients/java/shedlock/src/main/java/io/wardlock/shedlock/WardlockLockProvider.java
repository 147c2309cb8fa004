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
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import java.util.regex.Pattern;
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
 * {@code lockAtLeastFor} after the task. So these locks are leases in a session with the longest TTL, which is kept
 * alive at each use and never closed. That TTL also limits {@code lockAtMostFor}: it is the cluster's
 * {@code max_session_ttl_s}, by default 24 hours. Unlike a session for each lock, it lets a lock be extended beyond its
 * first duration.
 */
public final class WardlockLockProvider implements ExtensibleLockProvider {
    private static final Duration MAX_TTL = Duration.ofHours(24);
    /** The wording of this refusal is stable. */
    private static final Pattern TTL_CAP = Pattern.compile("max_session_ttl_s: use at most (\\d+) s");
    private static final Duration MIN_LEASE = Duration.ofMillis(100);
    private static final Duration ACQUIRE_TIMEOUT = Duration.ofMillis(4900);
    private static final Set<String> TAKEN = Set.of("held", "already-held");
    private static final Set<String> ENDED = Set.of("expired", "session-ended", "unknown-session");

    private final Wardlock client;
    private final String prefix;
    /** The names with an open acquire. A second one in the session would keep the first from being cancelled. */
    private final Set<String> acquiring = ConcurrentHashMap.newKeySet();
    private volatile String sessionId;
    private volatile Duration sessionTtl = MAX_TTL;
    private final Lock opening = new ReentrantLock(true);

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
     * Acquires the lock if it is free, within 5 seconds. If this throws, as after an interrupt, nothing stays held.
     *
     * @throws IllegalArgumentException if {@code lockAtMostFor} is longer than the longest TTL
     * @throws LockException if the cluster is unavailable or refuses the call
     */
    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        checkLimit(configuration, MAX_TTL);
        long deadline = System.nanoTime() + ACQUIRE_TIMEOUT.toNanos();
        if (!acquiring.add(configuration.getName())) {
            return Optional.empty();
        }
        try {
            var session = liveSession(deadline);
            checkLimit(configuration, sessionTtl);
            var body = leaseUntil(configuration.getLockAtMostUntil());
            body.addProperty("sessionId", session);
            var sent = ClockProvider.now();
            var lockId = post(path(configuration) + "/acquire", body, deadline).get("lockId").getAsString();
            return new Lease(configuration, session, lockId).unlessLate(sent);
        } catch (WardlockException e) {
            return emptyIf(TAKEN, e);
        } finally {
            acquiring.remove(configuration.getName());
        }
    }

    /** Returns a session that lives for another TTL. */
    private String liveSession(long deadline) {
        var known = sessionId;
        try {
            if (known != null) {
                post("/sessions/" + known + "/keepalive", null, deadline);
                return known;
            }
        } catch (WardlockException e) {
            emptyIf(ENDED, e);
        }
        opening.lock();
        try {
            if (Objects.equals(sessionId, known)) {
                open(MAX_TTL, deadline);
            }
            return sessionId;
        } finally {
            opening.unlock();
        }
    }

    private void open(Duration ttl, long deadline) {
        var body = new JsonObject();
        body.addProperty("clientId", client.clientId());
        body.addProperty("ttl", ttl.toSeconds());
        try {
            var opened = post("/sessions", body, deadline);
            sessionTtl = ttl;
            sessionId = opened.get("sessionId").getAsString();
        } catch (WardlockException e) {
            var cap = TTL_CAP.matcher(e.getMessage());
            if (!cap.find() || Long.parseLong(cap.group(1)) >= ttl.toSeconds()) {
                throw e;
            }
            open(Duration.ofSeconds(Long.parseLong(cap.group(1))), deadline);
        }
    }

    private JsonObject post(String path, JsonObject body, long deadline) {
        var limit = Duration.ofNanos(Math.max(1, deadline - System.nanoTime()));
        return JsonParser.parseString(client.call("POST", path, Objects.toString(body, null), limit)).getAsJsonObject();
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

    private static void checkLimit(LockConfiguration configuration, Duration ttl) {
        if (configuration.getLockAtMostFor().compareTo(ttl) > 0) {
            var limit = ttl.equals(MAX_TTL) ? "24 hours" : "the cluster's max_session_ttl_s of " + ttl.toSeconds();
            throw new IllegalArgumentException("lockAtMostFor of \"" + configuration.getName()
                    + "\" is longer than " + limit + ": shorten it, and use KeepAliveLockProvider for a longer task");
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
            try {
                var keepUntil = lockConfiguration.getLockAtLeastUntil();
                if (keepUntil.isAfter(ClockProvider.now())) {
                    change("/renew", leaseUntil(keepUntil));
                } else {
                    change("/release", new JsonObject());
                }
            } catch (WardlockException e) {
                emptyIf(ENDED, e);
            }
        }

        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration extended) {
            checkLimit(extended, sessionTtl);
            try {
                client.call("POST", "/sessions/" + session + "/keepalive", null);
                var sent = ClockProvider.now();
                change("/renew", leaseUntil(extended.getLockAtMostUntil()));
                return new Lease(extended, session, lockId).unlessLate(sent);
            } catch (WardlockException e) {
                return emptyIf(ENDED, e);
            }
        }

        /** A response that arrives after the end of its lease proves nothing: another task may have the lock. */
        Optional<SimpleLock> unlessLate(Instant sent) {
            var now = ClockProvider.now();
            if (now.isBefore(lockConfiguration.getLockAtMostUntil()) || now.isBefore(sent.plus(MIN_LEASE))) {
                return Optional.of(this);
            }
            doUnlock();
            return Optional.empty();
        }

        /** Goes on after an interrupt, because a task that is interrupted must still unlock. */
        private void change(String action, JsonObject body) {
            body.addProperty("lockId", lockId);
            boolean interrupted = Thread.interrupted();
            try {
                while (true) {
                    try {
                        client.call("POST", path(lockConfiguration) + action, body.toString());
                        return;
                    } catch (WardlockException e) {
                        if (!e.code().equals("cancelled") || !Thread.interrupted()) {
                            throw e;
                        }
                        interrupted = true;
                    }
                }
            } finally {
                if (interrupted) {
                    Thread.currentThread().interrupt();
                }
            }
        }
    }
}
