package io.wardlock.suite;

import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import io.wardlock.Cache;
import io.wardlock.Config;
import io.wardlock.Guard;
import io.wardlock.HeldLock;
import io.wardlock.Holder;
import io.wardlock.Instance;
import io.wardlock.Kind;
import io.wardlock.Leader;
import io.wardlock.Leadership;
import io.wardlock.LockOptions;
import io.wardlock.Locker;
import io.wardlock.Mode;
import io.wardlock.Registration;
import io.wardlock.Value;
import io.wardlock.Wardlock;
import io.wardlock.WardlockException;
import io.wardlock.Watch;
import io.wardlock.WatchGapException;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.function.BiConsumer;
import java.util.function.Function;
import java.util.function.Supplier;

/** Lets the clients' test suite use the public API. {@code router/clients/suite/README.md} has the protocol. */
public final class Driver {
    private record Command(
            long id, String op, long of, List<String> addresses, String clientId, long ttlMs, String certs,
            String tokenFile, String name, List<String> names, Long waitMs, String mode, Integer permits, Long leaseMs,
            String candidate, String value, String path, Long expectedVersion, long version, Long guard, String service,
            String instance, String address, int port, String kind, String prefix, String since, long runMs,
            long stopMs, long atLeastMs, Long atMostMs, Long stopTimeoutMs, boolean closes, boolean fails,
            boolean hierarchy, Boolean inOrder, String from, String to, int priority, long deadlineMs, long workMs,
            String nested, boolean spawned, String health) {
    }

    private record View(Supplier<Map<String, Object>> read) {
    }

    private final Gson gson = new GsonBuilder().serializeNulls().create();
    private final Executor threads = Executors.newCachedThreadPool();
    private final Map<Long, Object> objects = new ConcurrentHashMap<>();
    private final Map<Long, CompletableFuture<?>> waits = new ConcurrentHashMap<>();

    private Driver() {
    }

    /** Runs the commands of stdin. */
    public static void main(String[] args) throws IOException {
        var driver = new Driver();
        try (var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8))) {
            input.lines().forEach(driver::dispatch);
        }
        System.exit(0);
    }

    private void dispatch(String line) {
        var command = gson.fromJson(line, Command.class);
        // A wait starts on this thread, so that a `cancel` on the next line finds it.
        CompletableFuture.completedFuture(command).thenCompose(this::start).whenComplete((result, failure) -> {
            var error = failure instanceof CompletionException ? failure.getCause() : failure;
            if (error == null) {
                print(Map.of("id", command.id(), "ok", result));
            } else {
                var code = error instanceof WardlockException known ? known.code()
                        : error instanceof CancellationException ? "cancelled" : "invalid";
                print(Map.of("id", command.id(), "error", code, "message", String.valueOf(error.getMessage())));
            }
        });
    }

    private CompletableFuture<Map<String, ?>> start(Command c) {
        return switch (c.op()) {
            case "lock" -> await(c, client(c).lockAsync(c.name(), options(c)), lock -> Map.of("token", lock.token()));
            case "lockAll" -> await(c, client(c).lockAllAsync(c.names(), options(c)),
                    locks -> Map.of("tokens", locks.tokens().values()));
            case "campaign" -> await(c, client(c).campaignAsync(c.name(), c.candidate(), options(c)),
                    leadership -> Map.of("token", leadership.token()));
            case "order" -> Order.place(client(c), c.name(), c.deadlineMs(), c.workMs());
            default -> CompletableFuture.supplyAsync(() -> run(c), threads);
        };
    }

    private Map<String, ?> run(Command c) {
        var target = objects.get(c.of());
        return switch (c.op()) {
            case "state" -> Map.of("state", switch (((Guard) target).state()) {
                case HELD -> "held";
                case JEOPARDY -> "jeopardy";
                default -> "lost";
            });
            case "leader" ->
                    Collections.singletonMap("leader", client(c).leader(c.name()).map(Leader::id).orElse(null));
            case "put" -> Map.of("version", c.expectedVersion() == null
                    ? client(c).config().put(c.path(), c.value())
                    : client(c).config().put(c.path(), Value.of(c.value()), c.expectedVersion()));
            case "get" -> get(c);
            case "snapshot" -> {
                var snapshot = client(c).config().snapshot(c.prefix());
                yield Map.of("entries", Audit.texts(snapshot.entries()), "token", snapshot.token());
            }
            case "copy" -> {
                var value = client(c).config().get(c.from()).orElseThrow().value();
                var copy = client(c).transaction().ifValue(c.from(), value).put(c.to(), value);
                yield Map.of("same", copy.commit().succeeded());
            }
            case "run" -> client(c).withLock(c.name(), lock -> work(c));
            case "lead" -> client(c).lead(c.name(), "driver", leadership -> work(c));
            case "once" -> Map.of("ran", once(c));
            case "txn" -> {
                var transaction = client(c).transaction().ifVersion(c.path(), c.version());
                if (c.guard() != null) {
                    transaction.ifHeld((Guard) objects.get(c.guard()));
                }
                yield Map.of("succeeded", transaction.put(c.path(), Value.of(c.value())).commit().succeeded());
            }
            case "instances" -> Map.of("instances",
                    client(c).services().instances(c.service()).stream().map(Instance::id).toList());
            case "view" -> ((View) target).read().get();
            default -> {
                act(c, target);
                yield Map.of();
            }
        };
    }

    private boolean once(Command c) {
        var atLeast = Duration.ofMillis(c.atLeastMs());
        Locker.Action<IOException> job = lock -> {
            work(c);
            if (c.fails()) {
                throw new IOException("the job has failed");
            }
        };
        try {
            return c.atMostMs() == null
                    ? client(c).once(c.name(), atLeast, job)
                    : client(c).once(c.name(), atLeast, Duration.ofMillis(c.atMostMs()), job);
        } catch (IOException e) {
            return true;
        }
    }

    private Map<String, ?> work(Command c) {
        print(Map.of("id", c.id(), "event", "began", "atMs", System.currentTimeMillis()));
        if (c.closes()) {
            client(c).close();
        }
        if (c.spawned()) {
            threads.execute(() -> takeNested(c));
        } else if (c.nested() != null) {
            takeNested(c);
        }
        for (long millis : List.of(c.runMs(), c.stopMs())) {
            try {
                Thread.sleep(millis);
            } catch (InterruptedException e) {
                continue;
            }
        }
        print(Map.of("id", c.id(), "event", "finished", "atMs", System.currentTimeMillis()));
        return Map.of();
    }

    private void takeNested(Command c) {
        var code = "ok";
        try {
            client(c).runWithLock(c.nested(), lock -> { });
        } catch (WardlockException e) {
            code = e.code();
        }
        print(Map.of("id", c.id(), "event", "nested", "code", code));
    }

    private void act(Command c, Object target) {
        switch (c.op()) {
            case "connect" -> objects.put(c.id(), connect(c));
            case "close" -> client(c).close();
            case "resetJob" -> client(c).resetJob(c.name());
            case "renew" -> ((HeldLock) target).renew(Duration.ofMillis(c.leaseMs()));
            case "proclaim" -> ((Leadership) target).proclaim(c.value());
            case "unlock" -> ((Guard) target).close();
            case "cancel" -> waits.get(c.of()).cancel(true);
            case "edit" -> client(c).config().put(c.path(), c.value());
            case "delete" -> client(c).config().delete(c.path());
            case "register" -> keep(c, client(c).services().register(c.service(),
                    new Instance(c.instance(), c.address(), c.port(), health(c), 1, List.of(), Map.of())));
            case "setHealth" -> ((Registration) target).setHealth(health(c));
            case "watch" -> {
                var watch = client(c).watch().prefix(kind(c), c.prefix()).since(c.since()).open();
                threads.execute(() -> follow(c.id(), watch));
            }
            case "cache" -> objects.put(c.id(), cache(c));
            case "audit" -> {
                var audit = new Audit(client(c).config(), c.prefix());
                threads.execute(audit::readSnapshots);
                objects.put(c.id(), new View(audit::view));
            }
            default -> throw new IllegalArgumentException("unknown op " + c.op());
        }
    }

    private static Wardlock connect(Command c) {
        var builder = Wardlock.builder().clientId(c.clientId())
                .sessionTtl(Duration.ofMillis(c.ttlMs())).timeout(Duration.ofSeconds(60));
        if (c.addresses() != null) {
            builder.addresses(c.addresses().toArray(String[]::new));
        }
        if (c.inOrder() != null) {
            builder.inOrder(c.inOrder());
        }
        if (c.certs() != null) {
            builder.certificates(Path.of(c.certs()));
        }
        if (c.tokenFile() != null) {
            builder.tokenFile(Path.of(c.tokenFile()));
        }
        if (c.stopTimeoutMs() != null) {
            builder.stopTimeout(Duration.ofMillis(c.stopTimeoutMs()));
        }
        return builder.connect();
    }

    private static LockOptions options(Command c) {
        var options = c.waitMs() == null ? LockOptions.waitForever()
                : LockOptions.waitUpTo(Duration.ofMillis(c.waitMs()));
        options = c.hierarchy() ? options.withHierarchy() : options;
        options = c.priority() != 0 ? options.withPriority(c.priority()) : options;
        var mode = c.permits() != null ? Mode.semaphore(c.permits())
                : "shared".equals(c.mode()) ? Mode.SHARED : Mode.EXCLUSIVE;
        return (c.leaseMs() == null ? options : options.withLease(Duration.ofMillis(c.leaseMs()))).withMode(mode);
    }

    private <G extends Guard> CompletableFuture<Map<String, ?>> await(
            Command c, CompletableFuture<G> wait, Function<G, Map<String, ?>> response) {
        waits.put(c.id(), wait);
        return wait.thenApply(guard -> {
            keep(c, guard);
            return response.apply(guard);
        });
    }

    private void keep(Command c, Guard guard) {
        objects.put(c.id(), guard);
        guard.lost().thenRun(() -> print(Map.of("id", c.id(), "event", "lost")));
    }

    private Map<String, ?> get(Command c) {
        var entry = client(c).config().get(c.path());
        var response = new HashMap<String, Object>();
        response.put("value", entry.map(Config.Entry::text).orElse(null));
        response.put("version", entry.map(Config.Entry::version).orElse(0L));
        return response;
    }

    private void follow(long id, Watch watch) {
        while (true) {
            try {
                var event = watch.next();
                var message = new HashMap<String, Object>(Map.of("id", id, "name", event.name()));
                message.put("event", event.type().name().toLowerCase(Locale.ROOT));
                message.put(event.token() > 0 ? "token" : "version", Math.max(event.token(), event.version()));
                event.value().ifPresent(value -> message.put("value", value.text()));
                print(message);
            } catch (WatchGapException e) {
                print(Map.of("id", id, "event", "gap"));
            } catch (WardlockException e) {
                if (e.code().equals("closed")) {
                    return;
                }
                throw e;
            }
        }
    }

    private View cache(Command c) {
        var client = client(c);
        return switch (kind(c)) {
            case CONFIG -> view(client.config().cache(c.prefix()),
                    (entry, entries) -> entries.put(entry.getKey(), entry.getValue().text()));
            case LOCK -> view(client.cacheLocks(c.prefix()), (entry, entries) -> entries.put(entry.getKey(),
                    entry.getValue().stream().mapToLong(Holder::token).max().orElseThrow()));
            default -> view(client.services().cache(c.prefix()), (entry, entries) -> entry.getValue()
                    .forEach(instance -> entries.put(entry.getKey() + "/" + instance.id(), instance.port())));
        };
    }

    private static <T> View view(Cache<T> cache, BiConsumer<Map.Entry<String, T>, Map<String, Object>> add) {
        return new View(() -> {
            long age = cache.age().toMillis();
            var entries = new HashMap<String, Object>();
            cache.snapshot().entrySet().forEach(entry -> add.accept(entry, entries));
            return Map.of("entries", entries, "ageMs", age);
        });
    }

    private static Instance.Health health(Command c) {
        return Instance.Health.valueOf(Objects.requireNonNullElse(c.health(), "passing").toUpperCase(Locale.ROOT));
    }

    private static Kind kind(Command c) {
        return Kind.valueOf(c.kind().toUpperCase(Locale.ROOT));
    }

    private Wardlock client(Command c) {
        return (Wardlock) objects.get(c.of());
    }

    private void print(Map<String, ?> message) {
        System.out.writeBytes((gson.toJson(message) + "\n").getBytes(StandardCharsets.UTF_8));
    }
}
