package io.wardlock;

import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** Follows the values under a prefix. The gateway makes sure that each update leads to whole transactions. */
record ValueFollower(Feed feed, Duration loadTimeout) implements Follower<Config.Entry> {
    @Override
    public Change<Config.Entry> load() {
        return change(feed.first(loadTimeout));
    }

    @Override
    public CompletableFuture<Void> news() {
        return feed.news();
    }

    @Override
    public Change<Config.Entry> next() {
        return change(feed.next());
    }

    @Override
    public void close() {
        feed.close();
    }

    private static Change<Config.Entry> change(Update update) {
        // In their sorted order, they go into the cache's tree faster.
        var entries = new LinkedHashMap<String, Optional<Config.Entry>>();
        for (var part : update.parts()) {
            Update.entries(part).forEach(entry -> entries.put(entry.path(), Optional.of(entry)));
            Json.strings(part.body(), "deleted").forEach(path -> entries.put(path, Optional.empty()));
        }
        return new Change<>(entries, Json.flag(update.last(), "replace"), update.completeAt());
    }
}
