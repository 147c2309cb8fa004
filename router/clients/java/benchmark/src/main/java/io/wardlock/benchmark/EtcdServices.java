package io.wardlock.benchmark;

import static io.wardlock.benchmark.Etcd.await;
import static io.wardlock.benchmark.Etcd.key;

import com.google.gson.Gson;
import com.google.gson.annotations.SerializedName;
import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.PutOption;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;

/** A registry in the format of the package {@code endpoints} of etcd's Go client, because jetcd has none. */
record EtcdServices(KV store, long lease) {
    private static final Gson GSON = new Gson();

    record Endpoint(@SerializedName("Op") int operation, @SerializedName("Addr") String address) {
    }

    /** Returns the key of the instance. */
    ByteSequence register(String service, int index) {
        var key = key(service + "/" + index);
        var endpoint = ByteSequence.from(GSON.toJson(new Endpoint(0, "10.0.0.7:8080")), StandardCharsets.UTF_8);
        await(store.put(key, endpoint, PutOption.builder().withLeaseId(lease).build()));
        return key;
    }

    void deregister(ByteSequence key) {
        await(store.delete(key));
    }

    Map<String, Endpoint> instances(String service) {
        var instances = new HashMap<String, Endpoint>();
        for (var entry : await(store.get(key(service + "/"), GetOption.builder().isPrefix(true).build())).getKvs()) {
            var endpoint = GSON.fromJson(entry.getValue().toString(StandardCharsets.UTF_8), Endpoint.class);
            instances.put(entry.getKey().toString(StandardCharsets.UTF_8), endpoint);
        }
        return instances;
    }
}
