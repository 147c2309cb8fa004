package io.wardlock.benchmark;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.Lease;
import io.etcd.jetcd.support.CloseableClient;
import io.etcd.jetcd.support.Observers;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** A client of etcd, with the sessions of etcd's Go client. */
record Etcd(Client client) {
    private static final long SESSION_TTL_SECONDS = 60;
    /** Without a limit, the client would wait forever for a server that is down. */
    private static final long TIMEOUT_SECONDS = 60;

    /** A lease that is kept alive until it is closed. */
    record Session(Lease leases, long lease, CloseableClient keepAlive) {
        void close() {
            keepAlive.close();
            await(leases.revoke(lease));
        }
    }

    /** All values of a prefix come in one message, which gRPC limits to 4 MiB by default. */
    Etcd(String url) {
        this(Client.builder().endpoints(url).maxInboundMessageSize(Integer.MAX_VALUE).build());
    }

    Session openSession() {
        var leases = client.getLeaseClient();
        long lease = await(leases.grant(SESSION_TTL_SECONDS)).getID();
        return new Session(leases, lease, leases.keepAlive(lease, Observers.observer(_ -> { })));
    }

    static ByteSequence key(String text) {
        return ByteSequence.from(text, StandardCharsets.UTF_8);
    }

    static <T> T await(Future<T> response) {
        try {
            return response.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
        } catch (InterruptedException | ExecutionException | TimeoutException e) {
            throw new IllegalStateException("a call to etcd has failed", e);
        }
    }
}
