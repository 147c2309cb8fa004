package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.NavigableMap;
import java.util.Optional;
import java.util.TreeMap;

/** The configuration store, from {@link Wardlock#config()}. Each change of a path increments its version. */
public final class Config {
    /**
     * A path with its value.
     *
     * @param path the path
     * @param value the value
     * @param version the version of the path, which is at least 1
     */
    public record Entry(String path, Value value, long version) {
        /** Returns the value as text. */
        public String text() {
            return value.text();
        }
    }

    /**
     * The values under a prefix in one state, which has all of a transaction or none of it.
     *
     * @param entries the values by their paths
     * @param token the token {@linkplain Watch.Builder#since from which a watch} gets all later changes
     */
    public record Snapshot(NavigableMap<String, Entry> entries, String token) {
    }

    private final Wardlock client;
    private final Duration snapshotTimeout;

    Config(Wardlock client, Duration snapshotTimeout) {
        this.client = client;
        this.snapshotTimeout = snapshotTimeout;
    }

    /** Returns the value of a path, if it has one. */
    public Optional<Entry> get(String path) {
        var call = new Call("GET", url(path), null, client.timeout()).attaching(List.of());
        return find(call).map(found -> new Entry(
                Json.string(found, "path"), call.values.getFirst().orElseThrow(), Json.number(found, "version")));
    }

    /** Returns all values under a prefix, in one state. */
    public Snapshot snapshot(String prefix) {
        var state = readPrefix(prefix, "");
        var entries = new TreeMap<String, Entry>();
        state.parts().forEach(part -> Update.entries(part).forEach(entry -> entries.put(entry.path(), entry)));
        return new Snapshot(Collections.unmodifiableNavigableMap(entries), state.token());
    }

    /** Returns the paths under a prefix that have a value, in order and in one state. */
    public List<String> paths(String prefix) {
        return readPrefix(prefix, "&values=false").paths();
    }

    /** Sets a path to {@linkplain Value#of(String) text}, which keeps its type, and returns its new version. */
    public long put(String path, String text) {
        return put(path, Value.of(text));
    }

    /** Sets a path, and returns its new version. */
    public long put(String path, Value value) {
        return store(path, value, null);
    }

    /**
     * Sets a path only if it is at {@code expectedVersion}, where 0 means that it has no value.
     *
     * @return the new version
     * @throws WardlockException with the code {@code version-mismatch} and the field {@code currentVersion} otherwise
     */
    public long put(String path, Value value, long expectedVersion) {
        return store(path, value, expectedVersion);
    }

    /** Deletes the value of a path, and returns whether it had one. */
    public boolean delete(String path) {
        return remove(url(path));
    }

    /**
     * Deletes the value of a path only if it is at {@code expectedVersion}, and returns whether it had one.
     *
     * @throws WardlockException with the code {@code version-mismatch} otherwise
     */
    public boolean delete(String path, long expectedVersion) {
        return remove(url(path) + "?expectedVersion=" + expectedVersion);
    }

    /** Opens a cache of the values under a prefix, by their paths. */
    public Cache<Entry> cache(String prefix) {
        var updates = feed(Feed.Shape.VALUES, prefix, "&follow=true");
        return Cache.open(client, new ValueFollower(updates, snapshotTimeout), prefix);
    }

    private Update readPrefix(String prefix, String options) {
        try (var feed = feed(Feed.Shape.SNAPSHOT, prefix, options)) {
            return feed.first(snapshotTimeout);
        }
    }

    private Feed feed(Feed.Shape shape, String prefix, String options) {
        var path = "/config:snapshot?prefix=" + Json.escape(prefix) + options;
        return new Feed(client, shape, path, null);
    }

    private long store(String path, Value value, Long expectedVersion) {
        var attached = new Attached();
        var body = Json.add(value.toPut(attached), "expectedVersion", expectedVersion);
        var call = new Call("PUT", url(path), body, client.timeout()).keyed().attaching(attached.pieces());
        return Json.number(Futures.await(client.send(call)), "version");
    }

    private boolean remove(String url) {
        return find(new Call("DELETE", url, null, client.timeout()).keyed()).isPresent();
    }

    /** Makes a call, and returns nothing if its path has no value. */
    private Optional<JsonObject> find(Call call) {
        try {
            return Optional.of(Futures.await(client.send(call)));
        } catch (WardlockException e) {
            if (e.is("no-such-path")) {
                return Optional.empty();
            }
            throw e;
        }
    }

    private static String url(String path) {
        return "/config/" + Json.escape(path);
    }
}
