package io.wardlock;

/**
 * For 5 seconds, no gateway could be reached or the cluster could not serve the call. Nothing was changed. The code is
 * {@code unavailable}.
 */
public final class UnavailableException extends WardlockException {
    private static final long serialVersionUID = 1L;

    UnavailableException(String code, String message, String problem, Throwable cause) {
        super(code, message, problem, cause);
    }
}
