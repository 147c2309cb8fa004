package io.wardlock.benchmark;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.EnumSet;
import java.util.Locale;

/** Measures one workload for each line of stdin, with a new client, and prints each result as a line of JSON. */
public final class Benchmark {
    private static final Duration WARM_UP = Duration.ofMillis(200);
    /** The first run of a feature also lets the JIT compile its code. */
    private static final Duration FIRST_WARM_UP = Duration.ofSeconds(2);

    private Benchmark() {
    }

    /** Takes the system and its address. */
    public static void main(String[] args) throws Exception {
        if (args.length != 2 || !args[0].matches("wardlock|etcd")) {
            System.err.println("usage: echo FEATURE CALLERS COUNT BYTES SECONDS | bench wardlock|etcd HOST:PORT");
            System.exit(2);
        }
        // The threads of a library would keep the process alive, here and at the end.
        Thread.currentThread().setUncaughtExceptionHandler((_, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        var url = "http://" + args[1];
        var seen = EnumSet.noneOf(Feature.class);
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (var line = lines.readLine(); line != null; line = lines.readLine()) {
            var workload = Workload.parse(line);
            var warmUp = seen.add(workload.feature()) ? FIRST_WARM_UP : WARM_UP;
            System.out.println(measure(args[0], url, workload, warmUp));
        }
        System.exit(0);
    }

    private static String measure(String system, String url, Workload workload, Duration warmUp) throws Exception {
        try (var library = system.equals("etcd") ? new EtcdLibrary(url) : new WardlockLibrary(url)) {
            var result = Measurement.take(workload, library.prepare(workload), warmUp);
            return String.format(Locale.ROOT,
                    "{\"library\":\"%s\",\"operations\":%d,\"seconds\":%.3f,\"cpuSeconds\":%.2f}",
                    library.name(), result.operations(), result.seconds(), result.cpuSeconds());
        }
    }
}
