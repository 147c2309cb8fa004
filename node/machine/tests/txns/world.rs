//! Coordinators, shards and lost messages.

mod staged;

use std::collections::BTreeMap;

use wardlock_machine::*;
use wardlock_protocol::*;

use super::{Act4, Model, PATHS, SESSION, SHARDS, Tally, lock, path, shard};

/// A coordinator with its transaction.
struct Job {
    txn: Txn,
    id: TxnId,
    request: u128,
    /// The participating shards, the record's first.
    shards: Vec<usize>,
    prepared: BTreeMap<usize, Prepared>,
    /// The transaction conflicts or is over, so the coordinator aborts it and starts again.
    failed: bool,
    /// If the attempt is staged, a time of the shards from before its first message.
    known: Option<Stamp>,
}

impl Job {
    fn record(&self) -> Key {
        self.txn.first().expect("it has a comparison").clone()
    }

    fn key(&self, of: usize) -> Key {
        self.txn.keys().find(|key| shard(key) == of).expect("a key").clone()
    }

    fn part(&self, of: usize) -> PrepareTxn {
        let txn = Txn {
            compare: self.txn.compare.iter().filter(|c| shard(&c.key) == of).cloned().collect(),
            success: self.txn.success.iter().filter(|s| shard(&s.key) == of).cloned().collect(),
            failure: self.txn.failure.iter().filter(|s| shard(&s.key) == of).cloned().collect(),
        };
        PrepareTxn { id: self.id, part: of as u8, key: self.key(of), record: self.record(), txn }
    }

    fn begin(&self) -> BeginTxn {
        let mut others: Vec<Key> = self.shards[1..].iter().map(|shard| self.key(*shard)).collect();
        others.sort();
        BeginTxn { request: self.request, others, bytes: 0, prepare: self.part(self.shards[0]) }
    }

    fn decide(&self, begun: Stamp, commit: Option<Ran>) -> Command {
        Command::DecideTxn(DecideTxn { id: self.id, request: self.request, record: self.record(), begun, commit })
    }

    /// One of the shards that have not prepared their parts.
    fn missing(&self, pick: usize) -> Option<usize> {
        let missing: Vec<usize> = self.shards.iter().copied().filter(|s| !self.prepared.contains_key(s)).collect();
        missing.get(pick % missing.len().max(1)).copied()
    }

    /// The results, once all parts are prepared.
    fn results(&self) -> (Ran, Vec<Option<Vec<u8>>>) {
        let success = self.prepared.values().all(|part| part.holds);
        let steps = if success { &self.txn.success } else { &self.txn.failure };
        let mut taken = BTreeMap::<usize, usize>::new();
        let (mut versions, mut found) = (Vec::new(), Vec::new());
        for step in steps {
            let part = &self.prepared[&shard(&step.key)];
            let branch = if success { &part.success } else { &part.failure };
            let place = taken.entry(shard(&step.key)).or_default();
            versions.push(branch.versions[*place]);
            found.push(branch.found[*place].clone());
            *place += 1;
        }
        (Ran { success, versions }, contents(&found))
    }

    fn again(self) -> Job {
        Job { id: self.id.again(), prepared: BTreeMap::new(), failed: false, known: None, ..self }
    }
}

pub(super) struct World {
    machines: Vec<Machine>,
    model: Model,
    now: u64,
    jobs: Vec<Job>,
    /// All messages, for late duplicates.
    sent: Vec<Command>,
    /// Notices of aborted transactions.
    aborted: Vec<DecisionNotice>,
    staged: staged::Staged,
    requests: u128,
    tally: Tally,
}

fn contents(found: &[Option<Content>]) -> Vec<Option<Vec<u8>>> {
    found.iter().map(|content| content.as_ref().map(|content| content.value.to_vec())).collect()
}

impl World {
    fn new(has_version_8: bool) -> World {
        let mut world = World {
            machines: vec![Machine::new(); SHARDS],
            model: Model::default(),
            now: 1,
            jobs: Vec::new(),
            sent: Vec::new(),
            aborted: Vec::new(),
            staged: staged::Staged::default(),
            requests: 0,
            tally: Tally::default(),
        };
        for shard in 0..SHARDS {
            let holder = ClientInfo { client_id: "one".into(), ttl: Millis(10_000), metadata: Metadata::new() };
            let range =
                Command::SetRange { first: 0, last: u64::MAX, epoch: RangeEpoch(1), incarnation: Incarnation(1) };
            world.apply(shard, range);
            if has_version_8 {
                world.apply(shard, Command::RaiseVersion { cluster_version: 8 });
            }
            world.apply(shard, Command::AdmitSession { session: SESSION, holder });
        }
        world
    }

    fn apply(&mut self, shard: usize, command: Command) -> Outcome {
        let batch =
            Batch { at: Stamp(self.now), wall: WallMs(self.now), epoch: RangeEpoch(1), commands: vec![command] };
        let mut follower = self.machines[shard].clone();
        let (mut outcomes, mut effects) = (Vec::new(), Effects::default());
        follower.follow(Term(1), batch.clone());
        self.machines[shard].apply(Term(1), batch, &mut outcomes, &mut effects);
        assert!(follower == self.machines[shard], "replicas have the same state");
        self.aborted.extend(effects.aborted);
        outcomes.remove(0)
    }

    fn asked(&mut self) -> u128 {
        self.requests += 1;
        self.requests
    }

    fn step(&mut self, (what, a, b, c): Act4) {
        match what % 16 {
            0..=2 => self.begin(a, b, c),
            3..=7 => self.advance(usize::from(a), usize::from(b)),
            8 => self.change(a, b),
            9 => self.hold(usize::from(a) % SHARDS),
            10 if c.is_multiple_of(2) => self.tell(usize::from(a) % SHARDS, b),
            10 => self.deliver(usize::from(a), b),
            11 => self.late(usize::from(a) << 8 | usize::from(b)),
            12 => {
                // A coordinator fails.
                if !self.jobs.is_empty() && b % 4 == 0 {
                    let at = usize::from(a) % self.jobs.len();
                    self.jobs.remove(at);
                }
            }
            13 => {
                self.now += u64::from(a) * 4;
                (0..SHARDS).for_each(|shard| drop(self.apply(shard, Command::Tick)));
                self.settle();
                self.probe(b);
            }
            14 => self.read(a),
            _ => {
                let machine = &mut self.machines[usize::from(a) % SHARDS];
                let restored = Machine::restore(&machine.snapshot()).expect("its own snapshot");
                assert!(restored == *machine, "a restored machine is the same machine");
                *machine = restored;
            }
        }
    }

    /// A transaction, chosen by three bytes.
    fn txn(&self, a: u8, b: u8, c: u8) -> Txn {
        let mut txn = Txn::default();
        let first = Key::config(path(a));
        let (version, _) = self.model.current(&first.name);
        let test = match b % 8 {
            0 => Test::Version(Version(version)),
            1 => Test::Version(Version(u64::from(c % 3))),
            2 => Test::Exists(c.is_multiple_of(2)),
            3 => Test::Value(Blob::new(&[c % 4])),
            _ => Test::Version(Version(version)),
        };
        txn.compare.push(Compare { key: first, test });
        if b % 8 > 3 {
            let shard = usize::from(c) % SHARDS;
            // A client learns a token only with its grant.
            let token = self.model.held[shard].unwrap_or_default();
            let key = lock(shard);
            let test = match b % 2 {
                0 => Test::Token(token),
                _ => Test::Grant(LockId::new(SESSION, token, &key)),
            };
            txn.compare.push(Compare { key, test });
        }
        for n in 0..=(c % 3) {
            let key = Key::config(path(a / 2 + n * 2 + b % 2));
            let act = match (a / 16 + n) % 4 {
                0 => Act::Get,
                1 => Act::Delete,
                _ => Act::Put(Content { content_type: String::new(), value: Blob::new(&[b % 4]) }),
            };
            if !txn.success.iter().any(|step| step.key == key) {
                txn.success.push(Step { key: key.clone(), act });
            }
            if n == 0 {
                txn.failure.push(Step { key, act: if b.is_multiple_of(3) { Act::Delete } else { Act::Get } });
            }
        }
        txn
    }

    fn begin(&mut self, a: u8, b: u8, c: u8) {
        let txn = self.txn(a, b, c);
        let mut shards: Vec<usize> = Vec::new();
        for shard in txn.keys().map(shard) {
            if !shards.contains(&shard) {
                shards.push(shard);
            }
        }
        let request = self.asked();
        if shards.len() > 1 {
            // Clocks differ, so a later transaction may have an older id.
            let id = TxnId::new(WallMs(self.now + u64::from(c)), request as u64);
            let known = self.may_stage(id, &txn, a ^ b ^ c);
            return self.jobs.push(Job { txn, id, request, shards, prepared: BTreeMap::new(), failed: false, known });
        }
        let command = Command::Transact(Transact { request, txn: txn.clone() });
        self.sent.push(command.clone());
        match self.apply(shards[0], command) {
            Outcome::Transacted { ran, found: Some(found) } => {
                self.tally.alone += 1;
                assert_eq!((ran, contents(&found)), self.model.run(&txn));
            }
            Outcome::Locked(_) => self.tally.waits += 1,
            other => panic!("{other:?}"),
        }
    }

    /// Sends the next message of a coordinator.
    fn advance(&mut self, at: usize, pick: usize) {
        if self.jobs.is_empty() {
            return;
        }
        let at = at % self.jobs.len();
        let mut job = self.jobs.swap_remove(at);
        if let Some(known) = job.known {
            return self.advance_staged(job, known, pick);
        }
        let first = job.shards[0];
        if job.failed {
            assert_eq!(self.send(job.decide(Stamp(0), None)), Outcome::TxnOver);
            return self.jobs.push(job.again());
        }
        if let Some(next) = job.missing(pick) {
            let is_begun = job.prepared.contains_key(&first);
            let command = if is_begun { Command::PrepareTxn(job.part(next)) } else { Command::BeginTxn(job.begin()) };
            return self.prepare(job, command);
        }
        let results = job.results();
        match self.send(job.decide(job.prepared[&first].since, Some(results.0.clone()))) {
            Outcome::Committed { success } => {
                assert_eq!(success, results.0.success);
                assert_eq!(results, self.model.run(&job.txn), "{:?}", job.txn);
                self.tally.committed += 1;
            }
            Outcome::TxnOver => {
                self.tally.given_up += 1;
                job.failed = true;
                self.jobs.push(job);
            }
            other => panic!("{other:?}"),
        }
    }

    /// Applies a message, which may arrive again later.
    fn send(&mut self, command: Command) -> Outcome {
        self.sent.push(command.clone());
        self.apply(shard(command.key().expect("it has a key")), command)
    }

    /// Sends a part, and lets its coordinator go on.
    fn prepare(&mut self, mut job: Job, command: Command) {
        let to = shard(command.key().expect("it has a key"));
        match self.send(command) {
            Outcome::Prepared(prepared) => drop(job.prepared.insert(to, prepared)),
            Outcome::Locked(_) => self.tally.waits += 1,
            Outcome::Conflict(other) => {
                assert!(other.is_older(job.id), "only a younger transaction aborts");
                self.tally.conflicts += 1;
                job.failed = true;
            }
            Outcome::TxnOver => job.failed = true,
            Outcome::Transacted { .. } if self.is_recovered(job.id) => return,
            other => panic!("{other:?}"),
        }
        self.jobs.push(job);
    }

    /// Changes a path outside of any transaction.
    fn change(&mut self, a: u8, b: u8) {
        let key = Key::config(path(a));
        let content = Content { content_type: String::new(), value: Blob::new(&[b]) };
        let request = self.asked();
        let ask = Configure { request, key: key.clone(), change: Change::Put(content), expected: None };
        match self.apply(shard(&key), Command::Configure(ask)) {
            Outcome::Configured(done) => assert_eq!(done.version.0, self.model.put(&key.name, Some(vec![b]))),
            Outcome::Locked(_) => self.tally.waits += 1,
            other => panic!("{other:?}"),
        }
    }

    /// Acquires or releases the lock of a shard.
    fn hold(&mut self, shard: usize) {
        let key = lock(shard);
        let request = RequestId::Keyed { key: self.asked() };
        match self.model.held[shard] {
            None => {
                // The lease is short, but a transaction may rely on the grant.
                let lease = Some(Millis(700));
                let ask = Acquire { lease, ..Acquire::new(SESSION, request, key) };
                let Outcome::Granted(grant) = self.apply(shard, Command::Acquire(ask)) else { panic!() };
                self.model.held[shard] = Some(grant.lock_id.token);
            }
            Some(token) => {
                let lock_id = LockId::new(SESSION, token, &key);
                match self.apply(shard, Command::Release { request, key, lock_id }) {
                    Outcome::Released => self.model.held[shard] = None,
                    Outcome::Locked(_) => self.tally.pinned += 1,
                    other => panic!("{other:?}"),
                }
            }
        }
    }

    /// The record's leader sends the decisions; some confirmations are lost. It sends notices of aborted transactions
    /// once, and some of these are lost.
    fn tell(&mut self, from: usize, luck: u8) {
        for DecisionNotice { finish, .. } in std::mem::take(&mut self.aborted) {
            assert_eq!(finish.success, None);
            if !luck.is_multiple_of(5) {
                self.apply(shard(&finish.key), Command::FinishTxn(finish));
            }
        }
        let pending_notices: Vec<DecisionNotice> =
            self.machines[from].decided().flat_map(|id| self.machines[from].pending_notices(id)).collect();
        for DecisionNotice { finish, record } in pending_notices {
            let told = AckTxn { id: finish.id, record, by: finish.key.clone() };
            let to = shard(&finish.key);
            self.sent.push(Command::FinishTxn(finish.clone()));
            assert_eq!(self.apply(to, Command::FinishTxn(finish)), Outcome::Done);
            if !luck.is_multiple_of(3) {
                self.apply(from, Command::AckTxn(told));
            }
        }
    }

    /// Repeats an earlier message. The model ignores its outcome.
    fn late(&mut self, pick: usize) {
        if self.sent.is_empty() {
            return;
        }
        let command = self.sent[pick % self.sent.len()].clone();
        let to = shard(command.key().expect("it has a key"));
        self.tally.late += 1;
        let alone = matches!(command, Command::Transact(_));
        let outcome = self.apply(to, command.clone());
        // A transaction that had to wait runs only now.
        if let (Command::Transact(ask), Outcome::Transacted { ran, found: Some(found) }) = (&command, outcome) {
            assert!(alone);
            assert_eq!((ran, contents(&found)), self.model.run(&ask.txn));
        }
    }

    /// Shards without a decision ask for it.
    fn settle(&mut self) {
        let before = Stamp(self.now.saturating_sub(1_000));
        for at in 0..SHARDS {
            let standing: Vec<CheckTxnStatus> = self.machines[at].in_doubt_parts(before).collect();
            for ask in standing {
                let success = match self.apply(shard(&ask.record), Command::CheckTxnStatus(ask.clone())) {
                    Outcome::Committed { success } => Some(success),
                    Outcome::TxnOver => None,
                    Outcome::TxnPending => continue,
                    other => panic!("{other:?}"),
                };
                self.tally.settled += 1;
                self.apply(at, Command::FinishTxn(FinishTxn { id: ask.id, key: ask.by, success }));
            }
        }
    }

    /// Compares a read with the model, unless a transaction blocks it.
    fn read(&self, a: u8) {
        let key = Key::config(path(a));
        let machine = &self.machines[shard(&key)];
        let query = Query::Config { key: key.clone(), version: None };
        if machine.query_blocked_by(&query).is_none() {
            let Answer::Config(found) = machine.query(&query) else { panic!() };
            let found = found.map(|found| (found.version.0, found.value.expect("a value").to_vec()));
            let (version, value) = self.model.current(&key.name);
            assert_eq!(found, value.map(|value| (version, value.to_vec())), "{}", key.name);
        }
    }

    /// Leases end with time; the model takes that from the locks.
    fn look_at_locks(&mut self) {
        for shard in 0..SHARDS {
            let Answer::Object(object) = self.machines[shard].query(&Query::Object { key: lock(shard) }) else {
                panic!()
            };
            let held = object.and_then(|object| Some(object.holders.first()?.lock_id.token));
            if held.is_none() {
                self.model.held[shard] = None;
            }
            assert_eq!(held, self.model.held[shard]);
        }
    }

    pub(super) fn run(acts: &[Act4]) -> Tally {
        let mut world = World::new(!acts[0].1.is_multiple_of(4));
        for act in acts {
            world.now += 1;
            world.step(*act);
            world.look_at_locks();
            (0..PATHS).for_each(|n| world.read(n));
        }
        // All coordinators fail, and the other parts of the protocol finish their work.
        world.jobs.clear();
        for _ in 0..6 {
            world.step((13, 255, 1, 0));
            (0..SHARDS).for_each(|shard| world.tell(shard, 1));
        }
        for machine in &world.machines {
            assert_eq!(machine.counts().prepared, 0, "a part is left");
            assert_eq!(machine.decided().count(), 0, "a record is left");
        }
        for n in 0..PATHS {
            let query = Query::Config { key: Key::config(path(n)), version: None };
            assert_eq!(world.machines[usize::from(n) % SHARDS].query_blocked_by(&query), None);
            world.read(n);
        }
        world.tally
    }
}
