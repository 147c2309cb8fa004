package io.wardlock;

/**
 * The time ran out after a change was sent, so it may have been applied: read the current state. A lock that was
 * granted is released for you. The code is {@code outcome-unknown}.
 */
public final class OutcomeUnknownException extends WardlockException {
    private static final long serialVersionUID = 1L;

    OutcomeUnknownException(String code, String message, String problem, Throwable cause) {
        super(code, message, problem, cause);
    }
}
