//! How the fake cluster answers each request.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use wardlock_client::{
    AdminError, Committed, Error, Snapshot, TxnError, TxnStepResult, WatchError, WatchToken,
    admin::{Deadlock, WaitSnapshot},
    internal::{Update, find_deadlocks},
    raw::{AcquireSetError, AcquiredLock, AcquiredSet, LockSetRequest, SetId},
};
use wardlock_placement::{
    Epoch, Group, GroupId, HashKey, MapVersion, Node, NodeId, Order, Progress, Range, Replica, ReplicaId, ShardMap,
};
use wardlock_protocol::*;
use wardlock_wire::{
    GroupStatus, Heat, Hottest, KeepAliveStats, KeptAlive, Outstanding, SessionNearExpiry, Status, Vitals,
    access::{Credential, Introduction},
};

use crate::{
    api::Backend,
    fake::{Fake, FakeWatch, Request, SESSION, TOKEN},
};

impl Backend for Fake {
    type Watch = FakeWatch;

    async fn watch(
        &self,
        patterns: Vec<Pattern>,
        since: Option<WatchToken>,
        _: Duration,
    ) -> Result<FakeWatch, WatchError> {
        self.run_script(Request::Watch(&patterns, since.as_ref()))?;
        self.record(&self.watched, (patterns, since));
        self.watches.lock().unwrap().pop_front().expect("a watch that the test did not expect")
    }

    async fn write(&self, command: Command, timeout: Duration) -> Result<Outcome, Error> {
        self.run_script(Request::Write(&command))?;
        self.record(&self.commands, (command, timeout));
        let next = self.outcomes.lock().unwrap().pop_front();
        match next {
            Some(outcome) => outcome,
            None => pending().await,
        }
    }

    async fn finish(&self, command: Command, timeout: Duration) -> Result<Outcome, Error> {
        self.write(command, timeout).await
    }

    async fn cancel_acquire_now(&self, acquire: Acquire, _: Duration) -> Result<Outcome, Error> {
        self.cancel_acquire(acquire);
        Ok(Outcome::Cancelled)
    }

    fn cancel_acquire(&self, acquire: Acquire) {
        self.record(&self.cancelled, (acquire.session, acquire.request, acquire.key.clone()));
        let _ = self.run_script(Request::Cancel(&Command::Acquire(acquire)));
    }

    /// Acts as if all locks were in one shard: one command, whose outcome the test has prepared.
    async fn acquire_set_within(
        &self,
        wanted: LockSetRequest,
        id: Option<SetId>,
        _: Duration,
    ) -> Result<AcquiredSet, AcquireSetError> {
        let LockSetRequest { session, members, lease, wait, priority, lock_delay, metadata } = wanted;
        let key = if let Some(SetId::Keyed(key)) = id { key } else { 0 };
        let ask = Reserve {
            session,
            request: RequestId::Keyed { key },
            members: members.clone(),
            lease,
            wait: Millis(wait.as_millis() as u64),
            priority,
            lock_delay,
            metadata,
            hold: Millis(0),
        };
        match self.write(Command::Reserve(ask), wait).await? {
            Outcome::Claimed(grants) => {
                let waited = Duration::from_millis(grants[0].waited.0);
                let locks = members.into_iter().zip(grants);
                let locks = locks.map(|(member, grant)| AcquiredLock { key: member.key, grant, until: None }).collect();
                Ok(AcquiredSet { locks, waited })
            }
            Outcome::Lapsed => Err(AcquireSetError::Gone),
            outcome => Err(AcquireSetError::Refused(outcome)),
        }
    }

    async fn cancel_set(&self, _: LockSetRequest, _: SetId) -> Result<(), AcquireSetError> {
        Ok(())
    }

    fn cancel_convert(&self, convert: Convert) {
        self.record(&self.cancelled, (convert.lock_id.session, convert.request, convert.key.clone()));
        let _ = self.run_script(Request::Cancel(&Command::Convert(convert)));
    }

    async fn read(&self, query: Query, _: Duration) -> Result<Answer, Error> {
        self.run_script(Request::Read(&query))?;
        self.answer(query)
    }

    async fn read_stale(
        &self,
        query: Query,
        max_age: Option<Duration>,
        _: Duration,
    ) -> Result<(Answer, Option<Duration>), Error> {
        self.run_script(Request::ReadStale(&query, max_age))?;
        self.record(&self.bounds, max_age);
        Ok((self.answer(query)?, self.ages.lock().unwrap().pop_front().expect("an age")))
    }

    async fn page_with_token(&self, query: Query, _: Duration) -> Result<(Answer, WatchToken), Error> {
        self.run_script(Request::List(&query))?;
        let page = self.answer(query)?;
        let mark = self.marks.lock().unwrap().pop_front();
        Ok((page, mark.unwrap_or_else(|| TOKEN.parse().unwrap())))
    }

    /// Acts as if one page of a list, which the test has prepared, had all values.
    async fn snapshot(&self, prefix: &str, _: ScanDetail, timeout: Duration) -> Result<Snapshot, WatchError> {
        let query = Query::Configs { prefix: prefix.to_owned(), after: None, limit: limits::PAGE as u32 };
        match self.page_with_token(query, timeout).await? {
            (Answer::Configs(values), token) => Ok(Snapshot::new(values, token)),
            _ => Err(WatchError::Malformed("the prepared answer is not a list of paths".into())),
        }
    }

    /// Updates are tested with real shards.
    fn subscribe(&self, _: String, _: Option<WatchToken>) -> BoxStream<'static, Result<Update, WatchError>> {
        stream::repeat_with(|| Err(Error::Overloaded.into())).boxed()
    }

    async fn value_of(
        &self,
        path: &Name,
        version: Version,
        _: Revision,
        timeout: Duration,
    ) -> Result<Option<Blob>, Error> {
        match self.read(Query::Config { key: Key::config(path.clone()), version: Some(version) }, timeout).await? {
            Answer::Config(found) => Ok(found.and_then(|found| found.value)),
            _ => Err(Error::Malformed("the prepared answer is not a value".into())),
        }
    }

    /// Acts as if it read the first object of a list, which the test has prepared.
    async fn object_with_token(&self, key: Key, timeout: Duration) -> Result<(Option<Object>, WatchToken), Error> {
        let (prefix, kind) = (key.name.as_str().to_owned(), key.kind);
        let query = Query::List { kind, prefix, held: None, session: None, after: None, limit: 1 };
        let (Answer::List(page), token) = self.page_with_token(query, timeout).await? else {
            return Err(Error::Malformed("the prepared answer is not a list of objects".into()));
        };
        Ok((page.into_iter().next().filter(|object| object.key == key), token))
    }

    async fn fence(&self, checks: Vec<(Key, Token)>, _: Duration) -> Result<Vec<bool>, Error> {
        self.run_script(Request::Fence(&checks))?;
        self.fence.lock().unwrap().clone().unwrap_or(Ok(vec![true]))
    }

    async fn session_view(&self, session: SessionId, _: Duration) -> Result<(Answer, KeepAliveStats), Error> {
        self.run_script(Request::Session(session))?;
        let mut views = self.views.lock().unwrap();
        if views.len() > 1 { views.pop_front().unwrap() } else { views.front().expect("a view").clone() }
    }

    async fn keep_alive(&self, _: SessionId, _: Duration) -> Result<KeptAlive, Error> {
        self.run_script(Request::KeepAlive)?;
        self.kept.lock().unwrap().clone().unwrap_or(Ok(KeptAlive::Alive))
    }

    async fn deadlocks(&self, _: Duration) -> Result<(Vec<Deadlock>, WaitSnapshot), Error> {
        self.run_script(Request::Stats)?;
        let seen = deadlocked();
        Ok((find_deadlocks(&seen), seen))
    }

    async fn transact(&self, txn: Txn, request: Option<u128>, timeout: Duration) -> Result<Committed, TxnError> {
        let request = request.unwrap_or_else(|| self.random_key());
        match self.write(Command::Transact(Transact { request, txn }), timeout).await? {
            Outcome::Transacted { ran: Ran { success, versions }, found } => {
                let found = found.unwrap_or_default().into_iter().chain(std::iter::repeat(None));
                let steps =
                    versions.into_iter().zip(found).map(|(version, content)| TxnStepResult { version, content });
                Ok(Committed { success, steps: steps.collect() })
            }
            Outcome::Limit(Limit::Field) => Err(TxnError::Invalid("out of bounds".into())),
            Outcome::Limit(Limit::TxnBytes) => Err(TxnError::TooLarge),
            Outcome::Limit(limit) => Err(TxnError::Full(limit)),
            other => panic!("no answer to a transaction: {other:?}"),
        }
    }

    async fn hot_locks(&self, by: Heat, limit: u32, _: Duration) -> Result<Hottest, Error> {
        self.run_script(Request::Stats)?;
        self.record(&self.rankings, (by, limit));
        Ok(self.hottest.lock().unwrap().clone())
    }

    async fn sessions_near_expiry(&self, limit: u32, _: Duration) -> Result<Vec<SessionNearExpiry>, Error> {
        self.run_script(Request::Stats)?;
        Ok(self.near_expiry.lock().unwrap().iter().take(limit as usize).cloned().collect())
    }

    async fn webhook_backlog(&self, _: &Name, _: Duration) -> Result<Option<Outstanding>, Error> {
        Ok(self.outstanding.lock().unwrap().clone())
    }

    fn shard_map(&self) -> Arc<ShardMap> {
        self.map.lock().unwrap().clone().unwrap_or_else(three_nodes)
    }

    async fn node_status(&self, node: NodeId, _: Duration) -> Result<Status, Error> {
        self.run_script(Request::Stats)?;
        if node == NodeId(3) {
            return Err(Error::Unavailable { retry_after: Duration::from_secs(1), why: "no connection".into() });
        }
        let group = |group, replica| GroupStatus {
            group: GroupId(group),
            replica: ReplicaId(replica),
            term: 4,
            leader: Some(NodeId(1)),
            last_log: Some(100),
            applied: Some(99),
            snapshot: None,
            matched: match node {
                NodeId(1) => vec![(NodeId(1), Some(100)), (NodeId(2), Some(98)), (NodeId(3), Some(40))],
                _ => Vec::new(),
            },
        };
        let first = u64::from(node.0);
        Ok(Status {
            node,
            version: "0.1.0".into(),
            groups: vec![group(0, first), group(1, first + 3)],
            vitals: Vitals::default(),
        })
    }

    async fn transfer_leadership(&self, group: GroupId, to: NodeId, _: Duration) -> Result<(), Error> {
        self.run_script(Request::Transfer)?;
        self.record(&self.transfers, (group, to));
        Ok(())
    }

    async fn change_membership(&self, _: Order, timeout: Duration) -> Result<Progress, AdminError> {
        Ok(self.membership(timeout).await?)
    }

    async fn membership(&self, _: Duration) -> Result<Progress, Error> {
        Err(Error::NotAllowed("the members of a fake cluster are fixed".to_owned()))
    }

    /// A fake cluster has no access control, so it treats all callers alike.
    fn on_behalf_of(&self, _: Credential) -> Fake {
        self.clone()
    }

    async fn whoami(&self, _: Duration) -> Result<Introduction, Error> {
        Ok(Introduction::default())
    }

    fn new_session_id(&self) -> SessionId {
        self.session_ids.lock().unwrap().pop_front().unwrap_or(SESSION)
    }

    fn random_key(&self) -> u128 {
        42
    }
}

impl Fake {
    fn run_script(&self, request: Request<'_>) -> Result<(), Error> {
        self.script.as_ref().map_or(Ok(()), |script| script(self, request))
    }

    fn record<T>(&self, requests: &Mutex<Vec<T>>, request: T) {
        if self.script.is_none() {
            requests.lock().unwrap().push(request);
        }
    }

    /// An object also answers a query for a lock's history: it had no earlier holders.
    fn answer(&self, query: Query) -> Result<Answer, Error> {
        let wants_history = matches!(query, Query::History { .. });
        self.record(&self.queries, query);
        Ok(match self.answers.lock().unwrap().pop_front().expect("a read that the test did not expect")? {
            Answer::Object(object) if wants_history => {
                Answer::History(Box::new(History { object, ..History::default() }))
            }
            answer => answer,
        })
    }
}

fn three_nodes() -> Arc<ShardMap> {
    let node = |n: u32| Node { quic: format!("127.0.0.1:740{n}"), http: None, domain: None };
    let replicas = |first: u64| {
        (0..3).map(|i| Replica { id: ReplicaId(first + i), node: NodeId(i as u32 + 1) }).collect::<Vec<_>>()
    };
    let all = Range { first: 0, last: u64::MAX };
    Arc::new(ShardMap {
        roster: Default::default(),
        version: MapVersion(7),
        incarnation: 1,
        hash_key: HashKey(*b"0123456789abcdef"),
        nodes: BTreeMap::from([1, 2, 3].map(|n| (NodeId(n), node(n)))),
        groups: BTreeMap::from([
            (GroupId(0), Group { range: None, epoch: Epoch(0), replicas: replicas(1) }),
            (GroupId(1), Group { range: Some(all), epoch: Epoch(1), replicas: replicas(4) }),
        ]),
        next_replica: ReplicaId(7),
    })
}

/// Two sessions that wait for each other.
fn deadlocked() -> WaitSnapshot {
    let mut seen = WaitSnapshot::default();
    for (arrival, name, holder) in [(1, "a", "ann"), (2, "b", "bob")] {
        let session = |number: u64| SessionId(SESSION.0 + u128::from(number));
        seen.add(
            ShardId(1),
            vec![Wait {
                key: Key::lock(Name::new(name).expect("a name")),
                session: session(arrival),
                holder: holder.to_owned(),
                serial: true,
                arrival,
                priority: 0,
                since: WallMs(1_765_792_800_000 + arrival),
                blockers: Blockers::All(vec![(session(3 - arrival), Token(arrival))]),
            }],
        );
    }
    seen
}
