package io.wardlock.benchmark;

/** A client of one system, which all callers share. */
interface Library extends AutoCloseable {
    /** Returns the name and the version. */
    String name();

    /** Stores what the workload needs, and returns its operation. */
    Operation prepare(Workload workload) throws Exception;

    /** Ends all sessions, watches and registrations. */
    @Override
    void close();
}
