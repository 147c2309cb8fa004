package io.wardlock.internal;

import io.wardlock.Guard;
import java.util.ArrayList;
import java.util.List;

/** The guards that only the current thread will release. It is not part of the API. */
public final class ThreadHolds {
    private static final ThreadLocal<List<Guard>> HOLDS = new ThreadLocal<>();

    private ThreadHolds() {
    }

    /** Returns the guards of the current thread. */
    public static List<Guard> current() {
        var holds = HOLDS.get();
        return holds == null ? List.of() : holds;
    }

    /** Gives a guard to the current thread. */
    public static void add(Guard guard) {
        if (HOLDS.get() == null) {
            HOLDS.set(new ArrayList<>());
        }
        HOLDS.get().add(guard);
    }

    /** Takes a guard from the current thread. */
    public static void remove(Guard guard) {
        var holds = HOLDS.get();
        if (holds != null) {
            holds.remove(guard);
        }
    }
}
