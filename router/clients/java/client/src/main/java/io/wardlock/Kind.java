package io.wardlock;

/** The kinds of names. Each kind has names of its own, so a lock and an election can have the same one. */
public enum Kind {
    /** A lock. */
    LOCK,
    /** An election. */
    ELECTION,
    /** A path of the configuration. */
    CONFIG,
    /** A service with its instances. */
    SERVICE
}
