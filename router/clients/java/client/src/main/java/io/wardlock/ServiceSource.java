package io.wardlock;

import com.google.gson.JsonObject;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;

/**
 * The source of a cache of services. It follows single instances, so that a change costs about its own size.
 *
 * <p>A list or a read can be newer than the events that follow it, so an event counts only if it is newer than its
 * instance. That of a registration lacks the metadata, so its instance is read.
 */
final class ServiceSource implements Source<List<Instance>> {
    /** The order in which the cluster lists ids. */
    private static final Comparator<String> ID_ORDER =
            Comparator.comparing(id -> id.getBytes(StandardCharsets.UTF_8), Arrays::compareUnsigned);

    /** An instance with the revision of its last change. */
    private record Revised(Instance instance, long revision) {
        static Revised of(JsonObject document) {
            return new Revised(Instance.of(document), Json.number(document, "revision"));
        }
    }

    private record Key(String service, String id) {
    }

    private final Wardlock client;
    private final Map<String, NavigableMap<String, Revised>> services = new HashMap<>();

    ServiceSource(Wardlock client) {
        this.client = client;
    }

    @Override
    public Listing listing() {
        return new Listing(Kind.SERVICE, "/services?", "services");
    }

    @Override
    public Map<String, Optional<List<Instance>>> load(List<JsonObject> listed) {
        var names = listed.stream().map(item -> Json.string(item, "service")).toList();
        services.clear();
        readLists(names);
        return entries(names);
    }

    @Override
    public Map<String, Optional<List<Instance>>> update(List<Event> page) {
        var unread = new HashMap<String, Set<String>>();
        page.forEach(event -> apply(event, unread.computeIfAbsent(event.name(), name -> new HashSet<>())));
        var lists = new ArrayList<String>();
        var singles = new ArrayList<Key>();
        unread.forEach((service, ids) -> {
            // With its request, a single instance costs about twice its share of the list.
            if (ids.size() > Math.max(instances(service).size() / 2, 1)) {
                lists.add(service);
            } else {
                ids.forEach(id -> singles.add(new Key(service, id)));
            }
        });
        readLists(lists);
        readSingles(singles);
        return entries(List.copyOf(unread.keySet()));
    }

    /** Applies an event, or adds its instance to those of its service that must be read. */
    private void apply(Event event, Set<String> unread) {
        var instances = instances(event.name());
        var id = Json.string(event.document(), "instanceId");
        long revision = Json.number(event.document(), "revision");
        var known = instances.get(id);
        if (known != null && known.revision() >= revision) {
            return;
        }
        if (event.type() == Event.Type.DEREGISTERED) {
            instances.remove(id);
            unread.remove(id);
        } else if (event.type() != Event.Type.HEALTH) {
            unread.add(id);
        } else if (known != null && !unread.contains(id)) {
            // An unread instance keeps its revision, so that it is still read if the page is applied again.
            var health = Json.constant(event.document(), "health", Instance.Health.class);
            instances.put(id, new Revised(known.instance().withHealth(health), revision));
        }
    }

    private void readLists(List<String> names) {
        Source.readEach(names, client.services()::read, list -> Json.list(list, "instances", Revised::of))
                .forEach((service, listed) -> {
                    var instances = instances(service);
                    instances.clear();
                    listed.forEach(revised -> instances.put(revised.instance().id(), revised));
                });
    }

    private void readSingles(List<Key> keys) {
        var found = Source.readEach(keys,
                key -> client.read(Services.path(key.service(), key.id()), "no-such-instance"),
                document -> document.map(Revised::of));
        found.forEach((key, revised) -> instances(key.service()).compute(key.id(), (id, old) -> revised.orElse(null)));
    }

    private NavigableMap<String, Revised> instances(String service) {
        return services.computeIfAbsent(service, name -> new TreeMap<>(ID_ORDER));
    }

    /** Returns the entries of these services, and forgets those without instances. */
    private Map<String, Optional<List<Instance>>> entries(List<String> names) {
        var entries = new HashMap<String, Optional<List<Instance>>>();
        for (var name : names) {
            var instances = instances(name).values().stream().map(Revised::instance).toList();
            if (instances.isEmpty()) {
                services.remove(name);
            }
            entries.put(name, Optional.of(instances).filter(list -> !list.isEmpty()));
        }
        return entries;
    }
}
