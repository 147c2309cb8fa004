package io.wardlock;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/**
 * A second connection, which can take over once its gateway has said that it is ready. If it fails, it does so in
 * silence, because the client still has its present connection. It belongs to the loop.
 */
final class Spare {
    /** The time for which a spare that is ready waits for the end of the present connection. */
    private static final Duration MAX_UNUSED = Duration.ofSeconds(10);

    private final CompletableFuture<Connection> dialing;
    private final long probeId;
    private final Runnable onReady;
    private final Loop.Alarm alarm;
    private Moment discardAt = Moment.in(Call.GIVE_UP);
    private Connection connection;
    private boolean isReady;
    private boolean isOver;

    Spare(Loop loop, CompletableFuture<Connection> dialing, Connection.Listener listener, long probeId,
            Runnable onReady) {
        this.dialing = dialing;
        this.probeId = probeId;
        this.onReady = onReady;
        this.alarm = loop.alarm(this::review);
        alarm.ringBy(discardAt);
        loop.whenDone(dialing, (dialed, error) -> {
            if (error != null) {
                discard();
                return;
            }
            connection = dialed;
            dialed.start(loop, listener);
            dialed.write(Message.frameOf("id", probeId, "method", "GET", "path", "/readyz"));
        });
    }

    boolean isReady() {
        return isReady;
    }

    /** Returns whether it is taken or discarded. */
    boolean isOver() {
        return isOver;
    }

    void onMessage(Connection from, List<Answer> answers) {
        for (var answer : answers) {
            if (from != connection || answer.id() != probeId) {
                continue;
            }
            if (answer.status() == 200) {
                isReady = true;
                discardAt = Moment.in(MAX_UNUSED);
                onReady.run();
            } else {
                discard();
            }
        }
    }

    void onBroken(Connection broken) {
        if (broken == connection) {
            discard();
        }
    }

    /** Hands its connection over. If that is not ready, it discards it and returns null. */
    Connection take() {
        if (!isReady) {
            discard();
            return null;
        }
        isOver = true;
        alarm.cancel();
        return connection;
    }

    void discard() {
        if (isOver) {
            return;
        }
        isOver = true;
        alarm.cancel();
        dialing.completeExceptionally(WardlockException.closed());
        if (connection != null) {
            connection.close();
        }
    }

    private void review() {
        if (alarm.isDue(discardAt)) {
            discard();
        }
    }
}
