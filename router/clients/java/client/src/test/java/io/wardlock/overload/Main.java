package io.wardlock.overload;

import com.google.gson.JsonParser;
import io.wardlock.Wardlock;
import io.wardlock.overload.Round.Limit;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Locale;

/**
 * Measures how one client keeps its deadlines when it is offered more locks than it or its cluster can serve.
 *
 * <p>It lets the JIT compile the paths of all loads, and then measures each {@link Limit}. "Short deadlines" in
 * loadtest/FIGURES.md has the method and the targets.
 */
public final class Main {
    private static final double MIN_SHARE = 0.8;
    private static final int WARM_UPS = 5;
    private static final Duration WARM_UP_STEP = Duration.ofMillis(700);
    /** A longer deadline may never be reached in a step of the warm-up. */
    private static final Duration SHORT_DEADLINE = Duration.ofMillis(100);
    private static final Duration IDLE_STEP = Duration.ofMillis(100);
    private static final List<Integer> CALLERS = List.of(128, 256, 384, 512, 1024);
    private static final List<Limit> LIMITS = List.of(Limit.WAIT, Limit.INTERRUPT);
    private static final double MAX_LATE_SHARE = 0.01;
    private static final int OVERLOADS = 3;

    private final Wardlock client;
    private final Duration deadline;
    private final Duration duration;
    /** Whether few calls were late in each overload, and none has left a lock. */
    private boolean isClean = true;

    private Main(Wardlock client, Duration deadline, Duration duration) {
        this.client = client;
        this.deadline = deadline;
        this.duration = duration;
    }

    /** Takes the deadline and the length of the overload in milliseconds, and the multiple of the best rate. */
    public static void main(String[] args) throws InterruptedException {
        boolean holds;
        try (var client = Wardlock.connect()) {
            var deadline = Duration.ofMillis(Long.parseLong(args[0]));
            var duration = Duration.ofMillis(Long.parseLong(args[1]));
            holds = new Main(client, deadline, duration).withstands(Integer.parseInt(args[2]));
        }
        if (!holds) {
            System.err.println("the client does not withstand the overload");
            System.exit(1);
        }
    }

    private boolean withstands(int times) throws InterruptedException {
        warmUp(times);
        System.out.println("| load | offered/s | in time/s | refused early | other failures | over 100 ms late"
                + " | held afterwards |");
        System.out.println("|---|---|---|---|---|---|---|");
        int callers = findBestCallers();
        double share = 1;
        for (var limit : LIMITS) {
            share = Math.min(share, overload(limit, callers, times));
        }
        System.out.printf("%nat %d times the best rate, %.0f %% of it succeeds in time%n", times, 100 * share);
        return isClean && share >= MIN_SHARE;
    }

    /** Returns the share of the best rate that succeeds in time. */
    private double overload(Limit limit, int callers, int times) throws InterruptedException {
        var shares = new double[OVERLOADS];
        var lateShares = new double[OVERLOADS];
        for (int i = 0; i < OVERLOADS; i++) {
            // The machine's speed drifts, so each overload has a best rate of its own.
            double best = rateOf(callers);
            var round = new Round(client, limit, deadline, duration).offer(times * best);
            Thread.sleep(Duration.ofSeconds(1));
            isClean &= report(limit.name().toLowerCase(Locale.ROOT), round) == 0;
            shares[i] = round.rate() / best;
            lateShares[i] = round.late.doubleValue() / round.started.get();
        }
        isClean &= median(lateShares) <= MAX_LATE_SHARE;
        return median(shares);
    }

    private void warmUp(int times) throws InterruptedException {
        for (int i = 0; i < WARM_UPS; i++) {
            double rate = new Round(client, Limit.NONE, deadline, WARM_UP_STEP).repeat(CALLERS.get(1)).rate();
            for (var limit : LIMITS) {
                new Round(client, limit, i % 2 == 0 ? deadline : SHORT_DEADLINE, WARM_UP_STEP).offer(times * rate);
            }
            // The JIT ends sooner while it has the CPU to itself.
            Duration before;
            do {
                before = cpuTime();
                Thread.sleep(IDLE_STEP);
            } while (cpuTime().minus(before).compareTo(IDLE_STEP.dividedBy(3)) > 0);
        }
    }

    private int findBestCallers() {
        var rates = CALLERS.stream().map(this::rateOf).toList();
        return CALLERS.get(rates.indexOf(Collections.max(rates)));
    }

    private double rateOf(int callers) {
        var round = new Round(client, Limit.NONE, deadline, duration).repeat(callers);
        report(callers + " callers", round);
        return round.rate();
    }

    private static double median(double[] values) {
        return Arrays.stream(values).sorted().toArray()[values.length / 2];
    }

    /** Prints a row, and returns the number of locks that the round has left. */
    private int report(String load, Round round) {
        var page = JsonParser.parseString(client.call("GET", "/locks?limit=1000&prefix=" + round.prefix, null));
        int held = page.getAsJsonObject().getAsJsonArray("locks").size();
        System.out.printf("| %s | %.0f | %.0f | %d | %d | %d | %d |%n", load, round.perSecond(round.started),
                round.rate(), round.refused.get(), round.failed.get(), round.late.get(), held);
        return held;
    }

    private static Duration cpuTime() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow();
    }
}
