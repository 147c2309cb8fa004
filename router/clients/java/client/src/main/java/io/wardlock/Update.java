package io.wardlock;

import com.google.gson.JsonObject;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;

/**
 * The answers of a {@link Feed} up to and including one with a token.
 *
 * @param completeAt a time up to which no change is missing, or null if the gateway does not say
 */
record Update(List<Answer> parts, String token, Moment completeAt) {
    JsonObject last() {
        return parts.getLast().body();
    }

    List<Event> events() {
        var events = new ArrayList<Event>();
        for (var part : parts) {
            var values = part.values().iterator();
            events.addAll(Json.list(part.body(), "events", event -> new Event(event, values.next())));
        }
        return events;
    }

    List<String> paths() {
        var paths = new ArrayList<String>();
        parts.forEach(part -> paths.addAll(Json.strings(part.body(), "paths")));
        return Collections.unmodifiableList(paths);
    }

    /** Returns the new values in one part of a snapshot or a cache. */
    static List<Config.Entry> entries(Answer part) {
        var paths = Json.strings(part.body(), "paths");
        var versions = part.body().getAsJsonArray("versions");
        var entries = new ArrayList<Config.Entry>(paths.size());
        for (int i = 0; i < paths.size(); i++) {
            var value = part.values().get(i).orElseThrow();
            entries.add(new Config.Entry(paths.get(i), value, versions.get(i).getAsLong()));
        }
        return entries;
    }
}
