package io.wardlock.benchmark;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.EnumSet;
import java.util.HashSet;
import java.util.Locale;

/** Measures one workload for each line of stdin, with a new client, and prints each result as a line of JSON. */
public final class Benchmark {
    private static final Duration WARM_UP = Duration.ofMillis(200);
    /** The longest times that the JIT gets for a new feature, and for new inputs. */
    private static final Duration MAX_FEATURE_WARM_UP = Duration.ofSeconds(15);
    private static final Duration MAX_INPUT_WARM_UP = Duration.ofSeconds(3);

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
        var features = EnumSet.noneOf(Feature.class);
        var rows = new HashSet<String>();
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (var line = lines.readLine(); line != null; line = lines.readLine()) {
            var workload = Workload.parse(line);
            if (features.add(workload.feature())) {
                warmUp(args[0], url, workload.busiest(), MAX_FEATURE_WARM_UP);
            }
            if (rows.add(line)) {
                warmUp(args[0], url, Workload.parse(line), MAX_INPUT_WARM_UP);
            }
            System.out.println(measure(args[0], url, workload));
        }
        System.exit(0);
    }

    private static Library connect(String system, String url) {
        return system.equals("etcd") ? new EtcdLibrary(url) : new WardlockLibrary(url);
    }

    private static void warmUp(String system, String url, Workload workload, Duration limit) throws Exception {
        try (var library = connect(system, url)) {
            Measurement.warmUp(workload, library.prepare(workload), limit);
        }
    }

    private static String measure(String system, String url, Workload workload) throws Exception {
        try (var library = connect(system, url)) {
            var result = Measurement.take(workload, library.prepare(workload), WARM_UP);
            return String.format(Locale.ROOT,
                    "{\"library\":\"%s\",\"operations\":%d,\"seconds\":%.3f,\"cpuSeconds\":%.2f}",
                    library.name(), result.operations(), result.seconds(), result.cpuSeconds());
        }
    }
}
