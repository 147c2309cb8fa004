package io.wardlock;

import java.time.Duration;
import java.util.EnumMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.BooleanSupplier;

/**
 * Decides which call is sent next, so that a burst neither exceeds the limits of a socket nor delays calls of another
 * {@link Lane}. It belongs to the loop.
 */
final class Outbox {
    /** The classes of calls, by priority. */
    enum Lane {
        /** Keep-alives, openings of sessions, watches and snapshots, which are never held back. */
        URGENT,
        /** Releases and checks of guards. */
        UPKEEP,
        /** Cancels. They pile up while one shard is down, and must not hold up the releases in the others. */
        CANCEL,
        /** All other calls that the gateway answers at once. */
        SHORT,
        /** Calls that may wait in the queue of a lock. */
        WAIT;

        boolean isSheddable() {
            return this == SHORT || this == WAIT;
        }
    }

    private static final List<Lane> LANES = List.of(Lane.values());
    /** After this time, a call that may wait is taken to be in its queue, where it causes no more work. */
    private static final Duration TIME_TO_QUEUE = Duration.ofMillis(200);
    /** After this time any other call makes room, too, because only its shard may be down. */
    private static final Duration MAX_ACTIVE_TIME = Duration.ofSeconds(1);
    /** A socket takes about 15,000 calls. */
    private static final int MAX_WAITS = 12_000;
    /** The number of waits beyond that limit that try their lock after each {@link #TIME_TO_QUEUE}. */
    private static final int MAX_POLLS = 100;

    private final Loop loop;
    private final Loop.Alarm pollAlarm;
    private final Map<Lane, Window> windows = new EnumMap<>(Lane.class);
    private final Map<Lane, Intake> intakes = new EnumMap<>(Lane.class);
    private final Set<Runnable> overflow = new LinkedHashSet<>();
    private int waits;

    Outbox(Loop loop, BooleanSupplier isConnected) {
        this.loop = loop;
        this.pollAlarm = loop.alarm(() -> wake(MAX_POLLS));
        for (var lane : LANES) {
            var window = new Window(lane);
            windows.put(lane, window);
            if (lane.isSheddable()) {
                intakes.put(lane, new Intake(loop, window, isConnected));
            }
        }
    }

    Window windowOf(Call call) {
        return windowOf(call.lane);
    }

    Window windowOf(Lane lane) {
        return windows.get(lane);
    }

    /** Queues a call of the application, or returns false if it has too little time. Any thread may call this. */
    boolean offer(Lane lane, Intake.Entry entry) {
        return intakes.get(lane).offer(entry);
    }

    /** Lets calls of the application take the places that have become free. */
    void resumeIntakes() {
        intakes.get(Lane.SHORT).resume();
        intakes.get(Lane.WAIT).resume();
    }

    /** Notes that the holder of a lock has run out of time after so long. Any thread may call this. */
    void onGivenUpAfterGrant(long callersNanos) {
        var window = windowOf(Lane.WAIT);
        if (callersNanos >= Call.MIN_FAILED_WAIT.toNanos() && !window.overload.isShedding()) {
            // That time includes the grace for the release.
            loop.execute(() -> window.shedIfSlowFor(callersNanos * 4 / 5));
        }
    }

    void onOpened(Call call) {
        waits += call.lane == Lane.WAIT ? 1 : 0;
    }

    void onEnded(Call call) {
        windowOf(call).remove(call);
        if (call.lane == Lane.WAIT) {
            waits--;
            wake(1);
        }
    }

    /** Returns the next call that may be sent, or null. */
    Call peek(boolean congested) {
        for (var lane : LANES) {
            var window = windows.get(lane);
            var next = window.next();
            if (next != null && (lane == Lane.URGENT || !congested && !window.isFull())) {
                return next;
            }
        }
        return null;
    }

    /** Returns the time at which a call in flight stops counting against its lane. */
    static Moment activeUntil(Call call) {
        return activeUntil(call, call.lastSent);
    }

    static Moment activeUntil(Call call, Moment sent) {
        return sent.plus(call.lane == Lane.WAIT ? TIME_TO_QUEUE : MAX_ACTIVE_TIME);
    }

    boolean hasRoomToWait() {
        return waits < MAX_WAITS;
    }

    /** Runs {@code retry} when there is room for another wait, or when it is its turn to try without one. */
    void defer(Runnable retry) {
        overflow.add(retry);
        wake(hasRoomToWait() ? 1 : 0);
    }

    void withdraw(Runnable retry) {
        overflow.remove(retry);
    }

    void wake(int count) {
        var retries = overflow.iterator();
        for (int i = 0; i < count && retries.hasNext(); i++) {
            loop.execute(retries.next());
            retries.remove();
        }
        if (!overflow.isEmpty()) {
            pollAlarm.ringBy(Moment.in(TIME_TO_QUEUE));
        }
    }
}
