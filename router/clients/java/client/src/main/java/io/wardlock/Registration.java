package io.wardlock;

import com.google.gson.JsonObject;
import io.wardlock.InstanceReader.Finding;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.UnaryOperator;

/**
 * A service instance that you have registered. Closing it deregisters it.
 *
 * <p>The client checks the instance every few seconds. While it is not listed, because its session was lost or another
 * client has registered the same id, it is in {@linkplain Guard.State#JEOPARDY jeopardy}, and the client logs a
 * warning. It is registered again, with its latest health, as soon as the cluster answers and the id is free.
 *
 * <p>It is {@linkplain #lost() lost} only when it has ended for good: an operator has removed the instance, its client
 * is closed or has registered the same id again, or the cluster refuses it for a reason that no retry cures.
 */
public final class Registration extends Guard {
    private enum Listing { LISTED, REPLACED, UNLISTED }

    private static final Duration MAX_CHECK_INTERVAL = Duration.ofSeconds(4);
    private static final Duration MAX_BACKOFF = Duration.ofSeconds(1);
    /** The statuses of a request that is invalid or forbidden, which no retry cures. */
    private static final Set<String> FINAL_STATUSES = Set.of("400", "403", "413", "422");

    private final Pool pool;
    private volatile Listing listing = Listing.LISTED;

    // These belong to the loop.
    private final InstanceReader reader;
    private final Loop.Alarm checkAlarm;
    /** The calls of {@link #setHealth} that wait for the cluster. */
    private final List<CompletableFuture<Void>> reports = new ArrayList<>();
    /** The fields that the instance should have, and those of the last write that is confirmed, if it is known. */
    private JsonObject fields;
    private JsonObject written;
    /** Checks run one at a time, so that no write overtakes a later one. */
    private boolean isChecking;
    private boolean isCheckDue;
    /** The last write in its own session, which the removal must not overtake. */
    private CompletableFuture<?> write = CompletableFuture.completedFuture(null);
    /** The last attempt to register in a new session. Cancelling it undoes it. */
    private CompletableFuture<?> move = CompletableFuture.completedFuture(null);
    /** Completes when its lost session can end without taking the instance along. */
    private CompletableFuture<Void> vacated = CompletableFuture.completedFuture(null);
    private int failures;
    private Moment warnAt = Moment.now();

    Registration(Claim.Won won, InstanceReader reader) {
        super(won);
        this.reader = reader;
        pool = session.pool;
        checkAlarm = pool.loop.alarm(this::checkListing);
        fields = claim.fields();
        onWritten(fields, won.response());
    }

    /** Removes the instance of a session, even of a lost one, which the cluster keeps for a TTL after an outage. */
    static CompletableFuture<JsonObject> deregister(LiveSession session, String path) {
        // With the session's id, it cannot remove an instance that another client has registered meanwhile.
        var call = new Call("DELETE", path + "?sessionId=" + session.id(), null, Moment.FOREVER).untilAnswered();
        session.loop.whenDone(session.pool.transport.send(call.in(Outbox.Lane.UPKEEP)), (response, error) -> {
            var current = session.pool.registrations.get(path);
            if (error == null && current != null) {
                // A late write in that session has replaced the instance of the client's current registration.
                current.checkListing();
            }
        });
        return call.result;
    }

    /**
     * Reports the health of the instance. An outage does not lose the report: the client keeps trying in the
     * background, even after this method has timed out. While the instance is not listed, this returns without a
     * confirmation, and the instance comes back with this health.
     *
     * @throws LockLostException if the registration is lost
     */
    public void setHealth(Instance.Health health) {
        var name = Json.name(health);
        check();
        var done = new CompletableFuture<Void>();
        pool.loop.execute(() -> {
            fields = Json.with(fields, "health", name);
            pool.loop.unlessDone(done, Moment.in(pool.timeout), () -> done.completeExceptionally(WardlockException.of(
                    "outcome-unknown", "the health of " + claim + " is not confirmed; the client keeps trying", null)));
            reports.add(done);
            pool.loop.whenDone(done, (_, error) -> reports.remove(done));
            if (!isHeld() || session.isLost()) {
                answerReports();
            }
            checkListing();
        });
        Futures.await(done);
    }

    @Override
    List<Grant> grants() {
        return List.of();
    }

    @Override
    boolean outlivesSession() {
        return true;
    }

    @Override
    boolean isInJeopardy() {
        return super.isInJeopardy() || session.isLost() || listing != Listing.LISTED;
    }

    @Override
    void start() {
        super.start();
        var earlier = pool.registrations.put(claim.path(), this);
        if (earlier != null && earlier != this) {
            earlier.end("this client has registered its id again");
            earlier.releaseAsync();
        }
        checkAlarm.ringBy(nextCheck());
    }

    @Override
    CompletableFuture<Void> onSessionLost() {
        if (isHeld()) {
            vacated = new CompletableFuture<>();
            if (listing == Listing.LISTED) {
                unlist(Listing.UNLISTED, "has lost its session, and will be registered again: "
                        + session.life.endReason());
            }
            answerReports();
            failures = 0;
            checkAlarm.ringBy(Moment.afterBackoff(failures, MAX_BACKOFF));
        }
        return vacated;
    }

    /** Loses it for good. */
    void end(String reason) {
        lose(reason);
        stop();
    }

    @Override
    CompletableFuture<?> sendRelease() {
        stop();
        return write.exceptionally(error -> null).thenCompose(_ -> deregister(session, claim.path()));
    }

    private void stop() {
        pool.registrations.remove(claim.path(), this);
        checkAlarm.cancel();
        move.cancel(false);
        vacated.complete(null);
        answerReports();
    }

    /** Reads the instance before any write, so that it neither takes the id from a successor nor undoes a removal. */
    private void checkListing() {
        isCheckDue = isChecking;
        if (isChecking || !isHeld()) {
            return;
        }
        isChecking = true;
        checkAlarm.cancel();
        var found = reader.read(session.id(), listing == Listing.LISTED);
        pool.loop.whenDone(found.thenCompose(this::act), (_, error) -> {
            isChecking = false;
            if (isHeld()) {
                onChecked(error);
            }
        });
    }

    private CompletableFuture<?> act(Finding found) {
        if (!isHeld()) {
            return CompletableFuture.completedFuture(null);
        } else if (found == Finding.TAKEN) {
            unlist(Listing.REPLACED, "is replaced by another client, and will be registered again when its id is free");
            vacated.complete(null);
        } else if (found == Finding.REMOVED && !session.isLost()) {
            warn("was deregistered by somebody else, and is not registered again");
            end("somebody else has deregistered it");
        } else if (session.isLost()) {
            return registerInNewSession();
        } else if (found == Finding.FREE || listing != Listing.LISTED || !fields.equals(written)) {
            return writeFields();
        }
        return CompletableFuture.completedFuture(null);
    }

    private CompletableFuture<?> writeFields() {
        var sent = fields;
        written = null;
        var call = new Call("PUT", claim.path(), Json.with(sent, "sessionId", session.id()), Moment.FOREVER);
        write = session.send(call.keyed().untilAnswered()).thenAccept(response -> onWritten(sent, response));
        return write;
    }

    private CompletableFuture<?> registerInNewSession() {
        // The session's own alarm may not have rung yet.
        session.tick();
        var again = new Claim<>(Kind.SERVICE, claim.names(), claim.path(), fields, claim.options(), this::moveTo);
        move = new Acquisition<>(pool, again, Runnable::run, UnaryOperator.identity()).begin();
        return move;
    }

    /** Continues in the session that has the instance now. If this throws, the acquisition removes that instance. */
    private Registration moveTo(Claim.Won won) {
        check();
        session = won.session();
        onWritten(won.claim().fields(), won.response());
        return this;
    }

    private void onWritten(JsonObject sent, JsonObject response) {
        written = sent;
        reader.onWritten(response);
        if (listing != Listing.LISTED && !session.isLost()) {
            listing = Listing.LISTED;
            vacated.complete(null);
            warn("is registered again");
        }
    }

    private void onChecked(WardlockException error) {
        if (error != null && error.field("status").filter(FINAL_STATUSES::contains).isPresent()) {
            warn("cannot be registered again, and has ended: " + error.getMessage());
            end(error.getMessage());
            return;
        }
        boolean isSettled = listing == Listing.REPLACED || listing == Listing.LISTED && fields.equals(written);
        if (isSettled) {
            failures = 0;
            answerReports();
            checkAlarm.ringBy(isCheckDue ? Moment.now() : nextCheck());
        } else if (error == null) {
            checkAlarm.ringBy(Moment.now());
        } else {
            warnOfFailure(error);
            checkAlarm.ringBy(Moment.afterBackoff(++failures, MAX_BACKOFF));
        }
    }

    /** The random part spreads out the checks of a fleet. */
    private Moment nextCheck() {
        long millis = Moment.min(session.ttl, MAX_CHECK_INTERVAL).toMillis();
        return Moment.in(Duration.ofMillis(ThreadLocalRandom.current().nextLong(millis / 2, millis)));
    }

    private void answerReports() {
        for (var report : List.copyOf(reports)) {
            if (isHeld()) {
                report.complete(null);
            } else {
                report.completeExceptionally(notHeld());
            }
        }
    }

    private void unlist(Listing cause, String news) {
        var earlier = listing;
        listing = cause;
        if (earlier == Listing.LISTED && !session.hasReportedJeopardy()) {
            onJeopardy();
        }
        if (earlier != cause) {
            warn(news);
            warnAt = Moment.in(Reporter.WARNING_INTERVAL);
        }
    }

    private void warnOfFailure(WardlockException error) {
        if (listing == Listing.UNLISTED && warnAt.hasPassed()) {
            warnAt = Moment.in(Reporter.WARNING_INTERVAL);
            warn("is not registered, and the client keeps trying: " + error.getMessage());
        }
    }

    private void warn(String news) {
        pool.loop.reporter.log(Level.WARNING, "the instance \"" + claim.name() + "\" " + news, null);
    }
}
