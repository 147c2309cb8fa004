package io.wardlock;

import com.google.gson.JsonObject;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/**
 * The source of a cache of values.
 *
 * @param read reads the document of one path
 */
record ValueSource(Function<String, CompletableFuture<Optional<JsonObject>>> read) implements Source<Config.Entry> {
    @Override
    public Listing listing() {
        return new Listing(Kind.CONFIG, "/config?", "configs");
    }

    @Override
    public Map<String, Optional<Config.Entry>> load(List<JsonObject> listed) {
        return readAll(listed.stream().map(item -> Json.string(item, "path")).toList());
    }

    /**
     * Reads each path that has events. An event may lack the value, and may be older than the list. A read has neither
     * problem, and one is enough for all events of a path in a page.
     */
    @Override
    public Map<String, Optional<Config.Entry>> update(List<Event> page) {
        return readAll(page.stream().map(Event::name).distinct().toList());
    }

    private Map<String, Optional<Config.Entry>> readAll(List<String> paths) {
        return Source.readEach(paths, read, document -> document.map(Config.Entry::of));
    }
}
