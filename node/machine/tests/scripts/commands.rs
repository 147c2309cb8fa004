//! The commands of a script's lines.

use wardlock_protocol::*;

use super::{Line, Runner};

impl Runner {
    pub(super) fn request(&mut self, line: &Line<'_>) -> RequestId {
        if let Some(key) = line.number("k") {
            return RequestId::Keyed { key: key.into() };
        }
        self.requests += 1;
        let seq = line.number("r").unwrap_or(1_000 + self.requests);
        RequestId::Native { seq, low: line.number("low").unwrap_or(1) }
    }

    fn configure(&mut self, line: &Line<'_>) -> Configure {
        self.requests += 1;
        Configure {
            request: line.number("k").unwrap_or(1_000 + self.requests).into(),
            key: line.path(),
            change: match line.words[0] {
                "put" => Change::Put(Content {
                    content_type: line.pair("type").unwrap_or("text/plain").into(),
                    value: Blob::new(line.words[2].as_bytes()),
                }),
                "delete" => Change::Delete,
                _ => Change::Rollback { to: Version(line.number("to").expect("to=")) },
            },
            expected: line.number("expect").map(Version),
        }
    }

    /// The id of a request about an instance.
    fn asked(&mut self, line: &Line<'_>) -> u128 {
        self.requests += 1;
        line.number("k").unwrap_or(1_000 + self.requests).into()
    }

    fn register(&mut self, line: &Line<'_>) -> Register {
        let (key, instance) = line.instance(2);
        let tags = line.pair("tags").map(|tags| tags.split(',').map(str::to_owned).collect());
        let metadata = line.pair("meta").map(|zone| Metadata::from([("zone".to_owned(), zone.to_owned())]));
        Register {
            request: self.asked(line),
            key,
            instance,
            session: line.session(),
            private: line.flags.contains(&"private"),
            spec: InstanceSpec {
                address: line.pair("at").unwrap_or("10.0.0.1").to_owned(),
                port: line.number("port").unwrap_or(80) as u16,
                tags: tags.unwrap_or_default(),
                weight: line.number("weight").unwrap_or(1) as u16,
                metadata: metadata.unwrap_or_default(),
            },
            health: line.health().unwrap_or_default(),
        }
    }

    /// Positions, as in `1:7,2:9`: shard and revision.
    fn places(text: Option<&str>) -> Vec<(ShardId, Revision)> {
        let place = |place: &str| {
            let (shard, revision) = place.split_once(':').expect("shard:revision");
            (ShardId(shard.parse().expect("a shard")), Revision(revision.parse().expect("a revision")))
        };
        text.into_iter().flat_map(|text| text.split(',')).map(place).collect()
    }

    /// The commands of webhooks. `epoch` is the webhook's last change, unless `knows` gives another one.
    pub(super) fn webhook(&mut self, line: &Line<'_>) -> Command {
        self.requests += 1;
        let request = line.number("k").unwrap_or(1_000 + self.requests).into();
        let key = Key::hook(Name::new(line.words[1]).expect("a name"));
        let incarnation = Incarnation(line.number("incarnation").unwrap_or(1) as u16);
        let cursor = Cursor { incarnation, positions: Runner::places(line.pair("to")).into_iter().collect() };
        match line.words[0] {
            "hook" => Command::SetWebhook(SetWebhook {
                request,
                key,
                url: line.words[2].to_owned(),
                patterns: vec![Pattern { kind: Kind::Lock, name: String::new(), prefix: true }],
                secret: Secret::new("a secret of some length"),
                cursor,
            }),
            "unhook" => Command::DropWebhook { request, key },
            "advance" => {
                let Answer::Webhook(known) = self.machine.query(&Query::Webhook { key: key.clone() }) else { panic!() };
                let last = known.map_or(0, |known| known.epoch.0);
                let dead = |(shard, revision)| DeadLetter {
                    shard,
                    revision,
                    event: None,
                    attempts: 8,
                    error: "status 500".into(),
                    died: WallMs(0),
                };
                Command::Advance(Advance {
                    key,
                    epoch: WebhookEpoch(line.number("knows").unwrap_or(last)),
                    cursor,
                    dead: Runner::places(line.pair("dead")).into_iter().map(dead).collect(),
                    settled: Runner::places(line.pair("settled")),
                    delivered: line.number("delivered").unwrap_or_default() as u32,
                    failed: line.number("failed").unwrap_or_default() as u32,
                    error: line.pair("error").map(str::to_owned),
                })
            }
            verb => Command::SettleDead(SettleDead { request, key, redeliver: verb == "redrive" }),
        }
    }

    /// The commands of transactions: `transact`, or `begin`, `prepare`, `commit`, `abort`, `settle`, `finish`, `told`.
    /// A transaction is called `t3`, its second attempt `t3.2`; a smaller number is older.
    pub(super) fn transaction(&mut self, line: &Line<'_>) -> Option<Command> {
        if line.words[0] == "transact" {
            self.requests += 1;
            let request = line.number("k").unwrap_or(1_000 + self.requests).into();
            return Some(Command::Transact(Transact { request, txn: line.txn() }));
        }
        let id = txn_id(line.words.get(1).filter(|word| word.starts_with('t'))?);
        let key =
            |name: &str, otherwise: &str| Key::config(Name::new(line.pair(name).unwrap_or(otherwise)).expect("a name"));
        let (record, by) = (key("record", "record"), key("by", "elsewhere"));
        let request = line.number("k").unwrap_or_default().into();
        let part = line.number("part").unwrap_or_default() as u8;
        let prepare = |key: Key| PrepareTxn { id, part, key, record: record.clone(), txn: line.txn() };
        Some(match line.words[0] {
            "begin" => {
                let others = line.pair("others").into_iter().flat_map(|others| others.split(','));
                let others = others.map(|other| Key::config(Name::new(other).expect("a name"))).collect();
                Command::BeginTxn(BeginTxn { request, others, bytes: 0, prepare: prepare(record.clone()) })
            }
            "prepare" => Command::PrepareTxn(prepare(by)),
            "commit" => {
                let versions = line.pair("versions").into_iter().flat_map(|all| all.split(','));
                let versions = versions.map(|one| Version(one.parse().expect("a version"))).collect();
                let ran = Ran { success: line.words.get(2) != Some(&"failure"), versions };
                let begun = Stamp(line.number("begun").unwrap_or(self.now));
                Command::DecideTxn(DecideTxn { id, request, record, begun, commit: Some(ran) })
            }
            "abort" => Command::DecideTxn(DecideTxn { id, request, record, begun: Stamp(self.now), commit: None }),
            "settle" => Command::CheckTxnStatus(CheckTxnStatus { id, record, by }),
            "told" => Command::AckTxn(AckTxn { id, record, by }),
            "finish" => {
                let success = line.words.get(2).map(|branch| *branch == "success");
                Command::FinishTxn(FinishTxn { id, key: by, success })
            }
            _ => return None,
        })
    }

    pub(super) fn command(&mut self, line: &Line<'_>) -> Command {
        if let Some(command) = self.transaction(line) {
            return command;
        }
        match line.words[0] {
            "register" => return Command::Register(self.register(line)),
            "deregister" => {
                let ((key, instance), request) = (line.instance(2), self.asked(line));
                let session = (!line.flags.contains(&"anybody")).then_some(line.session());
                return Command::Deregister { request, key, instance, session };
            }
            "report" => {
                let ((key, instance), request) = (line.instance(2), self.asked(line));
                let health = line.health().expect("health=");
                return Command::ReportHealth { request, key, instance, session: line.session(), health };
            }
            _ => {}
        }
        let request = self.request(line);
        let nonce = || Nonce(line.number("nonce").expect("nonce="));
        let lock_id = || LockId::new(line.session(), Token(line.number("token").expect("token=")), &line.key(2));
        let reason = || match line.words.last() {
            Some(&"closed") => EndReason::SessionClosed,
            _ => EndReason::SessionExpired,
        };
        match line.words[0] {
            "range" => Command::SetRange {
                first: 0,
                last: u64::MAX,
                epoch: RangeEpoch(line.number("to").expect("to=")),
                incarnation: Incarnation(line.number("incarnation").unwrap_or(1) as u16),
            },
            "tick" => Command::Tick,
            "open" => Command::OpenSession { session: line.session(), holder: Runner::holder(line) },
            "close" => Command::CloseSession { session: line.session() },
            "expire" => Command::ExpireSessions {
                sessions: vec![line.session()],
                term: Term(line.number("watched").unwrap_or(1)),
            },
            "checkpoint" => Command::Checkpoint { sessions: vec![(line.session(), line.time("left"))] },
            "attach" => Command::Attach {
                session: line.session(),
                shard: ShardId(line.number("shard").expect("shard=") as u32),
            },
            "detached" => Command::Detached {
                session: line.session(),
                shard: ShardId(line.number("shard").expect("shard=") as u32),
            },
            "admit" => Command::AdmitSession { session: line.session(), holder: Runner::holder(line) },
            "pend" => Command::BeginAttach { session: line.session() },
            "confirm" => {
                Command::FinishAttach { session: line.session(), nonce: nonce(), holder: Runner::holder(line) }
            }
            "unpend" => Command::AbortAttach { session: line.session(), nonce: nonce() },
            "drop" => Command::DropSession { session: line.session(), reason: reason() },
            "acquire" => Command::Acquire(line.acquire(request)),
            "replace" => Command::ReplaceHolder {
                token: Token(line.number("token").expect("token=")),
                by: line.acquire(request),
            },
            "number" => Command::NumberWaiter { session: line.session(), key: line.key(2) },
            "record" => Command::RecordKey {
                request: line.number("k").expect("k=").into(),
                key: Key::hook(Name::new(line.words[1]).expect("a name")),
            },
            "trim" => Command::TrimHistory { keep: line.number("keep").expect("keep=") },
            "reserve" => Command::Reserve(Reserve {
                session: line.session(),
                request,
                members: line.words[2..].iter().map(|word| member(word)).collect(),
                lease: line.time("lease"),
                wait: line.time("wait").unwrap_or_default(),
                priority: line.pair("priority").map_or(0, |value| value.parse().expect("a priority")),
                lock_delay: line.time("delay").unwrap_or_default(),
                metadata: Metadata::new(),
                hold: line.time("hold").unwrap_or(Millis(10_000)),
            }),
            "claim" => Command::Claim { session: line.session(), request, key: line.key(2) },
            "withdraw" => Command::Withdraw { session: line.session(), request, key: line.key(2) },
            "release" => Command::Release { request, key: line.key(2), lock_id: lock_id() },
            "convert" => Command::Convert(Convert {
                request,
                key: line.key(2),
                lock_id: lock_id(),
                mode: line.mode(),
                wait: line.time("wait").unwrap_or_default(),
            }),
            "renew" => Command::Renew { request, key: line.key(2), lock_id: lock_id(), lease: line.time("lease") },
            "proclaim" => Command::Proclaim {
                request,
                key: line.key(2),
                lock_id: lock_id(),
                value: line.pair("value").expect("value=").to_owned(),
            },
            "deadlock" => {
                let (session, key) = (line.session(), line.key(2));
                let steps = vec![DeadlockStep { session, holder: "a circle".into(), key: key.clone() }];
                let arrival = line.number("arrival").expect("arrival=");
                Command::BreakDeadlock(BreakDeadlock {
                    key,
                    session,
                    arrival,
                    cycle: DeadlockCycle { steps, length: 1 },
                })
            }
            "break" => Command::Break { key: line.key(1), reason: "stuck".into() },
            "break-grant" => Command::BreakGrant { key: line.key(2), lock_id: lock_id(), reason: "stuck".into() },
            "put" | "delete" | "rollback" => Command::Configure(self.configure(line)),
            "cancel" => Command::Cancel { session: line.session(), request, key: line.key(2) },
            "retract" => Command::Retract { session: line.session(), request, key: line.key(2) },
            "hook" | "unhook" | "advance" | "redrive" | "forget" => self.webhook(line),
            verb => panic!("no such verb: {verb}"),
        }
    }
}

impl Line<'_> {
    fn acquire(&self, request: RequestId) -> Acquire {
        Acquire {
            mode: self.mode(),
            lease: self.time("lease"),
            wait: self.time("wait").unwrap_or_default(),
            priority: self.pair("priority").map_or(0, |value| value.parse().expect("a priority")),
            lock_delay: self.time("delay").unwrap_or_default(),
            value: self.pair("value").map(str::to_owned),
            spaced: self.flags.contains(&"spaced"),
            ..Acquire::new(self.session(), request, self.key(2))
        }
    }
}

/// A lock of a set: `a`, `a:shared`, or `a:3` of three permits.
fn member(word: &str) -> Member {
    let (name, mode) = word.split_once(':').unwrap_or((word, ""));
    let mode = match mode {
        "" => Mode::Exclusive,
        "shared" => Mode::Shared,
        permits => Mode::Semaphore { permits: permits.parse().expect("permits") },
    };
    Member { key: Key::lock(Name::new(name).expect("a name")), mode }
}

fn txn_id(text: &str) -> TxnId {
    let (number, attempt) = text[1..].split_once('.').unwrap_or((&text[1..], "1"));
    let first = TxnId::new(WallMs(number.parse().expect("a number")), 0);
    (1..attempt.parse().expect("an attempt")).fold(first, |id, _: u32| id.again())
}
