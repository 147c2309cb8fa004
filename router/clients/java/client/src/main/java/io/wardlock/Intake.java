package io.wardlock;

import java.util.Deque;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedDeque;

/** Hands the application's calls to the loop. They queue here if the client's own CPU is the bottleneck. */
final class Intake {
    private record Entry(CompletableFuture<?> result, long addedAt, long limitNanos, Runnable start, Runnable refuse) {
        long waitedNanos() {
            return System.nanoTime() - addedAt;
        }
    }

    private final Loop loop;
    private final Overload overload;
    private final Deque<Entry> entries = new ConcurrentLinkedDeque<>();
    private final Runnable takeOne = this::takeOne;
    /** It belongs to the loop. */
    private long places;

    Intake(Loop loop, Overload overload) {
        this.loop = loop;
        this.overload = overload;
    }

    /** Has the loop run {@code start}, or {@code refuse} if the call has waited too long. Any thread may call this. */
    void add(CompletableFuture<?> result, long limitNanos, Runnable start, Runnable refuse) {
        overload.backlog.incrementAndGet();
        entries.addLast(new Entry(result, System.nanoTime(), limitNanos, start, refuse));
        loop.execute(takeOne);
    }

    private void takeOne() {
        var oldest = entries.getFirst();
        boolean isLate = false;
        if (overload.isCrowded() && oldest.result().isDone()) {
            overload.onCancelled(oldest.waitedNanos());
        } else if (overload.isCrowded()) {
            overload.onWaited(oldest.waitedNanos(), oldest.limitNanos());
            isLate = oldest.waitedNanos() > oldest.limitNanos() / 2;
        }
        overload.backlog.decrementAndGet();
        if (isLate) {
            entries.removeFirst().refuse().run();
        } else if (!oldest.result().isDone() && overload.prefersNewest(places++)) {
            entries.removeLast().start().run();
        } else {
            entries.removeFirst().start().run();
        }
    }
}
