package io.wardlock;

import static io.wardlock.ClusterTest.assertFails;
import static io.wardlock.ClusterTest.await;
import static io.wardlock.ClusterTest.result;
import static io.wardlock.ClusterTest.start;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.JsonObject;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

/** Calls with several answers. */
class FeedTest {
    private static final String CACHE = "/config:snapshot?prefix=p&follow=true";
    private static final String WATCH = "/watch?config=p";

    @AutoClose
    private final ScriptedGateway gateway = new ScriptedGateway();
    @AutoClose
    private final Wardlock client = Wardlock.builder().addresses(gateway.server.url("http")).build();
    /** The latest call that {@link #expect} has seen. */
    private JsonObject call;

    @Test
    void aSlowReaderGivesUpTheCallAndMissesNothing() throws IOException {
        var watch = openWatch();
        for (int version = 1; version <= 8; version++) {
            var page = Json.object("events", List.of(put(version, 1 << 20)), "next", "t" + version);
            gateway.answer(call, 200, true, page, "x".repeat(1 << 20));
        }
        expectAbandon();
        for (int version = 1; version <= 4; version++) {
            assertEquals(version, watch.next().version());
        }
        assertTrue(watch.poll(Duration.ZERO).isEmpty());
        expect(WATCH + "&since=t4");
        watch.close();
        expectAbandon();
    }

    @Test
    void aCallThatTheGatewayEndsIsMadeAgainWhileNobodyReads() throws IOException {
        openWatch();
        gateway.end(call, 200, "events", List.of(), "next", "t1");
        expect(WATCH + "&since=t1");
    }

    @Test
    void aValueThatIsLeftOutIsNotEmpty() throws IOException {
        var watch = openWatch();
        var leftOut = Json.object("event", "put", "size", 20_000);
        gateway.more(call, "events", List.of(leftOut, put(1, 0)), "next", "t1");
        assertEquals(Optional.empty(), watch.next().value());
        assertEquals(Optional.of(""), watch.next().value().map(Value::text));
    }

    @Test
    void aValueBeyondItsAttachedBytesEndsTheConnectionAndLosesNoEvent() throws IOException {
        var watch = openWatch();
        var page = Json.object("events", List.of(put(1, 3)), "next", "t1");
        gateway.answer(call, 200, true, page, "ab");
        gateway.answer(expect(WATCH + "&since=t0"), 200, true, page, "abc");
        assertEquals(Optional.of("abc"), watch.next().value().map(Value::text));
    }

    @Test
    void aSilentCallIsMadeAgainOnAnotherConnection() throws IOException {
        var shape = new Feed.Shape("next", Duration.ofMinutes(1), Duration.ofMillis(200), false, true);
        var opening = start(() -> new Feed(client, shape, WATCH, null).first(Duration.ofMinutes(1)));
        gateway.more(expect(WATCH), "next", "t0");
        assertEquals("t0", result(opening).token());
        expect(WATCH + "&since=t0");
        assertEquals(2, gateway.server.connections());
    }

    @Test
    void anUpdateThatIsCutOffIsDropped() throws IOException {
        var cache = openCache();
        sendPart(call, true, "half", "deleted", List.of("a"));
        gateway.server.goAway();
        expect(CACHE + "&since=t0");
        assertEquals(Set.of("a"), cache.snapshot().keySet());

        sendPart(call, true, "b");
        sendPart(call, false, "c", "token", "t1");
        expect(CACHE + "&since=t1");
        await(() -> cache.snapshot().keySet().equals(Set.of("a", "b", "c")));
        cache.close();
        expectAbandon();
    }

    @Test
    void aCacheStartsOverAfterARefusal() throws IOException {
        var cache = openCache();
        for (int status : List.of(401, 403)) {
            gateway.end(call, status, "code", status == 401 ? "unauthenticated" : "access-denied");
            sendPart(expect(CACHE), true, "p" + status, "token", "t1", "replace", true);
            await(() -> cache.snapshot().keySet().equals(Set.of("p" + status)));
        }
    }

    @Test
    void anEmptyUpdateWakesNobodyAndRenewsTheAge() throws IOException, InterruptedException {
        var cache = openCache();
        var heard = new LinkedBlockingQueue<Set<String>>();
        cache.onChange(changed -> heard.add(changed.snapshot().keySet()));
        assertEquals(Set.of("a"), heard.take());
        await(() -> cache.age().toMillis() > 500);
        gateway.more(call, "paths", List.of(), "token", "t1", "completeAfterMs", 3_600_000);
        await(() -> cache.age().toMillis() < 500);
        assertNull(heard.poll(100, TimeUnit.MILLISECONDS));
        assertTrue(cache.age().toMillis() >= 90, "the cache is never complete up to a time in the future");
    }

    @Test
    void aSnapshotThatFailsHalfwayStartsAgain() throws IOException {
        var path = "/config:snapshot?prefix=p";
        var reading = start(() -> client.config().snapshot("p"));
        sendPart(expect(path), true, "old");
        gateway.end(call, 503, "code", "unavailable");
        sendPart(expect(path), false, "new", "token", "t0");
        assertEquals(Set.of("new"), result(reading).entries().keySet());
    }

    @Test
    void aSnapshotEndsAtTheTimeoutOfItsCaller() {
        var builder = Wardlock.builder().addresses(gateway.server.url("http"));
        try (var hasty = builder.timeout(Duration.ofMillis(300)).build()) {
            assertFails("unavailable", () -> hasty.config().snapshot("p"));
        }
    }

    private Watch openWatch() throws IOException {
        var opening = start(() -> client.watch().name(Kind.CONFIG, "p").open());
        gateway.more(expect(WATCH), "events", List.of(), "next", "t0");
        return result(opening);
    }

    private Cache<Config.Entry> openCache() throws IOException {
        var opening = start(() -> client.config().cache("p"));
        sendPart(expect(CACHE), true, "a", "token", "t0", "replace", true);
        return result(opening);
    }

    private JsonObject expect(String path) {
        call = gateway.take();
        assertEquals(path, Json.string(call, "path"));
        assertEquals("0", Json.string(call, "attached"));
        return call;
    }

    private void expectAbandon() {
        assertEquals(Json.object("id", call.get("id"), "abandon", true), gateway.take());
    }

    /** Sends a part of a snapshot with one path. */
    private void sendPart(JsonObject to, boolean more, String path, Object... fields) throws IOException {
        var lists = Json.object("paths", List.of(path), "versions", List.of(1), "sizes", List.of(1),
                "contentTypes", List.of("text/plain"));
        gateway.answer(to, 200, more, Json.with(lists, fields), "1");
    }

    private static JsonObject put(int version, int size) {
        return Json.object("event", "put", "version", version, "value", List.of(0, size), "encoding", "attached");
    }
}
