package io.wardlock.testing;

import io.wardlock.Config;
import io.wardlock.HeldLock;
import io.wardlock.LockOptions;
import io.wardlock.Mode;
import io.wardlock.Wardlock;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;

/**
 * A test's use of a cluster that was running already. Closing it undoes the test's values and jobs.
 *
 * <p>Tests that run in parallel, also in other JVMs, would undo each other's changes. So each holds a shared lock, and
 * cleans up only if it then gets that lock alone.
 */
final class SharedCluster implements AutoCloseable {
    private static final String LOCK = "wardlock-testing/in-use";

    private final Wardlock client;
    private final HeldLock inUse;
    private final Map<String, Config.Entry> values;
    private final Set<String> jobs;

    SharedCluster(String address) {
        client = Wardlock.connect(address);
        try {
            inUse = client.lock(LOCK, LockOptions.waitForever().withMode(Mode.SHARED));
            values = client.config().snapshot("").entries();
            jobs = jobNames();
        } catch (RuntimeException e) {
            client.close();
            throw e;
        }
    }

    @Override
    public void close() {
        try (client) {
            // A test may have broken this lock, or paused the JVM for longer than its TTL.
            inUse.releaseAsync().exceptionally(_ -> null).join();
            client.tryLock(LOCK).ifPresent(alone -> {
                try (alone) {
                    undo();
                }
            });
        }
    }

    private void undo() {
        var config = client.config();
        var present = config.snapshot("").entries();
        present.keySet().stream().filter(path -> !values.containsKey(path)).forEach(config::delete);
        values.values().stream().filter(old -> !old.equals(present.get(old.path())))
                .forEach(old -> config.put(old.path(), old.value()));
        jobNames().stream().filter(name -> !jobs.contains(name)).forEach(client::resetJob);
    }

    private Set<String> jobNames() {
        var names = new HashSet<String>();
        var after = "";
        while (true) {
            var page = DevCluster.fetch(client, "/jobs?limit=500" + after);
            page.getAsJsonArray("jobs").forEach(job -> names.add(job.getAsJsonObject().get("jobName").getAsString()));
            if (page.get("next").isJsonNull()) {
                return names;
            }
            after = "&after=" + DevCluster.escape(page.get("next").getAsString());
        }
    }
}
