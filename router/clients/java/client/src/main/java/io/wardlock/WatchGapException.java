package io.wardlock;

/**
 * A {@link Watch} has missed events: read the current state, then go on with the same watch. The code is
 * {@code compacted} or {@code restored}.
 */
public final class WatchGapException extends WardlockException {
    private static final long serialVersionUID = 1L;

    WatchGapException(String code, String message, String problem, Throwable cause) {
        super(code, message, problem, cause);
    }
}
