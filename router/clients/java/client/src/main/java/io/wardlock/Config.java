package io.wardlock;

import com.google.gson.JsonObject;
import java.util.List;
import java.util.Optional;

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
        static Entry of(JsonObject document) {
            return new Entry(Json.string(document, "path"), Value.read(document), Json.number(document, "version"));
        }

        /** Returns the value as text. */
        public String text() {
            return value.text();
        }
    }

    private final Wardlock client;

    Config(Wardlock client) {
        this.client = client;
    }

    /** Returns the value of a path, if it has one. */
    public Optional<Entry> get(String path) {
        return client.find(url(path), "no-such-path").map(Entry::of);
    }

    /** Returns the paths under a prefix that have a value, in order. */
    public List<String> paths(String prefix) {
        var all = Futures.await(Pages.readAll(client, "/config?prefix=" + Json.escape(prefix) + "&", "configs"));
        return Json.list(all, "configs", entry -> Json.string(entry, "path"));
    }

    /** Sets a path to plain text, and returns its new version. */
    public long put(String path, String text) {
        return put(path, Value.of(text));
    }

    /** Sets a path, and returns its new version. */
    public long put(String path, Value value) {
        return Json.number(client.change("PUT", url(path), value.toJson()), "version");
    }

    /**
     * Sets a path only if it is at {@code expectedVersion}, where 0 means that it has no value.
     *
     * @return the new version
     * @throws WardlockException with the code {@code version-mismatch} and the field {@code currentVersion} otherwise
     */
    public long put(String path, Value value, long expectedVersion) {
        var body = Json.with(value.toJson(), "expectedVersion", expectedVersion);
        return Json.number(client.change("PUT", url(path), body), "version");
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
        return Cache.open(client, new ValueSource(path -> client.read(url(path), "no-such-path")), prefix);
    }

    private boolean remove(String url) {
        try {
            client.change("DELETE", url, null);
            return true;
        } catch (WardlockException e) {
            if (e.is("no-such-path")) {
                return false;
            }
            throw e;
        }
    }

    private static String url(String path) {
        return "/config/" + Json.escape(path);
    }
}
