package io.wardlock;

import com.google.gson.JsonObject;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.NavigableMap;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;

/**
 * A local view of the locks, the configuration values or the services under a prefix. Reading it makes no call and
 * never blocks, also during an outage. It is thread-safe.
 *
 * <p>It lists the prefix and then watches it, on a thread of its own. An entry never goes back to an earlier state, but
 * two entries can be from different moments. After a gap it loads everything again, and replaces its contents in one
 * step.
 *
 * @param <T> the type of the entries
 * @see Config#cache
 * @see Services#cache
 * @see Wardlock#cacheLocks
 */
public final class Cache<T> implements AutoCloseable {
    /** The number of reads in flight. A value can have 1 MiB. */
    private static final int BATCH = 64;

    /**
     * Describes the calls for one kind.
     *
     * @param listQuery the path of the list, up to and including a {@code ?} or {@code &}
     * @param items the field of a page that has the items
     * @param nameField the field of an item that has its name
     * @param read reads the document of one name
     * @param parse makes an entry from such a document; an empty list counts as no entry
     */
    record Source<T>(Kind kind, String listQuery, String items, String nameField,
            Function<String, CompletableFuture<Optional<JsonObject>>> read, Function<JsonObject, T> parse) {
    }

    private final Wardlock client;
    private final Source<T> source;
    private final String prefix;
    private volatile NavigableMap<String, T> entries;
    private volatile Moment completeAt;
    private volatile Watch watch;
    private volatile boolean closed;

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

    /** Stops the updates. The entries stay readable. */
    @Override
    public void close() {
        closed = true;
        watch.close();
    }

    private void load() {
        var started = Moment.now();
        var query = source.listQuery() + "prefix=" + Json.escape(prefix) + "&";
        var list = Futures.await(Pages.readAll(client, query, source.items()));
        var items = Json.list(list, source.items(), item -> item);
        var loaded = new ConcurrentSkipListMap<String, T>();
        if (source.kind() == Kind.LOCK) {
            // Only the list of locks has whole documents.
            items.forEach(item -> store(loaded, Json.string(item, source.nameField()), Optional.of(item)));
        } else {
            refresh(loaded, items.stream().map(item -> Json.string(item, source.nameField())).toList());
        }
        entries = loaded;
        completeAt = started;
        watch = client.watch().prefix(source.kind(), prefix).since(Json.string(list, "token")).open();
    }

    private void follow() {
        boolean inSync = true;
        while (!closed) {
            try {
                if (inSync) {
                    update();
                } else {
                    load();
                    inSync = true;
                }
            } catch (RuntimeException failure) {
                var e = WardlockException.from(failure);
                if (e.is("closed") || e.is("cancelled")) {
                    return;
                }
                if (!(e instanceof WatchGapException)) {
                    client.loop().reporter.log(inSync ? Level.WARNING : Level.DEBUG,
                            "the cache of \"" + prefix + "\" is stale: " + e, null);
                    LockSupport.parkNanos(Duration.ofSeconds(1).toNanos());
                }
                inSync = false;
            }
        }
    }

    /**
     * Reads each name that has events. An event lacks parts of an entry, and may be older than the list. A read has
     * neither problem, and one is enough for all events of a name in a page.
     */
    private void update() {
        refresh(entries, watch.nextPage().stream().map(Event::name).distinct().toList());
        if (watch.completeAt() != null) {
            completeAt = watch.completeAt();
        }
    }

    private void refresh(NavigableMap<String, T> target, List<String> names) {
        for (int start = 0; start < names.size(); start += BATCH) {
            var batch = names.subList(start, Math.min(start + BATCH, names.size()));
            var reads = batch.stream().map(source.read()).toList();
            for (int i = 0; i < batch.size(); i++) {
                store(target, batch.get(i), Futures.await(reads.get(i)));
            }
        }
    }

    private void store(NavigableMap<String, T> target, String name, Optional<JsonObject> document) {
        document.map(source.parse())
                .filter(entry -> !(entry instanceof Collection<?> list && list.isEmpty()))
                .ifPresentOrElse(entry -> target.put(name, entry), () -> target.remove(name));
    }
}
