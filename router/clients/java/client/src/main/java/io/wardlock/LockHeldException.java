package io.wardlock;

/** Another holder has the lock. The code is {@code held} if the call did not wait, and else {@code wait-timeout}. */
public final class LockHeldException extends WardlockException {
    private static final long serialVersionUID = 1L;

    LockHeldException(String code, String message, String problem, Throwable cause) {
        super(code, message, problem, cause);
    }
}
