package io.wardlock;

import io.wardlock.internal.ThreadHolds;
import java.util.List;

/**
 * Finds a request that would wait for a lock of its own thread. A guard that the caller closes itself does not count,
 * because it may have been handed to another thread.
 */
final class SelfWait {
    /** One name of a guard. */
    private record Hold(Guard guard, String name, Mode mode) {
    }

    private SelfWait() {
    }

    /** Returns the error for a claim that only the current thread could satisfy, or null. */
    static WardlockException find(Pool pool, Claim<?> claim) {
        var guards = ThreadHolds.current();
        if (guards.isEmpty() || claim.options().maxWait().isZero()) {
            return null;
        }
        var holds = guards.stream()
                .filter(guard -> guard.session.loop == pool.loop && guard.kind() == claim.kind() && guard.isHeld())
                .flatMap(guard -> guard.claim.names().stream().map(name -> new Hold(guard, name, guard.modeOf(name))))
                .toList();
        for (var name : claim.names()) {
            for (var hold : holds) {
                if (blocks(hold, pool, claim, name, holds)) {
                    return WardlockException.of("already-held", "this thread would wait for itself: it asks for "
                            + claim + " while it holds " + hold.guard().claim + ", and locks are not reentrant", null);
                }
            }
        }
        return null;
    }

    private static boolean blocks(Hold hold, Pool pool, Claim<?> claim, String name, List<Hold> all) {
        boolean isSameSession = pool.isExplicit() && hold.guard().session.pool == pool;
        if (hold.name().equals(name)) {
            long holders = all.stream().filter(other -> other.name().equals(name)).count();
            return isSameSession || !hold.mode().admits(claim.modeOf(name), holders);
        }
        if (isSameSession || !claim.isInHierarchy() || !hold.guard().claim.isInHierarchy()) {
            return false;
        }
        if (name.startsWith(hold.name() + "/")) {
            return !hold.mode().admits(claim.modeOf(name).intent(), 1);
        }
        return hold.name().startsWith(name + "/") && !hold.mode().intent().admits(claim.modeOf(name), 1);
    }
}
