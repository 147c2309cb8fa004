package io.wardlock;

import com.google.gson.JsonObject;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;

/**
 * The source of a cache of locks. The end of a grant is applied from its event. The event of a new grant lacks parts of
 * its holder, so the lock is read, but without a long queue.
 */
final class LockSource implements Source<List<Holder>> {
    /** A longer queue costs more than a list of one lock, for which the gateway asks every shard. */
    private static final int LONG_QUEUE = 32;

    /** A lock as it was last read. A list shows only its first holders and waiters. */
    private record Known(List<Holder> holders, boolean hasAllHolders, long queueLength) {
        static Known of(JsonObject lock) {
            var holders = Holder.listOf(lock);
            return new Known(holders, holders.size() >= Json.number(lock, "holderCount"),
                    Json.number(lock, "queueLength"));
        }

        Known without(List<Event> ended) {
            var tokens = ended.stream().map(Event::token).collect(Collectors.toSet());
            return new Known(holders.stream().filter(holder -> !tokens.contains(holder.token())).toList(),
                    hasAllHolders, queueLength);
        }
    }

    private static final Known FREE = new Known(List.of(), true, 0);

    private final Wardlock client;
    private final Map<String, Known> locks = new HashMap<>();

    LockSource(Wardlock client) {
        this.client = client;
    }

    @Override
    public Listing listing() {
        return new Listing(Kind.LOCK, "/locks?held=true&", "locks");
    }

    @Override
    public Map<String, Optional<List<Holder>>> load(List<JsonObject> listed) {
        locks.clear();
        listed.forEach(item -> locks.put(Json.string(item, "lockName"), Known.of(item)));
        var names = List.copyOf(locks.keySet());
        var partial = names.stream().filter(name -> !locks.get(name).hasAllHolders()).toList();
        locks.putAll(Source.readEach(partial, this::readWhole, known -> known));
        return entries(names);
    }

    @Override
    public Map<String, Optional<List<Holder>>> update(List<Event> page) {
        var events = page.stream().collect(Collectors.groupingBy(Event::name));
        var unread = new ArrayList<String>();
        events.forEach((name, own) -> {
            var known = locks.getOrDefault(name, FREE);
            if (known.hasAllHolders() && own.stream().allMatch(LockSource::onlyEndsGrant)) {
                locks.put(name, known.without(own));
            } else {
                unread.add(name);
            }
        });
        locks.putAll(Source.readEach(unread, this::read, known -> known));
        return entries(events.keySet());
    }

    /** The grant that replaces a converted one may be in the next page. */
    private static boolean onlyEndsGrant(Event event) {
        return event.type() == Event.Type.ENDED && !event.field("reason").equals(Optional.of("converted"));
    }

    private CompletableFuture<Known> read(String name) {
        if (locks.getOrDefault(name, FREE).queueLength() < LONG_QUEUE) {
            return readWhole(name);
        }
        return client.read("/locks?limit=1&prefix=" + Json.escape(name)).thenCompose(page -> {
            var known = Json.list(page, "locks", lock -> lock).stream()
                    .filter(lock -> name.equals(Json.string(lock, "lockName"))).findAny().map(Known::of).orElse(FREE);
            return known.hasAllHolders() ? CompletableFuture.completedFuture(known) : readWhole(name);
        });
    }

    private CompletableFuture<Known> readWhole(String name) {
        return client.readLock(name).thenApply(lock -> lock.map(Known::of).orElse(FREE));
    }

    /** Returns the entries of these locks, and forgets those without holders. */
    private Map<String, Optional<List<Holder>>> entries(Collection<String> names) {
        var entries = new HashMap<String, Optional<List<Holder>>>();
        for (var name : names) {
            var holders = locks.get(name).holders();
            if (holders.isEmpty()) {
                locks.remove(name);
            }
            entries.put(name, Optional.of(holders).filter(list -> !list.isEmpty()));
        }
        return entries;
    }
}
