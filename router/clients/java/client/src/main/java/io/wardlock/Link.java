package io.wardlock;

import java.lang.System.Logger.Level;
import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/**
 * Provides the {@link Transport} with one connection after another (rule 4). It gives up a connection that works only
 * for a {@link Spare} that is ready. It belongs to the loop.
 */
final class Link implements Connection.Listener {
    /** A gateway that closes a younger socket, without having served a call on it, may be closing every socket. */
    private static final Duration MIN_SOCKET_AGE = Duration.ofSeconds(1);
    private static final Duration MAX_DIAL_BACKOFF = Duration.ofMillis(500);

    private final Loop loop;
    private final Dialer dialer;
    private final Transport transport;
    private final Loop.Alarm dialAlarm;
    private long lastId;
    private Connection connection;
    private Moment connectedAt;
    /** The earliest time to look for a better gateway. */
    private Moment leaveAt;
    /** The refusal for which the connection ends once the rest of its message is read, or null. */
    private String reasonToLeave;
    /** Whether a call was served on the present connection. */
    private boolean hasServed;
    /** The number of sockets in a row that a gateway has closed on purpose before they were of any use. */
    private int earlyCloses;
    /** The attempt to connect and the spare, or null while there is none. */
    private CompletableFuture<Connection> dialing;
    private Spare spare;
    private boolean closed;
    private Moment dialAt = Moment.now();
    /** The numbers of failed attempts to connect, and of those that a retry is unlikely to cure, in a row. */
    private int failures;
    private int refusals;
    private WardlockException dialError;

    Link(Loop loop, Dialer dialer, Transport transport) {
        this.loop = loop;
        this.dialer = dialer;
        this.transport = transport;
        this.dialAlarm = loop.alarm(transport::pump);
    }

    /** Returns the present connection, or null. */
    Connection connection() {
        return connection;
    }

    /** Returns the reason for which there is no connection, or null. */
    WardlockException dialError() {
        return dialError;
    }

    /** Returns whether every address has failed, and the first one twice. */
    boolean hasTriedAll() {
        return failures > dialer.size();
    }

    /** Returns an id for an item of a message. */
    long nextId() {
        return ++lastId;
    }

    /** Begins to connect, unless it is doing so or must back off. */
    void connect() {
        if (dialing == null && !closed && dialAlarm.isDue(dialAt)) {
            var address = dialer.nextAddress();
            dialing = dialer.dial(address, failures);
            loop.whenDone(dialing, (dialed, error) -> onDialed(address, dialed, error));
        }
    }

    void onServed() {
        if (!hasServed) {
            hasServed = true;
            dialer.onServed();
        }
    }

    /**
     * Leaves a gateway that has just refused a call, if a spare is ready. That call is not in flight now, so its
     * outcome stays known. Otherwise it looks for a spare, but rarely, because the trouble may be the whole cluster's.
     */
    void leave(String reason) {
        if (hasSpare() && spare.isReady()) {
            reasonToLeave = reason;
        }
        if (dialer.size() == 1 || hasSpare() || !leaveAt.hasPassed()) {
            return;
        }
        leaveAt = Moment.in(Call.GIVE_UP);
        dialer.onFailure(connection);
        var address = dialer.nextAddress();
        // The next search begins with another gateway, unless a call is served first.
        dialer.onFailure(address);
        hasServed = false;
        openSpare(address, () -> { });
    }

    void close() {
        closed = true;
        if (connection != null) {
            connection.close();
            connection = null;
        }
        if (spare != null) {
            spare.discard();
        }
        if (dialing != null) {
            dialing.completeExceptionally(WardlockException.closed());
        }
    }

    @Override
    public void onMessage(Connection from, List<Answer> answers) {
        if (from == connection) {
            answers.forEach(answer -> loop.run(() -> onAnswer(from, answer)));
            if (reasonToLeave != null) {
                onBroken(from, reasonToLeave);
            }
            transport.afterAnswers();
        } else if (hasSpare()) {
            spare.onMessage(from, answers);
        }
    }

    @Override
    public void onWritable() {
        transport.pump();
    }

    @Override
    public void onBroken(Connection broken, String reason) {
        if (broken != connection) {
            if (hasSpare()) {
                spare.onBroken(broken);
            }
            return;
        }
        var error = WardlockException.of("unavailable", "the connection to " + broken + " has ended: " + reason, null);
        boolean early = broken.isGoingAway() && !hasServed && !connectedAt.plus(MIN_SOCKET_AGE).hasPassed();
        earlyCloses = early ? earlyCloses + 1 : 0;
        boolean planned = broken.isGoingAway() && earlyCloses <= 1;
        loop.reporter.log(planned || earlyCloses > 2 ? Level.DEBUG : Level.INFO, error.getMessage(), null);
        if (!planned) {
            dialer.onFailure(broken);
            dialAt = early ? Moment.afterBackoff(earlyCloses, MAX_DIAL_BACKOFF) : Moment.in(Transport.backoff());
        }
        broken.abort();
        connection = null;
        reasonToLeave = null;
        transport.onDisconnected(error, planned);
        var successor = hasSpare() ? spare.take() : null;
        if (successor != null) {
            adopt(successor);
        }
        transport.pump();
    }

    private void onAnswer(Connection from, Answer answer) {
        if (!answer.asksToMove()) {
            transport.onAnswer(answer);
        } else if (!hasSpare()) {
            openSpare(dialer.nextAddress(), () -> from.write(Message.frameOf("id", nextId(), "drain", true)));
        }
    }

    private boolean hasSpare() {
        return spare != null && !spare.isOver();
    }

    private void openSpare(URI address, Runnable onReady) {
        spare = new Spare(loop, dialer.dial(address, 0), this, nextId(), onReady);
    }

    private void onDialed(URI address, Connection dialed, WardlockException error) {
        dialing = null;
        if (error == null) {
            dialed.start(loop, this);
            adopt(dialed);
        } else if (!closed) {
            onDialFailed(address, error);
        }
        transport.pump();
    }

    private void adopt(Connection opened) {
        failures = 0;
        refusals = 0;
        dialError = null;
        connection = opened;
        connectedAt = Moment.now();
        leaveAt = connectedAt.plus(Call.GIVE_UP);
        hasServed = false;
        opened.runTasksOf(loop);
        loop.reporter.emit(() -> new ClientEvent.Connected(opened.toString()));
    }

    private void onDialFailed(URI address, WardlockException error) {
        loop.reporter.log(failures < dialer.size() ? Level.INFO : Level.DEBUG, error.getMessage(), null);
        loop.reporter.emit(() -> new ClientEvent.Retry(error.code()));
        boolean refused = !(error instanceof UnavailableException);
        dialer.onFailure(address);
        failures++;
        refusals = refused ? refusals + 1 : 0;
        // A wrong certificate at one address says more than silence at another.
        if (refused || dialError == null || dialError instanceof UnavailableException) {
            dialError = error;
        }
        dialAt = Moment.in(Transport.backoff());
        if (refusals > dialer.size()) {
            refusals = 0;
            transport.onRefusedByAll(error);
        } else if (failures == dialer.size() + 1) {
            transport.reviewAll();
        }
    }
}
