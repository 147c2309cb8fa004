package io.wardlock.overload;

import com.google.gson.JsonParser;
import io.wardlock.Wardlock;
import io.wardlock.overload.Round.Limit;
import java.time.Duration;
import java.util.List;
import java.util.Locale;

/**
 * Measures how one client keeps its deadlines when it is offered more locks than it or its cluster can serve.
 *
 * <p>It lets the JIT compile the paths of all loads, and looks for the best rate, in closed loops and at steady rates.
 * It then offers a multiple of that with each {@link Limit}. It fails unless 80 % of the best rate still succeeds in
 * time, no call returns more than 100 ms late, and no lock is held a second later. It repeats an
 * overload if the best rate turns out to have changed.
 */
public final class Main {
    private static final double MIN_SHARE = 0.8;
    private static final int WARM_UPS = 5;
    private static final Duration WARM_UP_STEP = Duration.ofMillis(700);
    /** A longer deadline may never be reached in a step of the warm-up. */
    private static final Duration SHORT_DEADLINE = Duration.ofMillis(100);
    private static final Duration IDLE_STEP = Duration.ofMillis(100);
    private static final List<Integer> CALLERS = List.of(250, 500, 1000);
    private static final List<Limit> LIMITS = List.of(Limit.WAIT, Limit.INTERRUPT);
    private static final double RATE_GROWTH = 1.2;
    /** Two rates that differ by less count as the same. */
    private static final double TOLERANCE = 0.1;
    private static final int MAX_ATTEMPTS = 4;

    private final Wardlock client;
    private final Duration deadline;
    private final Duration duration;
    private double best;
    /** Whether no overload has had a late call, or left a lock. */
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
        findBestRate();
        double share = 1;
        for (var limit : LIMITS) {
            share = Math.min(share, overload(limit, times));
        }
        System.out.printf("%nat %d times the best rate, %.0f %% of it succeeds in time%n", times, 100 * share);
        return isClean && share >= MIN_SHARE;
    }

    /** Returns the share of the best rate that succeeds in time. */
    private double overload(Limit limit, int times) throws InterruptedException {
        for (int attempt = 1; true; attempt++) {
            double assumed = best;
            var round = new Round(client, limit, deadline, duration).offer(times * assumed);
            Thread.sleep(Duration.ofSeconds(1));
            int held = report(limit.name().toLowerCase(Locale.ROOT), round);
            isClean &= held == 0 && round.late.get() == 0;
            best = Math.max(best, round.rate());
            double share = round.rate() / best;
            if (share < MIN_SHARE) {
                findBestRate();
            }
            // A share means nothing if the load was too low, or the machine has changed its speed.
            if (Math.abs(best / assumed - 1) < TOLERANCE || attempt == MAX_ATTEMPTS) {
                return share;
            }
        }
    }

    private void warmUp(int times) throws InterruptedException {
        for (int i = 0; i < WARM_UPS; i++) {
            double rate = new Round(client, Limit.NONE, deadline, WARM_UP_STEP).repeat(CALLERS.getFirst()).rate();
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

    private void findBestRate() {
        var length = duration.dividedBy(3);
        best = 0;
        for (int callers : CALLERS) {
            var round = new Round(client, Limit.NONE, deadline, length).repeat(callers);
            report(callers + " callers", round);
            best = Math.max(best, round.rate());
        }
        double before;
        do {
            before = best;
            var round = new Round(client, Limit.WAIT, deadline, length).offer(best * RATE_GROWTH);
            report("steady", round);
            best = Math.max(best, round.rate());
        } while (best > before * (1 + TOLERANCE));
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
