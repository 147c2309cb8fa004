package io.wardlock;

import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** Brings a {@link Cache} its changes. One thread at a time asks for them, and any thread may close it. */
interface Follower<T> {
    /**
     * A step from one state of a cache to the next.
     *
     * @param entries the new entries by name; an empty one means that the name has none
     * @param replaces whether all earlier entries are dropped
     * @param completeAt a time up to which no change is missing afterwards, or null
     */
    record Change<T>(Map<String, Optional<T>> entries, boolean replaces, Moment completeAt) {
    }

    /** Reads the first state. That fails like any other read, and then leaves nothing open. */
    Change<T> load();

    /** Returns a future that completes when {@link #next} has work to do. */
    CompletableFuture<Void> news();

    /** Waits for the next change. If this fails, it can be called again. */
    Change<T> next();

    void close();
}
