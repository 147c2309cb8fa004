package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;

/** Calls that cannot be served in time. The tests date their calls back, and so need not wait. */
class OverloadTest {
    private final Overload overload = new Overload();
    private final Window window = new Window(overload);

    @Test
    void aFullWindowTurnsAwayOnlyTheCallsThatItWouldDelayTooMuch() {
        var oldest = queue(Duration.ofMinutes(3));
        assertFalse(window.isTooSlowFor(call(Duration.ofMinutes(1))));
        fill();
        assertTrue(window.isTooSlowFor(call(Duration.ofMinutes(10))));
        assertFalse(window.isTooSlowFor(call(Duration.ofMinutes(20))));
        assertTrue(window.hasDelayed(oldest));
        window.onConnected();
        assertFalse(window.hasDelayed(oldest));
    }

    @Test
    void afterACancelInTheQueueTheNewestCallGoesFirstAndTheOldestStillGetsItsTurn() {
        fill();
        var cancelled = queue(Duration.ofSeconds(2));
        var oldest = queue(Duration.ofSeconds(1));
        queue(Duration.ZERO);
        var newest = queue(Duration.ZERO);
        window.onCancelled(cancelled);
        window.remove(cancelled);
        assertSame(oldest, window.next());
        window.activate(oldest);
        assertSame(newest, window.next());
    }

    @Test
    void aShortLimitIsRefusedOnlyWhileTheClientShedsAndItsBacklogIsLong() {
        long second = Duration.ofSeconds(1).toNanos();
        overload.backlog.set(1000);
        assertFalse(overload.refuses(second));
        overload.onWaited(second / 2, second);
        assertTrue(overload.refuses(second));
        assertFalse(overload.refuses(Moment.FOREVER.toNanos()));
        overload.backlog.set(0);
        assertFalse(overload.refuses(second));
    }

    @Test
    void aLongIntakeRefusesTheCallsThatAreLateAndStartsAllOthers() {
        var loop = new Loop(null, null);
        var intake = new Intake(loop, overload);
        var started = new ArrayList<Integer>();
        var refused = new ArrayList<Integer>();
        loop.takeTurn(() -> {
            for (int i = 0; i < 1000; i++) {
                int number = i;
                intake.add(new CompletableFuture<>(), i == 0 ? 0 : Moment.FOREVER.toNanos(),
                        () -> started.add(number), () -> refused.add(number));
            }
        });
        CompletableFuture.runAsync(loop::close, loop).join();
        assertEquals(List.of(0), refused);
        assertEquals(List.of(1, 999, 998), started.subList(0, 3));
        assertEquals(999, started.stream().distinct().count());
        assertEquals(0, overload.backlog.get());
    }

    private void fill() {
        while (!window.isFull()) {
            window.activate(queue(Duration.ZERO));
        }
    }

    private Call queue(Duration age) {
        var call = call(Duration.ofMinutes(5));
        window.add(call);
        call.queuedAt -= age.toNanos();
        return call;
    }

    private static Call call(Duration limit) {
        return new Call("GET", "/config/a", null, limit);
    }
}
