package io.wardlock.testing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.wardlock.ClusterTest;
import io.wardlock.HeldLock;
import io.wardlock.Value;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;

/** The fixture on a cluster that was running already. */
class DevClusterTest extends ClusterTest {
    @Test
    void closingUndoesTheValuesAndJobsOfATest() {
        var config = client.config();
        config.put(name + "/changed", Value.json("1"));
        config.put(name + "/deleted", "old");
        assertTrue(runsJob("/earlier"));
        try (var _ = DevCluster.borrow(CLUSTER.address())) {
            config.put(name + "/changed", Value.of("text/csv", new byte[1]));
            config.delete(name + "/deleted");
            config.put(name + "/new", "new");
            assertTrue(runsJob("/new"));
        }
        assertEquals(List.of(name + "/changed", name + "/deleted"), config.paths(name));
        assertEquals(Value.json("1"), config.get(name + "/changed").orElseThrow().value());
        assertTrue(runsJob("/new"));
        assertFalse(runsJob("/earlier"));
    }

    @Test
    void closingLeavesTheChangesOfATestThatStillRuns() {
        try (var _ = DevCluster.borrow(CLUSTER.address())) {
            try (var _ = DevCluster.borrow(CLUSTER.address())) {
                client.config().put(name, "new");
            }
            assertTrue(client.config().get(name).isPresent());
        }
        assertTrue(client.config().get(name).isEmpty());
    }

    private boolean runsJob(String suffix) {
        return client.once(name + suffix, Duration.ofHours(1), HeldLock::check);
    }
}
