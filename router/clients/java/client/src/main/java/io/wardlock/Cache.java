package io.wardlock;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.NavigableMap;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;

/**
 * A local view of the locks, the configuration values or the services under a prefix. Reading it makes no call and
 * works during an outage. It is thread-safe, and all that it returns is immutable.
 *
 * <p>It follows the cluster in the background, and an entry never goes back to an earlier state. A cache of values
 * has all of a transaction or none of it: use {@link #snapshot} to read several entries of one state. In a cache of
 * locks or services, two entries can be from different moments. {@link #onChange} tells you when to look again.
 *
 * @param <T> the type of the entries
 * @see Config#cache
 * @see Services#cache
 * @see Wardlock#cacheLocks
 */
public final class Cache<T> implements AutoCloseable {
    /** A listener's place in a cache, from {@link Cache#onChange}. */
    public interface Subscription extends AutoCloseable {
        /** Removes the listener. A call of it that is running goes on. */
        @Override
        void close();
    }

    private final Wardlock client;
    private final Follower<T> follower;
    private final String prefix;
    private final List<Listener> listeners = new CopyOnWriteArrayList<>();
    private final Entries<T> entries = new Entries<>();
    private volatile Moment completeAt = Moment.now();
    private volatile boolean closed;
    /** Whether the last update has failed. It belongs to the worker that runs {@link #update}. */
    private boolean isStale;

    private Cache(Wardlock client, Follower<T> follower, String prefix) {
        this.client = client;
        this.follower = follower;
        this.prefix = prefix;
    }

    static <T> Cache<T> open(Wardlock client, Source<T> source, String prefix) {
        return open(client, new EventFollower<>(client, source, prefix), prefix);
    }

    static <T> Cache<T> open(Wardlock client, Follower<T> follower, String prefix) {
        var cache = new Cache<>(client, follower, prefix);
        cache.apply(follower.load());
        cache.awaitNews();
        return cache;
    }

    /** Returns the entry with this full name, if there is one. */
    public Optional<T> get(String name) {
        return entries.get(name);
    }

    /** Returns a copy of all entries in one state, sorted by name. */
    public NavigableMap<String, T> snapshot() {
        return entries.copy();
    }

    /**
     * Returns an upper bound of the age: the cache has every change that was complete that long ago. It stays below
     * about 10 seconds while the cluster is reachable. It keeps growing during an outage, and after the cache or its
     * client is closed.
     */
    public Duration age() {
        return Duration.ofNanos(Math.max(0, -completeAt.nanosLeft()));
    }

    /**
     * Calls a listener with this cache soon, and again after each change of the entries.
     *
     * <p>It runs on a thread of its own, one call at a time. Changes that come during a call are merged into the next
     * one, so a slow listener delays nothing and never misses the latest state. An exception is logged as a warning.
     *
     * <pre>{@code
     * services.onChange(cache -> balancer.use(cache.get("payments").orElse(List.of())));
     * }</pre>
     */
    public Subscription onChange(Consumer<? super Cache<T>> listener) {
        var added = new Listener(Objects.requireNonNull(listener, "listener"));
        listeners.add(added);
        added.wake();
        return added;
    }

    /** Stops the updates. The entries stay readable. */
    @Override
    public void close() {
        closed = true;
        follower.close();
    }

    /** A cache takes a thread only for an update, so many quiet ones need none. */
    private void awaitNews() {
        follower.news().thenRun(() -> {
            if (!closed) {
                client.loop().workers().execute(this::update);
            }
        });
    }

    private void update() {
        try {
            apply(follower.next());
            isStale = false;
        } catch (RuntimeException failure) {
            var e = WardlockException.from(failure);
            if (e.is("closed") || e.is("cancelled")) {
                follower.close();
                return;
            }
            if (!(e instanceof WatchGapException)) {
                client.loop().reporter.log(isStale ? Level.DEBUG : Level.WARNING,
                        "the cache of \"" + prefix + "\" is stale: " + e, null);
                isStale = true;
                LockSupport.parkNanos(Duration.ofSeconds(1).toNanos());
            }
        }
        awaitNews();
    }

    private void apply(Follower.Change<T> change) {
        boolean changed = entries.apply(change);
        if (change.completeAt() != null) {
            completeAt = change.completeAt();
        }
        if (changed) {
            listeners.forEach(Listener::wake);
        }
    }

    private final class Listener implements Subscription {
        private final Consumer<? super Cache<T>> action;
        /** The number of changes that no finished call has seen. A worker runs while it is positive. */
        private final AtomicLong unseen = new AtomicLong();

        Listener(Consumer<? super Cache<T>> action) {
            this.action = action;
        }

        void wake() {
            if (unseen.getAndIncrement() == 0) {
                client.loop().workers().execute(this::run);
            }
        }

        private void run() {
            for (long seen = unseen.get(); seen > 0 && listeners.contains(this); seen = unseen.addAndGet(-seen)) {
                try {
                    action.accept(Cache.this);
                } catch (Throwable e) {
                    var message = "a listener of the cache of \"" + prefix + "\" failed";
                    client.loop().reporter.log(Level.WARNING, message, e);
                }
            }
        }

        @Override
        public void close() {
            listeners.remove(this);
        }
    }
}
