package io.wardlock;

import static io.wardlock.ClusterTest.assertFails;
import static io.wardlock.ClusterTest.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Calls that cannot be served in time. Each test begins with a full window. */
class OverloadTest {
    private static final Duration LONG = Duration.ofHours(1);
    private static final Duration SHORT = Duration.ofMillis(200);

    private final Loop loop = new Loop(null, null);
    private final Window window = new Window(Outbox.Lane.WAIT);
    private volatile boolean isConnected = true;
    private final Intake intake = new Intake(loop, window, () -> isConnected);
    private final BlockingQueue<CompletableFuture<Void>> started = new LinkedBlockingQueue<>();
    private final List<Call> calls = new ArrayList<>();
    private Call inFlight;

    @BeforeEach
    void fillWindow() {
        while (!window.isFull()) {
            takePlace();
        }
    }

    @AfterEach
    void closeLoop() {
        loop.takeTurn(loop::close);
    }

    @Test
    void aCallStartsOnlyWhenItHasAPlace() throws InterruptedException {
        var first = offer(LONG, LONG);
        var second = offer(LONG, LONG);
        freePlace();
        assertSame(first, started.take());
        assertFails("unavailable", () -> Futures.await(offer(SHORT, SHORT)));
        assertTrue(started.isEmpty());
        isConnected = false;
        assertSame(second, started.take());
    }

    @Test
    void aWaitCountsAsTheLimitOnlyWhileOtherCallsSucceed() throws InterruptedException {
        var waiting = offer(LONG, SHORT);
        Thread.sleep(SHORT);
        assertFalse(waiting.isDone());
        inFlight.lastSent = Moment.now();
        await(() -> {
            var answer = new Answer(1, 200, false, false, 0, Json.object(), List.of());
            loop.takeTurn(() -> window.onSucceeded(inFlight, answer));
            return waiting.isDone();
        });
        assertFails("unavailable", () -> Futures.await(waiting));
    }

    @Test
    void aCancelInTheQueueMakesTheNewestCallGoFirst() throws InterruptedException {
        var calls = Stream.generate(() -> offer(LONG, LONG)).limit(300).toList();
        Thread.sleep(30);
        loop.takeTurn(() -> {
            calls.get(298).cancel(false);
            freePlace();
        });
        // The sweep may have handed on the cancelled call first.
        await(() -> started.stream().anyMatch(call -> !call.isDone()));
        assertSame(calls.getLast(), started.stream().filter(call -> !call.isDone()).findFirst().orElseThrow());
    }

    @Test
    void aCallWithoutADeadlineGetsItsTurnAmongNewerOnes() {
        var oldest = offer(LONG, LONG);
        await(() -> {
            window.overload.shed(1);
            offer(LONG, LONG);
            offer(LONG, LONG);
            freePlace();
            return started.contains(oldest);
        });
    }

    @Test
    void aLongQueueThatShedsRefusesOnlyShortLimitsAtOnceAndWithoutAStackTrace() {
        for (int i = 0; i < 300; i++) {
            offer(LONG, LONG);
        }
        window.overload.shed(SHORT.toNanos());
        var refused = offer(Duration.ofSeconds(4), LONG);
        assertTrue(refused.isDone());
        assertEquals(0, assertFails("unavailable", () -> Futures.await(refused)).getStackTrace().length);
        assertFalse(offer(LONG, LONG).isDone());
    }

    @Test
    void anAnswerThatTakesHalfOfItsWaitBeginsAnOverloadUnlessAllAnswersAreThatSlow() {
        var answer = new Answer(1, 200, false, false, 0, Json.object(), List.of());
        inFlight.isAcquire = true;
        inFlight.wait = Duration.ofSeconds(30);
        inFlight.lastSent = Moment.in(Duration.ofSeconds(-20));
        window.onSucceeded(inFlight, answer);
        assertFalse(window.overload.isShedding());

        inFlight.lastSent = Moment.now();
        window.onSucceeded(inFlight, answer);
        assertFalse(window.overload.isShedding());
        inFlight.lastSent = Moment.in(Duration.ofSeconds(-20));
        window.onSucceeded(inFlight, answer);
        assertTrue(window.overload.isShedding());
    }

    @Test
    void inAnOverloadPromptAnswersWidenTheWindowAndLateOnesNarrowIt() {
        var answer = new Answer(1, 200, false, false, 0, Json.object(), List.of());
        window.deactivate(inFlight);
        for (var took : List.of(LONG, Duration.ZERO)) {
            inFlight.lastSent = Moment.in(took.negated());
            for (int i = 0; i < 5000; i++) {
                window.overload.shed(LONG.toNanos());
                window.onSucceeded(inFlight, answer);
            }
            assertEquals(!took.isZero(), window.isFull());
        }
    }

    @Test
    void theFirstLateAnswerOfAnOverloadNarrowsTheWindowAtOnce() {
        calls.subList(100, calls.size()).forEach(window::deactivate);
        window.overload.shed(SHORT.toNanos());
        assertFalse(window.isFull());
        inFlight.lastSent = Moment.in(SHORT.negated());
        window.onSucceeded(inFlight, new Answer(1, 200, false, false, 0, Json.object(), List.of()));
        assertTrue(window.isFull());
    }

    @Test
    void lateGrantsLeaveRoomForThePeakRate() {
        var answer = new Answer(1, 200, false, false, 0, Json.object(), List.of());
        inFlight.isAcquire = true;
        inFlight.lastSent = Moment.in(LONG.negated());
        for (int i = 0; i < 5000; i++) {
            window.overload.shed(LONG.toNanos());
            window.onSucceeded(inFlight, answer);
        }
        assertFalse(window.isFull());
    }

    @Test
    void aPeakRateOutlastsAPauseAndIsThenForgotten() {
        long second = Duration.ofSeconds(1).toNanos();
        var rate = new PeakRate(0);
        rate.count(0);
        rate.count(0);
        rate.count(second);
        assertEquals(8, rate.eventsIn(second, second));
        assertEquals(4, rate.eventsIn(second, 2 * second));
        assertEquals(0, rate.eventsIn(second, 3 * second));
    }

    @Test
    void aReservationLapses() {
        window.deactivate(inFlight);
        window.reserve().release();
        assertTrue(window.hasRoom());
        await(() -> {
            window.reserve();
            return !window.hasRoom();
        });
        await(window::hasRoom);
    }

    private CompletableFuture<Void> offer(Duration limit, Duration wait) {
        var result = new CompletableFuture<Void>();
        var entry = new Intake.Entry(result, limit.toNanos(), wait.toNanos()) {
            @Override
            void start() {
                if (!result.isDone()) {
                    takePlace();
                }
                started.add(result);
            }

            @Override
            void refuse() {
                result.completeExceptionally(Overload.error());
            }
        };
        if (!intake.offer(entry)) {
            entry.refuse();
        }
        return result;
    }

    private void takePlace() {
        inFlight = new Call("GET", "/config/a", null, LONG);
        calls.add(inFlight);
        window.activate(inFlight);
    }

    private void freePlace() {
        loop.takeTurn(() -> {
            window.deactivate(inFlight);
            intake.resume();
        });
    }
}
