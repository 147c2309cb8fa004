package io.wardlock;

/**
 * The life of a session or a grant: a deadline that can move, and an end that is final (rule 3).
 *
 * <p>Reading the clock and moving the deadline share one monitor. So once any thread has seen the end, no late response
 * undoes it.
 */
final class Lifetime {
    private final String expiry;
    private Moment deadline;
    private String end;

    /** Creates a lifetime that ends at {@code deadline} with the reason {@code expiry}. */
    Lifetime(Moment deadline, String expiry) {
        this.deadline = deadline;
        this.expiry = expiry;
    }

    /** Returns the reason for the end, or null while it lasts. */
    synchronized String endReason() {
        if (end == null && deadline.hasPassed()) {
            end = expiry;
        }
        return end;
    }

    synchronized Moment deadline() {
        return deadline;
    }

    synchronized void moveTo(Moment moment) {
        if (endReason() == null) {
            deadline = moment;
        }
    }

    synchronized void end(String reason) {
        if (endReason() == null) {
            end = reason;
        }
    }
}
