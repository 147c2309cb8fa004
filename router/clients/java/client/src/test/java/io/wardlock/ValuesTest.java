package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfSystemProperty;

/** Exact values, and whole states of a prefix. */
class ValuesTest extends ClusterTest {
    @Test
    void everyReadHasTheStoredBytesAndCanBeWrittenBack() {
        var json = Stream.of("{\"max\": 5}\n", "// c\n{\"a\":1,}", "\uFEFF{}", "1234567890123456789", "\"a\"", "null",
                "", " ".repeat(20_000)).map(Value::json);
        var values = Stream.concat(json, Stream.of(Value.of("image/png", new byte[] {-1, 0}))).toList();
        var config = client.config();
        try (var cache = config.cache(name); var watch = client.watch().name(Kind.CONFIG, name).open()) {
            for (var value : values) {
                var entry = new Config.Entry(name, value, rival.config().put(name, value));
                assertEquals(Optional.of(value), watch.next().value());
                assertEquals(entry, config.snapshot(name).entries().get(name));
                await(() -> cache.get(name).equals(Optional.of(entry)));

                var read = config.get(name).orElseThrow().value();
                var copy = client.transaction().ifValue(name, read).get(name)
                        .put(name + "/copy", Value.of(read.contentType(), read.bytes())).commit();
                assertEquals(Map.of(name, entry), copy.entries());
                assertEquals(value, config.get(name + "/copy").orElseThrow().value());
            }
        }
    }

    @Test
    void textKeepsTheTypeOfItsPathUnlessOneIsNamed() {
        var config = client.config();
        config.put(name, Value.json("1"));
        long version = config.put(name, "2");
        config.put(name, Value.of("3"), version);
        client.transaction().put(name, Value.of("4")).commit();
        assertEquals(Value.json("4"), config.get(name).orElseThrow().value());

        config.put(name + "/text", "plain");
        config.put(name, config.get(name + "/text").orElseThrow().value());
        assertEquals(Value.of("plain"), config.get(name).orElseThrow().value());
    }

    @Test
    void theFieldsOfAnEventAndOfARawCallAreThoseOfTheHttpApi() {
        try (var watch = client.watch().name(Kind.CONFIG, name).open()) {
            for (var value : List.of(Value.of("größe"), Value.of("image/png", new byte[] {-1, 0}))) {
                client.config().put(name, value);
                var event = watch.next();
                var raw = Json.parse(client.call("GET", "/config/" + name + "?exact=true", null)).getAsJsonObject();
                for (var field : List.of("value", "encoding", "contentType")) {
                    assertEquals(Optional.of(Json.string(raw, field)), event.field(field));
                }
            }
        }
    }

    @Test
    void callsThatShareAMessageKeepTheirOwnBytes() {
        var tasks = IntStream.range(0, 32).mapToObj(task -> start(() -> {
            var path = name + "/" + task;
            var value = Value.of((task + ",").repeat(task));
            for (int round = 0; round < 10; round++) {
                client.config().put(path, value);
                assertEquals(value, client.config().get(path).orElseThrow().value());
            }
            return Map.entry(path, new Config.Entry(path, value, 10));
        })).toList();
        var stored = tasks.stream().map(ClusterTest::result).collect(Collectors.toSet());
        assertEquals(stored, client.config().snapshot(name).entries().entrySet());
    }

    @Test
    void textThatUtf8CannotHoldIsRefused() {
        assertThrows(IllegalArgumentException.class, () -> client.config().put(name, "\uD800"));
        assertThrows(IllegalArgumentException.class, () -> Value.json("\"\uD800\""));
    }

    @Test
    void aCallerCannotChangeACache() {
        rival.config().put(name, "a");
        rival.lock(name);
        rival.services().register(name, new Instance("1", "10.0.0.7", 80));
        try (var values = client.config().cache(name); var locks = client.cacheLocks(name);
             var services = client.services().cache(name)) {
            values.get(name).orElseThrow().value().bytes()[0] = 'b';
            assertEquals("a", values.get(name).orElseThrow().text());
            var holders = locks.get(name).orElseThrow();
            var instances = services.get(name).orElseThrow();
            List<Runnable> changes = List.of(values.snapshot()::clear, holders::clear, holders.get(0).metadata()::clear,
                    instances::clear, instances.get(0).tags()::clear, instances.get(0).metadata()::clear);
            changes.forEach(change -> assertThrows(UnsupportedOperationException.class, change::run));
        }
    }

    @Test
    @EnabledIfSystemProperty(named = "long", matches = "true")
    @Timeout(600)
    void tenThousandValuesOfTenKilobytesAreReadInOneStep() throws IOException {
        var value = Value.of("x".repeat(10_000));
        // The only shard of a DevCluster cannot hold this much.
        var program = System.getenv().getOrDefault("WARDLOCK_BINARY", "wardlock");
        var cluster = new ProcessBuilder(program, "dev", "--nodes=1", "--shards=4", "--listen-http=127.0.0.1:0",
                "--exit-with-stdin", "--output=json").redirectError(ProcessBuilder.Redirect.DISCARD).start();
        var address = cluster.inputReader().readLine().replaceAll(".*?\"url\":\"([^\"]+).*", "$1");
        try (var own = Wardlock.connect(address)) {
            for (int batch = 0; batch < 100; batch++) {
                var transaction = own.transaction();
                for (int i = 0; i < 100; i++) {
                    transaction.put(name + "/{" + batch + "}" + i, value);
                }
                transaction.commit();
            }
            var entries = own.config().snapshot(name).entries();
            assertEquals(10_000, entries.size());
            assertTrue(entries.values().stream().allMatch(entry -> entry.value().equals(value)));
            try (var cache = own.config().cache(name)) {
                assertEquals(entries, cache.snapshot());
            }
        } finally {
            cluster.destroy();
        }
    }
}
