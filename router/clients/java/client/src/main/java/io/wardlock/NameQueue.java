package io.wardlock;

import java.time.Duration;
import java.util.BitSet;
import java.util.Comparator;
import java.util.LinkedHashSet;
import java.util.NavigableMap;
import java.util.NavigableSet;
import java.util.SequencedSet;
import java.util.TreeMap;
import java.util.TreeSet;

/** The use of one name in a {@link Pool}: who has asked the cluster, and who is next (rule 7). */
final class NameQueue {
    private static final int MAX_UNANSWERED = 16;
    private static final Comparator<Acquisition<?>> ORDER =
            Comparator.<Acquisition<?>>comparingLong(each -> -each.priority).thenComparingLong(each -> each.arrival);
    /** A cluster that has not answered a cancel after this time is taken to be down. */
    private static final Duration STALL_TIME = Duration.ofMillis(100);

    /** The slots of the sessions that hold it, wait for it, or have yet to clean it up. */
    final BitSet slots = new BitSet();
    /** The part of the queue whose wait is over. */
    final SequencedSet<Acquisition<?>> overdue = new LinkedHashSet<>();

    private final boolean explicit;
    private final NavigableSet<Acquisition<?>> queue = new TreeSet<>(ORDER);
    /** The number of unanswered turns with each priority. */
    private final NavigableMap<Long, Integer> priorities = new TreeMap<>();
    private int unanswered;
    private int tries;
    /** The number of turns that are being cancelled, and the time since which the cluster has answered no cancel. */
    private int cancels;
    private Moment cancellingSince;

    NameQueue(boolean explicit) {
        this.explicit = explicit;
    }

    /** Returns whether an acquisition that arrives has to queue. */
    boolean isBlocked() {
        return isFull() || !explicit && hasQueue();
    }

    boolean hasQueue() {
        return !queue.isEmpty();
    }

    boolean isUnused() {
        return unanswered == 0 && slots.isEmpty() && queue.isEmpty();
    }

    /** Returns whether a request is unanswered whose caller still waits. */
    boolean isAwaited() {
        return unanswered > cancels;
    }

    boolean isStalled() {
        return cancels > 0 && cancellingSince.plus(STALL_TIME).hasPassed();
    }

    void add(Acquisition<?> acquisition) {
        queue.add(acquisition);
    }

    void remove(Acquisition<?> acquisition) {
        queue.remove(acquisition);
        overdue.remove(acquisition);
    }

    /** Returns the queued acquisition that may go on, or null. */
    Acquisition<?> next() {
        if (queue.isEmpty()) {
            return null;
        }
        if (!isFull() || !explicit && countAhead(queue.first().priority) < MAX_UNANSWERED) {
            return queue.first();
        }
        return explicit || tries > 0 || overdue.isEmpty() ? null : overdue.getFirst();
    }

    /** Notes that a turn begins, if {@code change} is 1, or ends, if it is -1. */
    void count(Pool.Turn turn, int change) {
        unanswered += change;
        tries += turn.isTry() ? change : 0;
        priorities.merge(turn.priority(), change, (count, more) -> count + more == 0 ? null : count + more);
    }

    void onCancelSent() {
        if (cancels++ == 0) {
            cancellingSince = Moment.now();
        }
    }

    void onCancelEnded() {
        cancels--;
        cancellingSince = Moment.now();
    }

    /** Counts the requests that the cluster would serve before one with this priority. */
    private int countAhead(long priority) {
        int ahead = 0;
        for (int count : priorities.tailMap(priority, true).values()) {
            ahead += count;
        }
        return ahead;
    }

    private boolean isFull() {
        return explicit ? !slots.isEmpty() : unanswered >= MAX_UNANSWERED;
    }
}
