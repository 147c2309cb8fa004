package io.wardlock;

/**
 * The time ran out after a change was sent, so it may have been applied: read the current state. The code is
 * {@code outcome-unknown}. An acquire never fails this way, because the client cancels it.
 */
public final class OutcomeUnknownException extends WardlockException {
    private static final long serialVersionUID = 1L;

    OutcomeUnknownException(String code, String message, String problem, Throwable cause) {
        super(code, message, problem, cause);
    }
}
