package io.wardlock;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Objects;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;

/**
 * A local view of the locks, the configuration values or the services under a prefix. Reading it makes no call and
 * never blocks, also during an outage. It is thread-safe.
 *
 * <p>It lists the prefix and then watches it, on a thread of its own. An entry never goes back to an earlier state, but
 * two entries can be from different moments. After a gap it loads everything again, and replaces its contents in one
 * step. {@link #onChange} tells you when to look again.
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
    private final Source<T> source;
    private final String prefix;
    private final List<Listener> listeners = new CopyOnWriteArrayList<>();
    private volatile NavigableMap<String, T> entries;
    private volatile Moment completeAt;
    private volatile Watch watch;
    private volatile boolean closed;
    /** The page whose reads have failed, or null. It belongs to the cache's thread. */
    private List<Event> unapplied;

    private Cache(Wardlock client, Source<T> source, String prefix) {
        this.client = client;
        this.source = source;
        this.prefix = prefix;
    }

    static <T> Cache<T> open(Wardlock client, Source<T> source, String prefix) {
        var cache = new Cache<>(client, source, prefix);
        cache.load();
        client.loop().workers().execute(cache::follow);
        return cache;
    }

    /** Returns the entry with this full name, if there is one. */
    public Optional<T> get(String name) {
        return Optional.ofNullable(entries.get(name));
    }

    /** Returns a copy of all entries, sorted by name. */
    public NavigableMap<String, T> snapshot() {
        // The copy constructor relies on the size, which can change meanwhile.
        var copy = new TreeMap<String, T>();
        entries.forEach(copy::put);
        return Collections.unmodifiableNavigableMap(copy);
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
        watch.close();
    }

    private void load() {
        var started = Moment.now();
        var listing = source.listing();
        var query = listing.query() + "prefix=" + Json.escape(prefix) + "&";
        var list = Futures.await(Pages.readAll(client, query, listing.items()));
        var loaded = new ConcurrentSkipListMap<String, T>();
        store(loaded, source.load(Json.list(list, listing.items(), item -> item)));
        entries = loaded;
        completeAt = started;
        unapplied = null;
        listeners.forEach(Listener::wake);
        watch = client.watch().prefix(listing.kind(), prefix).since(Json.string(list, "token")).open();
    }

    private void follow() {
        boolean inSync = true;
        boolean isStale = false;
        while (!closed) {
            try {
                if (inSync) {
                    update();
                } else {
                    load();
                    inSync = true;
                }
                isStale = false;
            } catch (RuntimeException failure) {
                var e = WardlockException.from(failure);
                if (e.is("closed") || e.is("cancelled")) {
                    return;
                }
                if (!(e instanceof WatchGapException)) {
                    client.loop().reporter.log(isStale ? Level.DEBUG : Level.WARNING,
                            "the cache of \"" + prefix + "\" is stale: " + e, null);
                    isStale = true;
                    LockSupport.parkNanos(Duration.ofSeconds(1).toNanos());
                }
                // After an outage the same page is applied again, which costs far less than a new load.
                inSync &= e instanceof UnavailableException;
            }
        }
    }

    private void update() {
        if (unapplied == null) {
            unapplied = watch.nextPage();
        }
        boolean changed = store(entries, source.update(unapplied));
        unapplied = null;
        if (watch.completeAt() != null) {
            completeAt = watch.completeAt();
        }
        if (changed) {
            listeners.forEach(Listener::wake);
        }
    }

    /** Returns whether an entry has changed. */
    private boolean store(Map<String, T> target, Map<String, Optional<T>> changes) {
        boolean changed = false;
        for (var change : changes.entrySet()) {
            var entry = change.getValue().orElse(null);
            var old = entry == null ? target.remove(change.getKey()) : target.put(change.getKey(), entry);
            changed |= !Objects.equals(old, entry);
        }
        return changed;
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
