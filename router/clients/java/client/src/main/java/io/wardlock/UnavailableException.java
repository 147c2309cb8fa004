package io.wardlock;

/**
 * No gateway could be reached, or the cluster could not serve the call, for 5 seconds or within its time limit. Nothing
 * was changed, and the client cancels an acquire that may still arrive. The code is {@code unavailable}.
 */
public final class UnavailableException extends WardlockException {
    private static final long serialVersionUID = 1L;

    UnavailableException(String code, String message, String problem, Throwable cause) {
        super(code, message, problem, cause);
    }

    /** Creates one without a stack trace. */
    UnavailableException(String message) {
        super("unavailable", message, null);
    }
}
