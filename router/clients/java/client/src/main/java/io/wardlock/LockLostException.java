package io.wardlock;

/** A {@link Guard} is lost, so another client may hold its lock: stop the work. The code is {@code lock-lost}. */
public final class LockLostException extends WardlockException {
    private static final long serialVersionUID = 1L;

    LockLostException(String code, String message, String problem, Throwable cause) {
        super(code, message, problem, cause);
    }
}
