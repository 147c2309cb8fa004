package io.wardlock.benchmark;

import static io.wardlock.benchmark.Operation.expect;

import io.wardlock.Instance;
import io.wardlock.Kind;
import io.wardlock.LockOptions;
import io.wardlock.Value;
import io.wardlock.Wardlock;
import io.wardlock.Watch;
import java.time.Duration;
import java.util.concurrent.ExecutionException;
import java.util.stream.IntStream;

/** The features through Wardlock's client. */
final class WardlockLibrary implements Library {
    private static final Duration SESSION_TTL = Duration.ofSeconds(60);

    private final Wardlock client;

    WardlockLibrary(String url) {
        client = Wardlock.connect(url);
    }

    @Override
    public String name() {
        return "wardlock-client 0.7.0";
    }

    @Override
    public Operation prepare(Workload work) throws InterruptedException, ExecutionException {
        var value = Value.of("application/octet-stream", work.value());
        var config = client.config();
        Workload.Step put = (caller, index) -> config.put(work.path(caller, index), value);
        switch (work.feature()) {
            case GET, TXN_GET -> work.forEach(work.callers(), put);
            case LIST, CACHE -> work.storeOnce(path -> config.get(path).isPresent(), put);
            case LOOKUP -> work.forEach(1, (_, index) -> client.services().register(work.name(0, 0), instance(index)));
            default -> { }
        }
        return switch (work.feature()) {
            case LOCK -> caller -> client.lock(work.name(caller, 0)).close();
            case CONTEND -> _ -> client.lock(work.name(0, 0)).close();
            case LOCK_SET -> caller -> lockSet(work, caller);
            case CAMPAIGN -> caller -> client.campaign(work.name(caller, 0), "candidate").close();
            case SESSION -> _ -> client.openSession(SESSION_TTL).close();
            case REGISTER -> caller -> client.services().register(work.name(caller, 0), instance(0)).close();
            case GET -> caller -> expectValue(work, config.get(work.path(caller, 0)).orElseThrow().value());
            case PUT -> caller -> put.run(caller, 0);
            case TXN_PUT -> caller -> putAll(work, caller, value);
            case TXN_GET -> caller -> getAll(work, caller);
            case LIST -> _ -> expect(config.paths(work.prefix()).size(), work.count());
            case CACHE -> _ -> startCache(work);
            case WATCH -> watch(work, put);
            case LOOKUP -> _ -> expect(client.services().instances(work.name(0, 0)).size(), work.count());
        };
    }

    @Override
    public void close() {
        client.close();
    }

    private void lockSet(Workload work, int caller) {
        var names = IntStream.range(0, work.count()).mapToObj(index -> work.name(caller, index)).toList();
        client.lockAll(names, LockOptions.waitForever()).close();
    }

    private void putAll(Workload work, int caller, Value value) {
        var transaction = client.transaction();
        for (int index = 0; index < work.count(); index++) {
            transaction.put(work.path(caller, index), value);
        }
        expect(transaction.commit().versions().size(), work.count());
    }

    private void getAll(Workload work, int caller) {
        var transaction = client.transaction();
        for (int index = 0; index < work.count(); index++) {
            transaction.get(work.path(caller, index));
        }
        expect(transaction.commit().entries().size(), work.count());
    }

    private void startCache(Workload work) {
        try (var cache = client.config().cache(work.prefix())) {
            expectValue(work, cache.get(work.lastPath()).orElseThrow().value());
        }
    }

    /** Returns a put that ends when all watchers have its value. */
    private Operation watch(Workload work, Workload.Step put) throws InterruptedException, ExecutionException {
        var watches = new Watch[work.count()];
        work.forEach(1, (_, index) -> watches[index] = client.watch().prefix(Kind.CONFIG, work.prefix()).open());
        return caller -> {
            put.run(caller, 0);
            for (var watch : watches) {
                expectValue(work, watch.next().value().orElseThrow());
            }
        };
    }

    private static void expectValue(Workload work, Value value) {
        expect(value.bytes().length, work.value().length);
    }

    private static Instance instance(int index) {
        return new Instance(Integer.toString(index), "10.0.0.7", 8080);
    }
}
