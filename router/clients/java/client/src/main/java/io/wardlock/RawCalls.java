package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.regex.Pattern;

/**
 * Carries the calls of {@link Wardlock#call}. They have no guard, but rule 6 holds for them, too: when the caller gets
 * no response, an acquire is cancelled and a release goes on. It belongs to the loop.
 */
final class RawCalls {
    private static final Pattern ACQUIRE = Pattern.compile("(/api/v1)?/(locks(/.+/|:)acquire|leader/election/.+)");
    private static final Pattern RELEASE = Pattern.compile("(/api/v1)?/(locks(/.+/|:)release|leader/.+/resign)");
    /** The cluster remembers an idempotency key for this long. */
    private static final Duration CLEANUP_TIMEOUT = Duration.ofMinutes(10);

    private final Loop loop;
    private final Transport transport;
    /** The end of the cleanups of each path. */
    private final Map<String, CompletableFuture<?>> cleanups = new HashMap<>();

    RawCalls(Loop loop, Transport transport) {
        this.loop = loop;
        this.transport = transport;
    }

    /** Creates a call, on any thread. */
    static Call create(String method, String path, String body, Duration timeout) {
        var fields = body == null ? null : Json.parseStrictly(body);
        if (fields != null && !fields.isJsonObject()) {
            throw new IllegalArgumentException("the body must be a JSON object");
        }
        var call = new Call(method, path, (JsonObject) fields, timeout);
        // The cluster does not recognize the retry of a break, which could hit the next holder.
        call.repeatable = !(path.endsWith("/break") && method.equals("POST"));
        return method.equals("GET") ? call : call.keyed();
    }

    /** Returns whether a call gives up a lock, a leadership or a wait. */
    static boolean isRelease(Call call) {
        return RELEASE.matcher(call.path).matches() || call.body != null && call.body.has("cancel");
    }

    void send(Call call) {
        // A grant that another acquire of its session has seen as "already-held" can no longer be cancelled.
        call.after = cleanups.get(call.path);
        loop.whenDone(transport.send(call), (response, error) -> {
            // A caller that numbers its calls can retry or cancel them itself.
            if (error == null || !call.method.equals("POST") || call.body == null || call.body.has("seq")) {
                return;
            }
            if (ACQUIRE.matcher(call.path).matches()) {
                if (call.firstSent != null && !error.changedNothing()) {
                    cleanUp(call, call.cancellation());
                }
            } else if (RELEASE.matcher(call.path).matches() && !call.body.has("sessionId")
                    && (error.is("unavailable") || !error.changedNothing())) {
                cleanUp(call, call.body);
            }
        });
    }

    /** Returns a future of the end of all cleanups, or of the time for them. */
    CompletableFuture<Void> close() {
        var done = Futures.all(cleanups.values().stream());
        loop.unlessDone(done, Moment.in(Call.GIVE_UP), () -> done.complete(null));
        return done;
    }

    private void cleanUp(Call failed, JsonObject body) {
        var call = new Call("POST", failed.path, body, CLEANUP_TIMEOUT).untilAnswered().in(Outbox.Lane.UPKEEP);
        call.key = failed.key;
        var all = cleanups.merge(call.path, transport.send(call).exceptionally(e -> null), CompletableFuture::allOf);
        loop.whenDone(all, (done, error) -> cleanups.remove(call.path, all));
    }
}
