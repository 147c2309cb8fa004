//! A program written for `wardlock-router` 0.1.0 still compiles: it names every public item of that release, and calls
//! every method of its client. This file compiles against that release too, so only add to it.

#![allow(clippy::disallowed_methods)]
#![allow(deprecated, reason = "the deprecated names are under test")]
#![allow(dead_code, unused_imports, reason = "compiling it is the test")]

use std::{error::Error as StdError, future::Future, path::Path, sync::Arc, time::Duration};

use wardlock_machine::{
    Acquire, Answer, Command, Convert, Cursor, Health, Hindered, Hindrance, Holder, Key, Millis, Name, Outcome,
    Pattern, Query, RequestId, Revision, Token, Txn, Version,
};
use wardlock_placement::{GroupId, NodeId, Order, ShardMap};
use wardlock_router::{
    Builder, Candidate, Client, ClientBuilder, Clock, Committed, Config, ConfigEntry, ConfigError, ConnectError,
    Connected, Dialer, DirectDialer, DiscoverError, Election, Endpoint, Error, Guard, Guards, Kind, Leader,
    LeaderWatch, Leadership, Lock, LockError, LockSet, LogThrottle, Mode, OpenError, PatternIndex, RegisterError,
    Registering, Registration, RegistrationBuilder, ServerError, Service, ServiceWatch, Session, SessionState,
    SetError, StepDone, Transaction, TreeMode, TxnError, TxnStepResult, Watch, WatchBuilder, WatchError, WatchEvent,
    WatchToken, Watched,
    client::{Boot, BootClock, BootTime, Gathered, OrderError, Taken, Unmet, Wanted, less_drift},
    deadlock::Seen,
    link::{CallError, PendingReply, Transport},
    split_host_port,
    tls::Identity,
};
use wardlock_wire::{Body, Heat, Lane, access::Credential, policy::Edit};

mod client_names {
    use wardlock_router::client::{
        AcquireSetError, AcquiredLock, AcquiredSet, Boot, BootClock, BootTime, Builder, Candidate, Client,
        ClientBuilder, Clock, Committed, Config, ConfigEntry, ConfigError, ConnectError, Connected, Dialer,
        DirectDialer, DiscoverError, Election, Endpoint, Gathered, Guard, Guards, Leader, LeaderWatch, Leadership,
        Lock, LockError, LockSet, LockSetRequest, OpenError, OrderError, ParseTokenError, RegisterError, Registering,
        Registration, RegistrationBuilder, ServerError, Service, ServiceWatch, Session, SessionBuilder, SessionState,
        SetError, StepDone, Taken, Transaction, TxnError, TxnStepResult, Unmet, Wanted, Watch, WatchBuilder,
        WatchError, WatchEvent, WatchToken, Watched, less_drift,
    };
}

/// Names methods without calling them.
macro_rules! methods {
    ($($owner:ty: $($method:ident)+;)+) => {
        fn methods() {
            $($(let _ = <$owner>::$method;)+)+
        }
    };
}

mod link_names {
    use wardlock_router::{
        LogThrottle, PatternIndex,
        deadlock::{Deadlock, Seen, WaitId, WaitSnapshot, common_waits, find},
        forecast::{Forecast, LockForecast, forecast},
        link::{
            Audience, CallError, CallHandler, CallResult, ClientPeer, Peer, PendingReply, Replier, ReplySink,
            Transport,
            memory::{LinkConditions, MemoryNetwork},
            quic::{BindError, DialError, Endpoint, LinkConfig},
            unix::{Console, SOCKET, serve},
        },
        random::{Hashing, Map, Set, Source, any, is_seeded, seed, within},
        tls::{
            ALPN, CLIENT_AUTHORITIES, CLIENT_NAME, Identity, NameError, SEED_NAME, TlsError, client_identity,
            is_client_name, node_name, peer_node,
        },
    };

    methods! {
        ClientPeer: new;
        Console: open;
        Deadlock: verdict;
        Endpoint: bind client local_address set_peer keeps remove_peer connect_seed is_connected peers connections
            clients_used close;
        Identity: from_der from_pem from_files from_dir node expires server_config client_config;
        LogThrottle: new allow;
        MemoryNetwork: new attach attach_client attach_named_client detach detach_client cut cut_one_way mute_client
            unmute_client hold heal set_conditions set_seed set_lost_after;
        PatternIndex: insert remove matching clear;
        PendingReply: failed by;
        Replier: new set_audience audience connection send;
        WaitSnapshot: add;
    }

    /// These enums are exhaustive, so a new variant would break this.
    fn variants(call: CallError, dial: DialError, bind: BindError, tls: TlsError) {
        let (CallError::NotSent(_) | CallError::Lost | CallError::Refused(_)) = call;
        let (DialError::Resolve { .. }
        | DialError::Unreachable(_)
        | DialError::Certificate(_)
        | DialError::Refused(_)
        | DialError::Myself
        | DialError::Stopping) = dial;
        let (BindError::InUse(_) | BindError::Bind { .. } | BindError::Tls(_) | BindError::WrongIdentity { .. }) = bind;
        let (TlsError::Read { .. }
        | TlsError::Pem { .. }
        | TlsError::Empty(_)
        | TlsError::Name(_)
        | TlsError::Unusable(_)) = tls;
    }
}

mod dns_and_webhook_names {
    use wardlock_router::{
        dns::{
            Directory, INSTANCES, InstanceRecord, Listener, MAX_AGE, Zone, ZoneError,
            answer::{Over, UDP_BYTES, answer},
            serve,
            server::{CONNECTIONS, IDLE, Listener as _, serve as _},
        },
        webhook::{
            Headers, Origin, PostError, Roots, RootsError, Target, TargetError, TargetRefused, Targets, Undelivered,
            WebhookClient, is_public, new_id, new_secret, sign,
        },
    };

    fn no_targets() -> Targets {
        Targets::new([], [])
    }

    methods! {
        Listener: bind local_addr;
        Roots: load;
        Target: is_https host port path authority literal allows;
        Targets: is_empty check;
        WebhookClient: new post deliver;
        Zone: new origin ttl;
    }
}

mod gateway_names {
    use wardlock_router::{
        Client,
        http::{
            Backend, EventSource, Gateway, GatewayInfo, MovesDoc, MutualTls, ServeError, ServerConfig,
            backend::{Backend as _, EventSource as _},
            check,
            documents::exact::{
                committed as _, config as _, dead_letter as _, delivery as _, event as _, event_at, gap as _,
                transaction as _,
            },
            documents::{
                bound, committed, config, config_version, configured, dead_letter, deadlocks, delivery, delivery_id,
                event, gap, granted, granted_set, history, holder, hottest, instance, leader, lock, lock_now, seconds,
                service, session, transaction, tree, webhook, webhook_with,
            },
            input::{BODY_BYTES, Fields, header_seconds, millis, missing},
            openapi::document,
            path::{BadName, Route, Unroutable, decode, pairs, route},
            probes::serve_probes,
            problem::Problem,
            serve,
            server::{MutualTls as _, ServeError as _, ServerConfig as _, check as _, serve as _, serve_stream},
        },
    };

    fn generic_methods(problem: Problem) {
        let (code, title, status) = ("code", "Title", problem.status());
        let _ = [
            Problem::new(status, code, title, "detail").with("member", 1).with_all([]),
            Problem::invalid(code, "detail"),
            Problem::field("field", "detail"),
            Problem::conflict(code, title, "detail"),
            Problem::missing(code, title, "detail"),
            Problem::gone(code, title, "detail"),
            Problem::unavailable(code, title, "detail", super::SECOND),
            Problem::internal("detail"),
            Problem::outcome_unknown("detail"),
        ];
        let _ = Fields::each("list", Vec::new(), "Schema", |_| Ok(()));
        let _ = Gateway::<Client>::handle::<String>;
    }

    methods! {
        Fields: parse of raw raw_list has finish text label flag seconds integer version session session_if_any lock_id
            lock_id_if_any mode member_mode new_mode metadata list list_if_any any name token;
        Gateway<Client>: new with_webhooks;
        MutualTls: new;
        Problem: unknown_session session_ended too_large status code detail retry_after allow;
        Route: op;
    }
}

const SECOND: Duration = Duration::from_secs(1);

type Done = Result<(), Box<dyn StdError>>;

/// A dialer and a clock with only the methods that the release requires.
#[derive(Debug)]
struct Offline;

impl Transport for Offline {
    fn call(&self, _: NodeId, _: Lane, _: Body) -> PendingReply {
        PendingReply::failed(CallError::NotSent("offline".to_owned()))
    }
}

impl Dialer for Offline {
    fn set_peer(&self, _: NodeId, _: String) {}

    fn connect_seed<'a>(
        &'a self,
        _: &'a str,
    ) -> std::pin::Pin<Box<dyn Future<Output = Result<NodeId, CallError>> + Send + 'a>> {
        Box::pin(async { Err(CallError::NotSent("offline".to_owned())) })
    }
}

impl Clock for Offline {
    fn now(&self) -> BootTime {
        BootClock.now() + less_drift(SECOND)
    }
}

async fn connect(server: &str, identity: Identity, transport: Arc<dyn Transport>) -> Done {
    Client::at(server, Some(Path::new("certs"))).await?.ready(SECOND).await?;
    Client::connect([server]).await?.with_token("secret").acting_for(Credential::default());
    Client::builder().cluster("main").certs("certs").identity(identity).timeout(SECOND).connect([server]).await?;
    Client::with_clock(Arc::new(Offline), [server], Arc::new(Offline));
    let builder: Builder = Client::builder().patience(SECOND);
    if let Err(ServerError::Address { .. } | ServerError::Gateway { .. } | ServerError::Nodes { .. }) =
        builder.connect_at(server).await
    {
        Client::over(Arc::new(Connected(transport)), ["1"]);
    }
    Ok(())
}

async fn sessions(client: &Client) -> Done {
    let session = client.session("worker").ttl(SECOND).metadata("host", "a").serial().open().await?;
    let _ = (session.id(), session.client_id(), session.ttl(), session.remaining(), session.client());
    let (SessionState::Healthy | SessionState::Jeopardy | SessionState::Lost) = session.state();
    session.changed().changed().await?;
    session.cancelled().cancelled().await;
    let Boot(_) = session.valid_until();
    session.valid_until().since(BootTime(SECOND));
    Ok(session.close().await?)
}

async fn locks(session: &Session) -> Done {
    let lock = session.lock("a").shared().hierarchy().tree(TreeMode::Shared).permits(2).lease(SECOND).wait(SECOND);
    let lock: Lock<'_> = lock.priority(1).lock_delay(SECOND).metadata("host", "a");
    drop(lock.clone().try_acquire().await?);
    let mut guard: Guard = lock.acquire().await?;
    let _: (Token, &str, &Key) = (guard.fencing_token(), guard.name(), guard.key());
    let _ = (guard.lock_id(), guard.grant(), guard.session(), guard.valid_until(), guard.remaining(), guard.is_held());
    tokio::spawn(guard.lost());
    guard.renew(SECOND).await?;
    guard.convert(Mode::Shared, SECOND).await?;
    guard.release().await?;

    let set = session.locks(["a"]).and("b").shared("c").permits("d", 2).with("e", Mode::Exclusive).lease(SECOND);
    let guards: Guards = set.wait(SECOND).priority(1).lock_delay(SECOND).metadata("host", "a").acquire().await?;
    let _ = (guards.iter().len(), guards.get("a"), &guards["a"], guards.tokens().len());
    let _ = (guards.valid_until(), guards.remaining(), guards.is_held(), tokio::spawn(guards.lost()));
    guards.renew(None).await?;
    guards.release().await.map_err(|SetError { name: _, why }| why.into())
}

async fn elections(client: &Client, session: &Session) -> Done {
    let election = session.election("e").candidate("me").priority(1).lease(SECOND).metadata("host", "a");
    let leadership: Leadership = election.campaign(SECOND).await?;
    leadership.proclaim("ready").await?;
    let Candidate { candidate: _, holder: _, session: _, priority: _, since: _ } = leadership.outranked().await;
    let Leader { lock_id: _, candidate: _, holder: _, elected: _, revision: _ } =
        Leader::of(leadership.grant(), Revision(1));
    leadership.resign().await?;
    client.leader("e", SECOND).await?;
    let _: Option<Leader> = client.observe_leader("e")?.next().await?;
    Ok(())
}

async fn configuration(client: &Client, guard: &Guard) -> Done {
    let config: Config<'_> = client.config("limits/web").patience(SECOND).timeout(SECOND).expecting(Version(1));
    let _ = (config.get().await?, config.at(Version(1)).await?, config.versions().await?);
    let _ = (config.put("text/plain", b"1").await?, config.delete().await?, config.rollback(Version(1)).await?);
    client.configs("limits/", None, 1, SECOND).await?;

    let txn = client.txn().holds(guard).held_by("a", Token(1)).version("p", 1).exists("p", true).value("p", b"1");
    let txn = txn.get("p").put("q", "text/plain", b"1").delete("r").or_get("p").or_put("q", "text/plain", b"1");
    let Committed { success: _, steps } =
        txn.or_delete("r").request(1).timeout(SECOND).patience(SECOND).commit().await?;
    for StepDone { version: _, content: _ } in steps {}
    Ok(())
}

async fn services(client: &Client, session: &Session) -> Done {
    let registering: Registering<'_> = session.register("web", "web-1").address("10.0.0.7").port(8080).tag("eu");
    let registration = registering.weight(2).metadata("host", "a").health(Health::Passing).open().await?;
    let _ = (registration.service(), registration.instance(), registration.registered(), registration.session());
    registration.report(Health::Passing).await?;
    registration.deregister().await?;
    let service = client.service("web").healthy().tag("eu").timeout(SECOND).patience(SECOND);
    let _ = (service.list().await?, service.page(None, 1).await?, service.instance("web-1").await?);
    let _ = (service.sample(1).await?, client.services("w", None, 1, SECOND).await?);
    let endpoints = service.watch().await?.next().await?;
    for Endpoint { instance: _, address: _, port: _, tags: _, weight: _, health: _ } in endpoints {}
    Ok(())
}

async fn watches(client: &Client, pattern: Pattern, token: &str) -> Done {
    let builder = client.watch().pattern(pattern).name(Kind::Lock, "a").prefix(Kind::Config, "p");
    let mut watch = builder.since(token.parse()?).timeout(SECOND).patience(SECOND).open().await?;
    let Watched { shard: _, event: _ } = watch.next().await?;
    WatchToken::from(&Cursor::from(&watch.token())).to_string();
    Ok(())
}

async fn reads(client: &Client, key: Key, query: Query) -> Done {
    let _: Answer = client.read(query.clone(), SECOND).await?;
    client.read_stale(query.clone(), Some(SECOND), SECOND).await?;
    client.read_index(GroupId(1), SECOND).await?;
    client.list(query.clone(), SECOND).await?;
    client.page_with_token(query, SECOND).await?;
    client.object(key.clone(), SECOND).await?;
    client.object_with_token(key.clone(), SECOND).await?;
    client.history(key.clone(), 1, SECOND).await?;
    client.trail(key.clone(), 1, SECOND).await?;
    client.fence(vec![(key.name.clone(), Token(1))], SECOND).await?;
    client.fence_keys(vec![(key, Token(1))], SECOND).await?;
    client.session_view(client.new_session_id(), SECOND).await?;
    Ok(())
}

async fn writes(client: &Client, command: Command, acquire: Acquire, convert: Convert) -> Done {
    let _: RequestId = client.random_request();
    let _: Outcome = client.write(command.clone(), SECOND).await?;
    client.write_to(GroupId(1), command, SECOND).await?;
    client.keep_alive(acquire.session, SECOND).await?;
    client.transact(Txn::default(), None, SECOND).await?;
    let wanted = Wanted {
        session: acquire.session,
        members: Vec::new(),
        lease: None,
        wait: SECOND,
        priority: 0,
        lock_delay: Millis(0),
        metadata: Default::default(),
    };
    let _ = client.acquire_set(wanted.clone(), None).await;
    match client.gather_for(wanted, None).await {
        Ok(Gathered { locks, waited: _ }) => for Taken { key: _, grant: _, until: _ } in locks {},
        Err(Unmet::Refused(_) | Unmet::Call(_) | Unmet::Gone) => {}
    }
    client.cancel_acquire(acquire.clone());
    client.withdraw(acquire);
    client.cancel_convert(convert.clone());
    client.give_up(convert);
    Ok(())
}

async fn operate(client: &Client, node: NodeId, order: Order, edit: Edit, webhook: &Name) -> Done {
    let map: Arc<ShardMap> = client.map();
    client.update_map(map.clone());
    client.learn(map);
    client.within(node, "wl1:7401".to_owned());
    client.reached()?;
    client.refresh().await?;
    let _ = (client.status(node, SECOND).await?, client.clients(node, SECOND).await?, client.progress(SECOND).await?);
    client.transfer(GroupId(1), node, SECOND).await?;
    if let Err(OrderError::Declined(_) | OrderError::Call(_)) = client.order(order, SECOND).await {}
    let _ = (client.introduce(SECOND).await?, client.policy(SECOND).await?, client.edit_policy(edit, SECOND).await?);
    let _ = (client.seen(node, SECOND).await?, client.audit(node, 0, SECOND, SECOND).await?);
    let _ = (client.sessions(None, 1, SECOND).await?, client.hottest(Heat::Waiters, 1, SECOND).await?);
    let _ = (client.sessions_near_expiry(1, SECOND).await?, client.tightest(1, SECOND).await?);
    let _ = (client.hooks(None, 1, SECOND).await?, client.outstanding(webhook, SECOND).await?);
    client.waits(GroupId(1), SECOND).await?;
    let (_, Seen(_)) = client.deadlocks(SECOND).await?;
    Ok(())
}

/// Each error can be built with the fields that it had.
fn errors(why: fn() -> String) -> Vec<Box<dyn StdError>> {
    vec![
        Error::Unavailable { retry_after: SECOND, why: why() }.into(),
        ConnectError::Call(Error::Unreachable { why: why() }).into(),
        DiscoverError::Nodes { seeds: why(), source: ConnectError::NoCertificates }.into(),
        LockError::Call(Error::OutcomeUnknown).into(),
        SetError { name: None, why: LockError::Expired }.into(),
        OpenError::Call(Error::Overloaded).into(),
        ConfigError::VersionMismatch { current: Version(1) }.into(),
        RegisterError::Taken.into(),
        TxnError::Invalid(why()).into(),
        WatchError::Cluster(Error::Malformed(why())).into(),
    ]
}

fn is_held(outcome: &Outcome, _: &Holder) -> bool {
    matches!(outcome, Outcome::Hindered(Hindrance { why: Hindered::Held(_), .. }))
}

#[test]
fn an_earlier_name_is_the_same_type() {
    assert_eq!(Boot(SECOND), BootTime(SECOND));
}

#[tokio::test(start_paused = true)]
async fn a_dialer_of_the_release_reports_its_failure() {
    let error = Client::over(Arc::new(Offline), ["wl1:7401"]).ready(SECOND).await.unwrap_err();
    assert!(matches!(&error, Error::Unreachable { why } if why.contains("offline")), "{error}");
    assert!(!error.is_about_access());
}
