package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

class ServicesTest extends ClusterTest {
    private static final Instance FIRST = instance("1", 80);
    private static final Instance SECOND = instance("1", 81);

    @Test
    void aRegistrationComesBackWithItsLatestHealth() throws IOException {
        try (var outage = new Outage()) {
            var registration = outage.registration;
            registration.setHealth(Instance.Health.WARNING);
            assertEquals(Guard.State.JEOPARDY, registration.state());
            outage.end();
            await(() -> listed().equals(List.of(FIRST.withHealth(Instance.Health.WARNING))));
            await(() -> registration.state() == Guard.State.HELD);
            assertFalse(registration.lost().isDone());
            registration.close();
            assertEquals(List.of(), listed());
        }
    }

    @Test
    void aRegistrationThatIsClosedDuringAnOutageLeavesNoInstance() throws IOException {
        try (var outage = new Outage()) {
            var released = outage.registration.releaseAsync();
            outage.end();
            await(() -> outage.keepSessionUnless(released.isDone()));
            released.join();
            assertEquals(List.of(), listed());
        }
    }

    @Test
    void closingTheClientDuringAnOutageEndsARegistration() throws IOException {
        try (var outage = new Outage()) {
            var lost = outage.registration.lost();
            outage.owner.close();
            assertTrue(lost.join().getMessage().contains("closed"));
        }
    }

    @Test
    void aRegistrationWaitsWhileAnotherClientHasItsId() throws IOException, InterruptedException {
        try (var outage = new Outage()) {
            var successor = rival.services().register(name, SECOND);
            outage.end();
            answered(() -> outage.owner.services().instances(name));
            Thread.sleep(2500);
            assertEquals(List.of(SECOND), listed());
            successor.close();
            await(() -> listed().equals(List.of(FIRST)));
        }
    }

    @Test
    void aLaterRegistrationSupersedesAnEarlierOne() {
        var first = client.services().register(name, FIRST);
        var second = client.services().register(name, SECOND);
        first.lost().join();
        first.close();
        assertTrue(second.isHeld());
        assertEquals(List.of(SECOND), listed());
    }

    @Test
    void aRegistrationComesBackAfterARollback() {
        var first = client.services().register(name, FIRST);
        var second = rival.services().register(name, SECOND);
        first.jeopardy().join();
        assertEquals(Guard.State.JEOPARDY, first.state());
        second.close();
        await(() -> first.state() == Guard.State.HELD);
        assertEquals(List.of(FIRST), listed());
    }

    @Test
    void aSuccessorThatLeavesBetweenTwoChecksIsNoRemoval() {
        var first = client.services().register(name, FIRST);
        first.setHealth(Instance.Health.WARNING);
        rival.services().register(name, SECOND).close();
        first.setHealth(Instance.Health.PASSING);
        await(() -> listed().equals(List.of(FIRST)));
    }

    @Test
    void anOperatorsRemovalIsFinal() {
        var registration = client.services().register(name, FIRST);
        registration.setHealth(Instance.Health.CRITICAL);
        rival.call("DELETE", Services.path(name, FIRST.id()), null);
        assertFails("lock-lost", () -> registration.setHealth(Instance.Health.PASSING));
        assertTrue(registration.lost().join().getMessage().contains("deregistered"));
        assertEquals(List.of(), listed());
    }

    @Test
    void aHealthReportDoesNotTakeTheIdBack() {
        var first = client.services().register(name, FIRST);
        var second = rival.services().register(name, SECOND);
        first.setHealth(Instance.Health.WARNING);
        assertEquals(List.of(SECOND), listed());
        second.close();
        await(() -> listed().equals(List.of(FIRST.withHealth(Instance.Health.WARNING))));
    }

    @Test
    void aHealthReportThatTimesOutIsNotLost() throws IOException {
        try (var proxy = Server.proxy();
             var through = builder(proxy.url("http")).timeout(Duration.ofSeconds(2)).build()) {
            var registration = answered(() -> through.services().register(name, FIRST));
            proxy.holdResponses();
            proxy.cut();
            assertFails("outcome-unknown", () -> registration.setHealth(Instance.Health.CRITICAL));
            proxy.pass();
            await(() -> !listed().get(0).isHealthy());
        }
    }

    @Test
    void aCacheReadsAboutAsMuchAsHasChanged() throws IOException {
        var services = rival.services();
        var registrations = IntStream.range(0, 300).mapToObj(i -> services.register(name, instance("" + i, 80)))
                .toList();
        try (var proxy = Server.proxy(); var through = builder(proxy.url("http")).build();
             var cache = through.services().cache(name)) {
            long listBytes = proxy.responseBytes();
            List<Runnable> changes = List.of(registrations.get(0)::close,
                    () -> registrations.get(2).setHealth(Instance.Health.CRITICAL),
                    () -> services.register(name, SECOND),
                    () -> services.register(name, instance("\uD83D\uDD12", 80)),
                    () -> services.register(name, instance("\uFF21", 80)));
            for (var change : changes) {
                change.run();
                var expected = Optional.of(listed());
                await(() -> cache.get(name).equals(expected));
            }
            long changeBytes = proxy.responseBytes() - listBytes;
            assertTrue(changeBytes < listBytes / 4, changeBytes + " bytes for a list of " + listBytes);
        }
    }

    @Test
    void anEventThatIsOlderThanItsInstanceIsIgnored() {
        try (var watch = client.watch().name(Kind.SERVICE, name).open()) {
            try (var registration = rival.services().register(name, FIRST)) {
                registration.setHealth(Instance.Health.CRITICAL);
            }
            rival.services().register(name, SECOND);
            var source = new ServiceSource(client);
            var loaded = source.load(List.of(Json.object("service", name)));
            for (int i = 0; i < 4; i++) {
                assertEquals(loaded, source.update(List.of(watch.next())));
            }
        }
    }

    @Test
    void aSlowOrFailingListenerHearsOfTheLatestChange() throws InterruptedException {
        var heard = new LinkedBlockingQueue<String>();
        var proceed = new Semaphore(0);
        try (var cache = client.config().cache(name)) {
            var subscription = cache.onChange(changed -> {
                heard.add(changed.get(name).map(Config.Entry::text).orElse("none"));
                proceed.acquireUninterruptibly();
                throw new IllegalStateException("planned");
            });
            assertEquals("none", heard.take());
            for (var value : List.of("1", "2", "3")) {
                rival.config().put(name, value);
                await(() -> cache.get(name).map(Config.Entry::text).equals(Optional.of(value)));
            }
            proceed.release();
            assertEquals("3", heard.take());

            subscription.close();
            proceed.release();
            rival.config().delete(name);
            await(() -> cache.get(name).isEmpty());
            assertTrue(heard.isEmpty());
        }
    }

    private static Instance instance(String id, int port) {
        return new Instance(id, "10.0.0.7", port, Instance.Health.PASSING, 2, List.of("eu"), Map.of("id", id));
    }

    private List<Instance> listed() {
        return rival.services().instances(name);
    }

    /** A registration whose client is cut off and has lost its session. The cluster still has that session. */
    private final class Outage implements AutoCloseable {
        final Wardlock owner;
        final Registration registration;
        private final Server proxy;
        private final LiveSession session;
        private volatile boolean down;

        Outage() throws IOException {
            proxy = new Server(Server.plain(), (server, socket) -> {
                if (down) {
                    socket.close();
                } else {
                    server.forward(socket);
                }
            });
            owner = builder(proxy.url("http")).sessionTtl(Duration.ofSeconds(2)).build();
            registration = answered(() -> owner.services().register(name, FIRST));
            down = true;
            proxy.cut();
            session = registration.session;
            await(() -> keepSessionUnless(session.isLost()));
        }

        boolean keepSessionUnless(boolean done) {
            try {
                rival.call("POST", "/sessions/" + session.id() + "/keepalive", null);
            } catch (WardlockException e) {
                assertTrue(e.endsSession(), e::toString);
            }
            return done;
        }

        void end() {
            down = false;
        }

        @Override
        public void close() throws IOException {
            owner.close();
            proxy.close();
        }
    }
}
