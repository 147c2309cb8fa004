import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.Election;
import io.etcd.jetcd.election.LeaderKey;
import io.etcd.jetcd.election.LeaderResponse;
import io.etcd.jetcd.support.CloseableClient;
import io.etcd.jetcd.support.Observers;
import java.io.File;
import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeoutException;

/** Uses the Lock or the Election service through jetcd. The protocol is described in ../lockers.py. */
final class Locker {
    private static final long BRIEFLY_MILLIS = 500;
    private static final long PATIENCE_MILLIS = 90_000;

    /** The leader is null for a lock. */
    private record Hold(long lease, CloseableClient keepAlive, ByteSequence key, LeaderKey leader) {}

    private final Map<ByteSequence, Hold> held = new HashMap<>();
    private final Client client;
    private final boolean elects;

    private Locker(Client client, boolean elects) {
        this.client = client;
        this.elects = elects;
    }

    public static void main(String[] args) throws Exception {
        var builder = Client.builder().endpoints("http://127.0.0.1:" + args[1]);
        var token = System.getenv("LOCKER_TOKEN");
        if (token != null) {
            builder.endpoints("https://localhost:" + args[1]).authority("localhost");
            builder.sslContext(tls -> tls.trustManager(new File(System.getenv("LOCKER_CA"))));
            builder.user(bytes("ci")).password(bytes(token));
        }
        var locker = new Locker(builder.build(), args[0].equals("election"));
        for (var input = new Scanner(System.in, UTF_8); input.hasNext(); ) {
            try {
                System.out.println(locker.call(input.next(), bytes(input.next()), input.nextLong()));
            } catch (ExecutionException | TimeoutException error) {
                System.out.println("no " + error.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }

    private String call(String verb, ByteSequence name, long millis) throws Exception {
        return switch (verb) {
            case "lock" -> lock(name, millis, BRIEFLY_MILLIS);
            case "wait" -> lock(name, millis, PATIENCE_MILLIS);
            case "extend" -> extend(held.get(name), bytes(millis));
            case "unlock" -> unlock(held.remove(name));
            case "observe" -> observe(name, bytes(millis));
            default -> yesAfter(client.getKVClient().put(name, bytes("value")));
        };
    }

    private String lock(ByteSequence name, long millis, long waitMillis) throws Exception {
        var leases = client.getLeaseClient();
        long lease = await(leases.grant(millis / 1000)).getID();
        var keepAlive = leases.keepAlive(lease, Observers.observer(response -> {}));
        try {
            if (elects) {
                var campaign = client.getElectionClient().campaign(name, lease, bytes("candidate"));
                var leader = campaign.get(waitMillis, MILLISECONDS).getLeader();
                held.put(name, new Hold(lease, keepAlive, leader.getKey(), leader));
                return "yes token=" + leader.getRevision();
            }
            var grant = client.getLockClient().lock(name, lease).get(waitMillis, MILLISECONDS);
            held.put(name, new Hold(lease, keepAlive, grant.getKey(), null));
            return "yes token=" + grant.getHeader().getRevision();
        } catch (ExecutionException | TimeoutException error) {
            // jetcd cannot cancel the call.
            keepAlive.close();
            await(leases.revoke(lease));
            throw error;
        }
    }

    private String extend(Hold hold, ByteSequence value) throws Exception {
        await(client.getLeaseClient().keepAliveOnce(hold.lease));
        if (elects) {
            return yesAfter(client.getElectionClient().proclaim(hold.leader, value));
        }
        return await(client.getKVClient().get(hold.key)).getKvs().isEmpty() ? "no, the key is gone" : "yes";
    }

    private String unlock(Hold hold) throws Exception {
        // Revoking the lease would hide an unlock that has no effect.
        hold.keepAlive.close();
        if (elects) {
            return yesAfter(client.getElectionClient().resign(hold.leader));
        }
        return yesAfter(client.getLockClient().unlock(hold.key));
    }

    private String observe(ByteSequence name, ByteSequence value) throws Exception {
        var seen = new CompletableFuture<Void>();
        client.getElectionClient().observe(name, new Election.Listener() {
            @Override
            public void onNext(LeaderResponse leader) {
                if (leader.getKv().getValue().equals(value)) {
                    seen.complete(null);
                }
            }

            @Override
            public void onError(Throwable error) {
                seen.completeExceptionally(error);
            }

            @Override
            public void onCompleted() {
                onError(new IllegalStateException("the observer has ended"));
            }
        });
        return yesAfter(seen);
    }

    private static String yesAfter(Future<?> call) throws Exception {
        await(call);
        return "yes";
    }

    private static <T> T await(Future<T> call) throws Exception {
        return call.get(PATIENCE_MILLIS, MILLISECONDS);
    }

    private static ByteSequence bytes(Object value) {
        return ByteSequence.from(value.toString(), UTF_8);
    }
}
