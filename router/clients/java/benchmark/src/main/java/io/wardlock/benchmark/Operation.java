package io.wardlock.benchmark;

/** The unit that is counted. It throws if it fails, or if its result is incomplete. */
interface Operation {
    void run(int caller) throws Exception;

    /** Checks that a call has returned all that it should. */
    static void expect(int got, int wanted) {
        if (got != wanted) {
            throw new IllegalStateException("got " + got + " items or bytes instead of " + wanted);
        }
    }
}
