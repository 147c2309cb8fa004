package io.wardlock;

import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;

/** Follows the locks or the services under a prefix: it lists them, and then watches them until there is a gap. */
final class EventFollower<T> implements Follower<T> {
    private final Wardlock client;
    private final Source<T> source;
    private final String prefix;
    private volatile Feed feed;
    private volatile boolean closed;
    private boolean inSync;
    /** The pages whose reads have failed, or null. */
    private List<Update> unapplied;

    EventFollower(Wardlock client, Source<T> source, String prefix) {
        this.client = client;
        this.source = source;
        this.prefix = "prefix=" + Json.escape(prefix) + "&";
    }

    @Override
    public Change<T> load() {
        var started = Moment.now();
        var listing = source.listing();
        var list = Futures.await(Pages.readAll(client, listing.query() + prefix, listing.items()));
        var entries = source.load(Json.list(list, listing.items(), item -> item));
        var path = "/watch?" + prefix + "kind=" + Json.name(listing.kind()) + "&confirm=true";
        feed = new Feed(client, Feed.Shape.CONFIRMED_EVENTS, path, Json.string(list, "token"));
        if (closed) {
            feed.close();
        }
        unapplied = null;
        inSync = true;
        return new Change<>(entries, true, started);
    }

    @Override
    public CompletableFuture<Void> news() {
        return inSync && unapplied == null ? feed.news() : CompletableFuture.completedFuture(null);
    }

    @Override
    public Change<T> next() {
        if (!inSync) {
            return load();
        }
        try {
            return update();
        } catch (RuntimeException e) {
            // After an outage the same pages are applied again, which costs far less than a new load.
            if (!(e instanceof UnavailableException)) {
                inSync = false;
                feed.close();
            }
            throw e;
        }
    }

    @Override
    public void close() {
        closed = true;
        feed.close();
    }

    /** Takes all pages that have arrived, so that one read serves the many events of a busy name. */
    private Change<T> update() {
        if (unapplied == null) {
            unapplied = feed.nextBatch();
        }
        var events = unapplied.stream().flatMap(page -> page.events().stream()).toList();
        var completeAt = unapplied.stream().map(Update::completeAt).filter(Objects::nonNull)
                .reduce((earlier, later) -> later);
        var change = new Change<>(source.update(events), false, completeAt.orElse(null));
        unapplied = null;
        return change;
    }
}
