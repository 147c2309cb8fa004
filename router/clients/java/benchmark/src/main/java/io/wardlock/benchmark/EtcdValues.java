package io.wardlock.benchmark;

import static io.wardlock.benchmark.Etcd.await;
import static io.wardlock.benchmark.Etcd.key;
import static io.wardlock.benchmark.Operation.expect;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.KeyValue;
import io.etcd.jetcd.Watch;
import io.etcd.jetcd.kv.TxnResponse;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.watch.WatchResponse;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.Function;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/** The operations on the paths of a workload, through jetcd. */
final class EtcdValues {
    private final KV store;
    private final Watch watches;
    private final Workload work;
    private final ByteSequence prefix;
    private final ByteSequence value;

    EtcdValues(Client client, Workload work) {
        this.store = client.getKVClient();
        this.watches = client.getWatchClient();
        this.work = work;
        this.prefix = key(work.prefix());
        this.value = ByteSequence.from(work.value());
    }

    boolean exists(String path) {
        return await(store.get(key(path))).getCount() > 0;
    }

    void put(int caller, int index) {
        await(store.put(key(work.path(caller, index)), value));
    }

    void get(int caller) {
        expectValue(await(store.get(key(work.path(caller, 0)))).getKvs().getFirst().getValue());
    }

    void putAll(int caller) {
        expect(commit(caller, key -> Op.put(key, value, PutOption.DEFAULT)).getPutResponses().size(), work.count());
    }

    void getAll(int caller) {
        var results = commit(caller, key -> Op.get(key, GetOption.DEFAULT)).getGetResponses();
        expect(results.stream().mapToInt(result -> result.getKvs().size()).sum(), work.count());
    }

    void list() {
        var listed = await(store.get(prefix, GetOption.builder().isPrefix(true).withKeysOnly(true).build()));
        var paths = listed.getKvs().stream().map(EtcdValues::path).toList();
        expect(paths.size(), work.count());
    }

    /** Reads the prefix into a map, and watches it from that revision. */
    void startCache() {
        var state = await(store.get(prefix, GetOption.builder().isPrefix(true).build()));
        var values = HashMap.<String, ByteSequence>newHashMap(work.count());
        state.getKvs().forEach(entry -> values.put(path(entry), entry.getValue()));
        var later = WatchOption.builder().isPrefix(true).withRevision(state.getHeader().getRevision() + 1).build();
        try (var _ = watches.watch(prefix, later, Watch.listener(_ -> { }))) {
            expectValue(values.get(work.lastPath()));
        }
    }

    /** Returns a put that ends when all watchers have its value. */
    Operation watch() throws InterruptedException {
        var watchers = Stream.generate(this::openWatch).limit(work.count()).toList();
        for (var watcher : watchers) {
            // The first response confirms the watch.
            expect(await(watcher.take()).getEvents().size(), 0);
        }
        return caller -> {
            put(caller, 0);
            for (var watcher : watchers) {
                expectValue(await(watcher.take()).getEvents().getFirst().getKeyValue().getValue());
            }
        };
    }

    private BlockingQueue<CompletableFuture<WatchResponse>> openWatch() {
        var responses = new LinkedBlockingQueue<CompletableFuture<WatchResponse>>();
        watches.watch(prefix, WatchOption.builder().isPrefix(true).withCreateNotify(true).build(), Watch.listener(
                response -> responses.add(CompletableFuture.completedFuture(response)),
                (Throwable error) -> responses.add(CompletableFuture.failedFuture(error))));
        return responses;
    }

    private TxnResponse commit(int caller, Function<ByteSequence, Op> operation) {
        var keys = IntStream.range(0, work.count()).mapToObj(index -> key(work.path(caller, index)));
        return await(store.txn().Then(keys.map(operation).toArray(Op[]::new)).commit());
    }

    private void expectValue(ByteSequence read) {
        expect(read.getBytes().length, work.value().length);
    }

    private static String path(KeyValue entry) {
        return entry.getKey().toString(StandardCharsets.UTF_8);
    }
}
