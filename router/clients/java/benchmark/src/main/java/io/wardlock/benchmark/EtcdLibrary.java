package io.wardlock.benchmark;

import static io.wardlock.benchmark.Etcd.await;
import static io.wardlock.benchmark.Etcd.key;
import static io.wardlock.benchmark.Operation.expect;

import io.etcd.jetcd.ByteSequence;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ExecutionException;
import java.util.stream.Stream;

/** The features through jetcd. All callers share one session, unless they compete for a lock. */
final class EtcdLibrary implements Library {
    private static final ByteSequence CANDIDATE = key("candidate");

    private final Etcd etcd;
    private final Etcd.Session shared;
    private final List<Etcd.Session> sessions = new ArrayList<>();

    EtcdLibrary(String url) {
        etcd = new Etcd(url);
        shared = keptSession();
    }

    @Override
    public String name() {
        return "jetcd 0.8.7";
    }

    @Override
    public Operation prepare(Workload work) throws InterruptedException, ExecutionException {
        var values = new EtcdValues(etcd.client(), work);
        var services = new EtcdServices(etcd.client().getKVClient(), shared.lease());
        switch (work.feature()) {
            case GET, TXN_GET -> work.forEach(work.callers(), values::put);
            case LIST, CACHE -> work.storeOnce(values::exists, values::put);
            case LOOKUP -> work.forEach(1, (_, index) -> services.register(work.name(0, 0), index));
            default -> { }
        }
        return switch (work.feature()) {
            case LOCK, LOCK_SET -> caller -> lockAll(work, caller, shared);
            case CONTEND -> contend(work);
            case CAMPAIGN -> caller -> campaign(work.name(caller, 0));
            case SESSION -> _ -> etcd.openSession().close();
            case REGISTER -> caller -> services.deregister(services.register(work.name(caller, 0), 0));
            case GET -> values::get;
            case PUT -> caller -> values.put(caller, 0);
            case TXN_PUT -> values::putAll;
            case TXN_GET -> values::getAll;
            case LIST -> _ -> values.list();
            case CACHE -> _ -> values.startCache();
            case WATCH -> values.watch();
            case LOOKUP -> _ -> expect(services.instances(work.name(0, 0)).size(), work.count());
        };
    }

    @Override
    public void close() {
        sessions.forEach(Etcd.Session::close);
        etcd.client().close();
    }

    private Etcd.Session keptSession() {
        sessions.add(etcd.openSession());
        return sessions.getLast();
    }

    /** Takes a caller's locks in order, because etcd has no recipe for a set. */
    private void lockAll(Workload work, int caller, Etcd.Session session) {
        var locks = etcd.client().getLockClient();
        var held = new ArrayList<ByteSequence>();
        for (int index = 0; index < work.count(); index++) {
            held.add(await(locks.lock(key(work.name(caller, index)), session.lease())).getKey());
        }
        held.forEach(lock -> await(locks.unlock(lock)));
    }

    private Operation contend(Workload work) {
        var own = Stream.generate(this::keptSession).limit(work.callers()).toList();
        return caller -> lockAll(work, 0, own.get(caller));
    }

    private void campaign(String name) {
        var elections = etcd.client().getElectionClient();
        var leader = await(elections.campaign(key(name), shared.lease(), CANDIDATE)).getLeader();
        await(elections.resign(leader));
    }
}
