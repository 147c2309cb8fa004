package io.wardlock;

import com.google.gson.JsonObject;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;

/**
 * A failed call. The cases that most programs handle have subclasses, and every case has a {@linkplain #code() code}.
 */
public sealed class WardlockException extends RuntimeException
        permits LockHeldException, LockLostException, OutcomeUnknownException, UnavailableException, WatchGapException {
    private static final long serialVersionUID = 1L;

    private final String code;
    /** The problem document as text, which keeps the exception serializable. */
    private final String problem;
    private final boolean isTraced;

    WardlockException(String code, String message, String problem, Throwable cause) {
        super(message, cause);
        this.code = code;
        this.problem = problem;
        this.isTraced = true;
    }

    /** Creates one without a stack trace. */
    WardlockException(String code, String message, Throwable cause) {
        super(message, cause, true, false);
        this.code = code;
        this.problem = "{}";
        this.isTraced = false;
    }

    /**
     * Returns the stable name of the failure. It is either a code of the HTTP API, such as {@code version-mismatch} or
     * {@code access-denied}, or one of the client: {@code lock-lost}, {@code cancelled}, {@code tls},
     * {@code no-socket} or {@code closed}.
     */
    public String code() {
        return code;
    }

    /**
     * Returns a field of the cluster's problem document, such as {@code currentVersion}. A list or an object is
     * returned as JSON.
     */
    public Optional<String> field(String name) {
        return Json.field(Json.parse(problem).getAsJsonObject(), name);
    }

    @Override
    public String toString() {
        return super.toString() + " [" + code + "]";
    }

    static WardlockException of(String code, String message, Throwable cause) {
        return create(code, message, "{}", cause);
    }

    static WardlockException of(JsonObject problem) {
        var code = Objects.requireNonNullElse(Json.string(problem, "code"), "internal");
        var title = Objects.requireNonNullElse(Json.string(problem, "title"), code);
        var detail = Json.string(problem, "detail");
        return create(code, detail == null ? title : title + ": " + detail, JsonText.of(problem), null);
    }

    static WardlockException closed() {
        return of("closed", "the Wardlock client, session or watch is closed", null);
    }

    /** Unwraps the error of a future. */
    static WardlockException from(Throwable error) {
        var cause = unwrap(error);
        return cause instanceof WardlockException known ? known : of("internal", cause.toString(), cause);
    }

    static Throwable unwrap(Throwable error) {
        return error instanceof CompletionException || error instanceof ExecutionException ? error.getCause() : error;
    }

    /** Returns it with the stack trace of the current thread, if it has one at all. */
    WardlockException copy() {
        return isTraced ? withCode(code) : this;
    }

    WardlockException withCode(String newCode) {
        return create(newCode, getMessage(), problem, getCause());
    }

    boolean is(String expected) {
        return code.equals(expected);
    }

    /** Returns whether the call is known to have had no effect. */
    boolean changedNothing() {
        return is("unavailable") || field("status").isPresent() && !is("outcome-unknown") && !is("request-too-old");
    }

    boolean endsSession() {
        return is("session-ended") || is("unknown-session");
    }

    private static WardlockException create(String code, String message, String problem, Throwable cause) {
        return switch (code) {
            case "held", "wait-timeout" -> new LockHeldException(code, message, problem, cause);
            case "lock-lost" -> new LockLostException(code, message, problem, cause);
            case "outcome-unknown" -> new OutcomeUnknownException(code, message, problem, cause);
            case "unavailable" -> new UnavailableException(code, message, problem, cause);
            case "compacted", "restored" -> new WatchGapException(code, message, problem, cause);
            default -> new WardlockException(code, message, problem, cause);
        };
    }
}
