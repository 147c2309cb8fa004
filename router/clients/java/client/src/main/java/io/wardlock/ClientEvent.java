package io.wardlock;

import java.time.Duration;

/**
 * Something that has happened in a client, for metrics and traces. The name of a set of locks is their names, separated
 * by commas. Later versions may add types.
 *
 * @see Wardlock.Builder#onEvent
 */
public interface ClientEvent {
    /**
     * The client has a new connection.
     *
     * @param address the URL of the gateway
     */
    record Connected(String address) implements ClientEvent {
    }

    /**
     * A call or a connection has failed, and the client tries again.
     *
     * @param code the {@linkplain WardlockException#code() code} of the failure
     */
    record Retry(String code) implements ClientEvent {
    }

    /**
     * A guard is in {@linkplain Guard.State#JEOPARDY jeopardy}.
     *
     * @param name the name of its lock, election or instance
     */
    record Jeopardy(String name) implements ClientEvent {
    }

    /**
     * A guard is lost.
     *
     * @param name the name of its lock, election or instance
     * @param reason an explanation for people
     */
    record Lost(String name, String reason) implements ClientEvent {
    }

    /**
     * An acquire or a campaign has ended.
     *
     * @param name the name of the lock or the election
     * @param duration the time that the caller has waited
     * @param acquired whether it has succeeded
     */
    record Waited(String name, Duration duration, boolean acquired) implements ClientEvent {
    }

    /**
     * A guard that was still held is released.
     *
     * @param name the name of its lock, election or instance
     * @param duration the time for which it was held
     */
    record Released(String name, Duration duration) implements ClientEvent {
    }

    /**
     * A scheduled job has run here.
     *
     * @param name the name of the job
     * @param outcome {@code succeeded}, {@code failed}, {@code timed-out} or {@code lost}
     * @param duration the time that it took
     */
    record Ran(String name, String outcome, Duration duration) implements ClientEvent {
    }

    /**
     * A scheduled job is running elsewhere, or is not due.
     *
     * @param name the name of the job
     * @param reason an explanation for people
     */
    record Skipped(String name, String reason) implements ClientEvent {
    }
}
