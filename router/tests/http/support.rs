//! A fake cluster: it gives the answers that a test has prepared, and records the requests.

use std::{
    collections::{BTreeMap, VecDeque},
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum_core::response::Response;
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Full};
use serde_json::Value;
use wardlock_machine::*;
use wardlock_placement::{
    Epoch, Group, GroupId, HashKey, MapVersion, Node, NodeId, Range, Replica, ReplicaId, ShardMap,
};
use wardlock_router::{
    Committed, Error, TxnError, TxnStepResult, WatchError, WatchEvent, WatchToken,
    client::{AcquireSetError, AcquiredLock, AcquiredSet, LockSetRequest},
    deadlock::{Deadlock, WaitSnapshot, find},
    http::{Backend, EventSource, Gateway, GatewayInfo},
};
use wardlock_wire::{GroupStatus, Heat, HotLock, Hottest, KeptAlive, Outstanding, Pulse, Status, Tight, Vitals};

pub(crate) const SESSION: SessionId = SessionId(0x0001_0000_0000_0000_0000_0000_0000_9f3c);
/// [`SESSION`] as clients write it.
pub(crate) const SID: &str = "00010000000000000000000000009f3c";

/// Two sessions that wait for each other.
pub(crate) fn deadlocked() -> WaitSnapshot {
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

/// The watch token of every list: the first incarnation, with shard 1 at revision 5.
pub(crate) const TOKEN: &str = "AQEBAQU0k7EF";

/// The answer to a read of a session, and the time of its last keep-alive.
pub(crate) type SessionRead = Result<(Answer, Option<WallMs>), Error>;

#[derive(Clone)]
pub(crate) struct Fake(Arc<FakeState>);

pub(crate) struct FakeState {
    pub(crate) outcomes: Mutex<VecDeque<Result<Outcome, Error>>>,
    pub(crate) answers: Mutex<VecDeque<Result<Answer, Error>>>,
    pub(crate) commands: Mutex<Vec<(Command, Duration)>>,
    pub(crate) queries: Mutex<Vec<Query>>,
    pub(crate) views: Mutex<VecDeque<SessionRead>>,
    pub(crate) kept: Mutex<Result<KeptAlive, Error>>,
    pub(crate) fence: Mutex<Result<Vec<bool>, Error>>,
    pub(crate) cancelled: Mutex<Vec<(SessionId, RequestId, Key)>>,
    pub(crate) transfers: Mutex<Vec<(GroupId, NodeId)>>,
    pub(crate) watched: Mutex<Vec<(Vec<Pattern>, Option<WatchToken>)>>,
    pub(crate) watches: Mutex<VecDeque<Result<FakeWatch, WatchError>>>,
    /// The tokens of the next lists; [`TOKEN`] if there are none.
    pub(crate) marks: Mutex<VecDeque<WatchToken>>,
    /// The `maxAge` of each stale read, and the ages of the answers to come.
    pub(crate) bounds: Mutex<Vec<Option<Duration>>>,
    pub(crate) ages: Mutex<VecDeque<Option<Duration>>>,
    /// The events that a webhook has not delivered yet.
    pub(crate) outstanding: Mutex<Option<Outstanding>>,
    /// The ids of the next sessions; [`SESSION`] if there are none.
    pub(crate) session_ids: Mutex<VecDeque<SessionId>>,
}

impl std::ops::Deref for Fake {
    type Target = FakeState;
    fn deref(&self) -> &FakeState {
        &self.0
    }
}

impl Fake {
    pub(crate) fn new() -> Fake {
        Fake(Arc::new(FakeState {
            outcomes: Mutex::default(),
            answers: Mutex::default(),
            commands: Mutex::default(),
            queries: Mutex::default(),
            views: Mutex::default(),
            kept: Mutex::new(Ok(KeptAlive::Alive)),
            fence: Mutex::new(Ok(vec![true])),
            cancelled: Mutex::default(),
            transfers: Mutex::default(),
            watched: Mutex::default(),
            watches: Mutex::default(),
            marks: Mutex::default(),
            bounds: Mutex::default(),
            ages: Mutex::default(),
            outstanding: Mutex::default(),
            session_ids: Mutex::default(),
        }))
    }

    pub(crate) fn will(&self, outcome: Outcome) -> &Fake {
        self.outcomes.lock().unwrap().push_back(Ok(outcome));
        self
    }

    pub(crate) fn fails(&self, error: Error) -> &Fake {
        self.outcomes.lock().unwrap().push_back(Err(error));
        self
    }

    pub(crate) fn answers(&self, answer: Answer) -> &Fake {
        self.answers.lock().unwrap().push_back(Ok(answer));
        self
    }

    pub(crate) fn asked(&self) -> Vec<Command> {
        self.commands.lock().unwrap().iter().map(|(c, _)| c.clone()).collect()
    }

    pub(crate) fn gateway(&self) -> Gateway<Fake> {
        let info = GatewayInfo {
            cluster: "test".into(),
            certs_hint: None,
            ready: Arc::new(|| Ok(())),
            metrics: Arc::new(|| "wardlock_up 1\n".into()),
        };
        Gateway::new(self.clone(), info)
    }
}

/// Answers a query for a lock's history with an object, too: it had no earlier holders.
fn as_asked(query: &Query, answer: Answer) -> Answer {
    match (query, answer) {
        (Query::Trail { .. }, Answer::Object(object)) => Answer::Trail(Box::new(Trail { object, ..Trail::default() })),
        (_, answer) => answer,
    }
}

/// A watch that delivers the events of a test.
pub(crate) struct FakeWatch {
    pub(crate) events: tokio::sync::mpsc::UnboundedReceiver<Result<WatchEvent, WatchError>>,
    pub(crate) token: WatchToken,
}

impl EventSource for FakeWatch {
    async fn next(&mut self) -> Result<WatchEvent, WatchError> {
        match self.events.recv().await {
            Some(next) => {
                if let Err(WatchError::Compacted { resume }) = &next {
                    self.token = resume.clone();
                }
                next
            }
            None => pending().await,
        }
    }

    fn token(&mut self) -> WatchToken {
        self.token.clone()
    }
}

impl Backend for Fake {
    type Watch = FakeWatch;

    async fn watch(
        &self,
        patterns: Vec<Pattern>,
        since: Option<WatchToken>,
        _: Duration,
    ) -> Result<FakeWatch, WatchError> {
        self.watched.lock().unwrap().push((patterns, since));
        self.watches.lock().unwrap().pop_front().expect("a watch that the test did not expect")
    }

    async fn write(&self, command: Command, timeout: Duration) -> Result<Outcome, Error> {
        self.commands.lock().unwrap().push((command, timeout));
        let next = self.outcomes.lock().unwrap().pop_front();
        match next {
            Some(outcome) => outcome,
            None => pending().await,
        }
    }

    fn cancel_acquire(&self, acquire: Acquire) {
        self.cancelled.lock().unwrap().push((acquire.session, acquire.request, acquire.key));
    }

    /// Acts as if all locks were in one shard: one command, whose outcome the test has prepared.
    async fn acquire_set(&self, wanted: LockSetRequest, key: Option<u128>) -> Result<AcquiredSet, AcquireSetError> {
        let LockSetRequest { session, members, lease, wait, priority, lock_delay, metadata } = wanted;
        let ask = Reserve {
            session,
            request: RequestId::Keyed { key: key.unwrap_or_default() },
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
                let locks = members.into_iter().zip(grants);
                let locks = locks.map(|(member, grant)| AcquiredLock { key: member.key, grant, until: None }).collect();
                Ok(AcquiredSet { locks, waited: Duration::from_millis(12) })
            }
            outcome => Err(AcquireSetError::Refused(outcome)),
        }
    }

    fn cancel_convert(&self, convert: Convert) {
        self.cancelled.lock().unwrap().push((convert.lock_id.session, convert.request, convert.key));
    }

    async fn read(&self, query: Query, _: Duration) -> Result<Answer, Error> {
        self.queries.lock().unwrap().push(query.clone());
        let answer = self.answers.lock().unwrap().pop_front().expect("a read that the test did not expect")?;
        Ok(as_asked(&query, answer))
    }

    async fn read_stale(
        &self,
        query: Query,
        max_age: Option<Duration>,
        _: Duration,
    ) -> Result<(Answer, Option<Duration>), Error> {
        self.bounds.lock().unwrap().push(max_age);
        self.queries.lock().unwrap().push(query.clone());
        let answer = self.answers.lock().unwrap().pop_front().expect("a read that the test did not expect")?;
        Ok((as_asked(&query, answer), self.ages.lock().unwrap().pop_front().expect("an age")))
    }

    async fn list(&self, query: Query, _: Duration) -> Result<(Answer, WatchToken), Error> {
        self.queries.lock().unwrap().push(query);
        let page = self.answers.lock().unwrap().pop_front().expect("a list that the test did not expect")?;
        let mark = self.marks.lock().unwrap().pop_front();
        Ok((page, mark.unwrap_or_else(|| TOKEN.parse().unwrap())))
    }

    async fn fence(&self, _: Vec<(Name, Token)>, _: Duration) -> Result<Vec<bool>, Error> {
        self.fence.lock().unwrap().clone()
    }

    async fn session_view(&self, _: SessionId, _: Duration) -> Result<(Answer, Pulse), Error> {
        let mut views = self.views.lock().unwrap();
        let (answer, last) =
            if views.len() > 1 { views.pop_front().unwrap() } else { views.front().expect("a view").clone() }?;
        Ok((answer, Pulse { last, silence: last.map(|_| Millis(3_400)), silent: None }))
    }

    async fn keep_alive(&self, _: SessionId, _: Duration) -> Result<KeptAlive, Error> {
        self.kept.lock().unwrap().clone()
    }

    async fn deadlocks(&self, _: Duration) -> Result<(Vec<Deadlock>, WaitSnapshot), Error> {
        let seen = deadlocked();
        Ok((find(&seen), seen))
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
            Outcome::Limit(Limit::TxnBytes) => Err(TxnError::TooLarge),
            Outcome::Limit(limit) => Err(TxnError::Full(limit)),
            other => panic!("no answer to a transaction: {other:?}"),
        }
    }

    async fn hottest(&self, by: Heat, limit: u32, _: Duration) -> Result<Hottest, Error> {
        assert_eq!((by, limit), (Heat::Waited, 2), "what the test asks for");
        let lock = HotLock { name: name("orders/42"), waits: 1_204, waited: Millis(87_500), waiters: 3 };
        Ok(Hottest { locks: vec![lock], over: Millis(93_200) })
    }

    async fn sessions_near_expiry(&self, limit: u32, _: Duration) -> Result<Vec<Tight>, Error> {
        let session = SessionView {
            session: SESSION,
            client_id: "worker-7".into(),
            ttl: Millis(10_000),
            created: WallMs(1_765_792_800_000),
            metadata: Metadata::new(),
            shards: vec![ShardId(1)],
            closing: false,
        };
        let pulse =
            Pulse { last: Some(WallMs(1_765_792_800_000)), silence: Some(Millis(9_100)), silent: Some(Millis(100)) };
        Ok(vec![Tight { session, pulse }; limit as usize])
    }

    async fn outstanding(&self, _: &Name, _: Duration) -> Result<Option<Outstanding>, Error> {
        Ok(self.outstanding.lock().unwrap().clone())
    }

    fn map(&self) -> Arc<ShardMap> {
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

    async fn status(&self, node: NodeId, _: Duration) -> Result<Status, Error> {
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

    async fn transfer(&self, group: GroupId, to: NodeId, _: Duration) -> Result<(), Error> {
        self.transfers.lock().unwrap().push((group, to));
        Ok(())
    }

    fn new_session_id(&self) -> SessionId {
        self.session_ids.lock().unwrap().pop_front().unwrap_or(SESSION)
    }

    fn random_key(&self) -> u128 {
        42
    }
}

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub(crate) fn lock_id(token: u64) -> LockId {
    LockId { session: SESSION, token: Token(token), tag: KeyTag(7) }
}

pub(crate) fn grant(token: u64) -> Grant {
    Grant {
        lock_id: lock_id(token),
        holder: "worker-7".into(),
        mode: Mode::Exclusive,
        lease: Some(Millis(30_000)),
        session_ttl: Millis(10_000),
        acquired: WallMs(1_765_792_800_000),
        expires: Some(WallMs(1_765_792_830_000)),
        waited: Millis(12),
        value: None,
        metadata: Metadata::new(),
        revision: Revision(5),
    }
}

pub(crate) fn led(token: u64, candidate: &str) -> Grant {
    Grant { value: Some(candidate.into()), expires: None, lease: None, ..grant(token) }
}

pub(crate) fn object(key: Key, grant: Grant, revision: u64) -> Object {
    Object {
        key,
        holders: vec![grant],
        holder_count: 1,
        queue: Vec::new(),
        queue_count: 0,
        lock_delay_until: None,
        revision: Revision(revision),
        intents: None,
    }
}

pub(crate) fn blocked() -> Blocked {
    Blocked { holders: vec![grant(9)], holder_count: 1, waiters: 2, lock_delay_until: None }
}

pub(crate) fn body(value: Value) -> Vec<u8> {
    value.to_string().into_bytes()
}

pub(crate) fn request(method: &str, path: &str, body: impl Into<Bytes>) -> Request<Full<Bytes>> {
    Request::builder().method(method).uri(path).body(Full::new(body.into())).unwrap()
}

pub(crate) async fn send(gateway: &Gateway<Fake>, method: &str, path: &str, body: impl Into<Bytes>) -> (u16, Value) {
    document(gateway.handle(request(method, path, body)).await).await
}

pub(crate) async fn document(response: Response) -> (u16, Value) {
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, serde_json::from_slice(&body).unwrap_or_else(|e| panic!("{e}: {body:?}")))
}
