//! The memory of a shard: how much it takes, who uses it, and how its history shrinks.
//!
//! The node decides by these numbers; `apply` never does.

use std::{collections::BTreeMap, ops::Bound::Unbounded};

use wardlock_protocol::*;

use crate::{heap, machine::Machine};

/// The entries of a lock's history take up to this many times their nominal size, because of their maps of metadata.
const HISTORY_OVERHEAD: usize = 3;

impl Machine {
    /// The estimated memory of the whole state, in bytes. It takes O(1).
    pub fn memory_bytes(&self) -> usize {
        let Machine { manager, home, configs, services, webhooks, txns, jobs, .. } = self;
        let locks = manager.heap_bytes + manager.trees.heap_bytes + 2 * manager.sets.bytes();
        let outcomes = manager.deadlines.answer_count() * heap::KEYED_OUTCOME;
        let values = heap::allocation(configs.bytes().0) + configs.live() * heap::CONFIG_PATH;
        let others = home.heap_bytes() + services.heap_bytes + webhooks.heap_bytes() + jobs.heap_bytes + 2 * txns.bytes;
        locks + outcomes + values + others + self.history_bytes().iter().sum::<usize>()
    }

    /// The part of [`Machine::memory_bytes`] that no client can free: earlier versions of values, events, ended grants, and
    /// what is stored for retries, apart from the outcomes of sessions.
    pub fn history_bytes(&self) -> [usize; 4] {
        let Machine { manager, configs, services, webhooks, txns, .. } = self;
        let outcomes = configs.requests.len() + services.requests.len() + webhooks.answers.len() + txns.over.len();
        [
            heap::allocation(configs.bytes().1) + configs.old_versions() * heap::CONFIG_PATH,
            manager.events.weight(),
            manager.histories.size().1 * HISTORY_OVERHEAD,
            outcomes * heap::KEYED_OUTCOME + txns.answers.heap_bytes() + manager.evicted.heap_bytes(),
        ]
    }

    /// The client id of an attached session.
    pub fn client_id(&self, session: SessionId) -> Option<&str> {
        self.manager.attached.get(&session).map(|attached| attached.holder.id())
    }

    /// Drops the oldest history of each kind beyond about `keep` bytes, up to [`limits::SCAN`] entries of it. A stored
    /// outcome goes only after its time. Replicas must do this at the same place in the log, so it uses no estimate that a
    /// later release might change.
    pub(super) fn trim_history(&mut self, keep: usize) -> Outcome {
        self.configs.trim_to(keep / 3, limits::SCAN);
        self.manager.events.trim_to(keep / 2);
        for _ in 0..limits::SCAN {
            if self.manager.histories.size().1 <= keep / 3 {
                break;
            }
            self.forget_oldest_history();
        }
        let now = self.now();
        self.configs.requests.forget_expired(now);
        self.services.requests.forget_expired(now);
        self.webhooks.answers.forget_expired(now);
        self.txns.over.forget_expired(now);
        Outcome::Done
    }
}

/// About the memory that a command adds if it succeeds.
pub fn added_memory(command: &Command) -> usize {
    let lock = |key, mode, metadata| heap::GRANT + heap::request(key, mode, Some(metadata));
    match command {
        Command::Acquire(ask) | Command::ReplaceHolder { by: ask, .. } => lock(&ask.key, ask.mode, &ask.metadata),
        Command::Reserve(ask) => ask.members.iter().map(|member| lock(&member.key, member.mode, &ask.metadata)).sum(),
        Command::OpenSession { holder, .. } => heap::session(holder),
        Command::StartRun(StartRun { key, .. })
        | Command::RecordStart(StartRun { key, .. })
        | Command::ClaimJob(ClaimJob { key, .. }) => heap::JOB + heap::name(&key.name),
        Command::Register(ask) | Command::StoreInstance(ask) => heap::instance(&ask.key.name, &ask.instance, &ask.spec),
        other => heap::CONFIG_PATH + heap::allocation(other.size()),
    }
}

/// The bytes that one item adds to [`Machine::memory_bytes`], if it has a name of ordinary length and no metadata.
#[derive(Clone, Copy, Debug)]
pub struct ItemBytes {
    /// A configuration value.
    pub value: usize,
    /// A held lock.
    pub grant: usize,
    /// A session at its home.
    pub session: usize,
    /// A session in each shard that it has used.
    pub attachment: usize,
}

impl ItemBytes {
    /// The sizes if a value has this many bytes.
    pub fn with_values_of(bytes: usize) -> ItemBytes {
        const NAME: usize = 40;
        let client = ClientInfo { client_id: "c".repeat(NAME), ttl: Millis(0), metadata: Metadata::new() };
        ItemBytes {
            value: heap::CONFIG_PATH + heap::allocation(bytes + NAME + limits::CONFIG_ENTRY_BYTES),
            grant: heap::GRANT + heap::allocation(NAME),
            session: heap::session(&client),
            attachment: heap::ATTACHMENT + heap::allocation(NAME) + 2 * heap::NUMBERED_OUTCOME,
        }
    }
}

/// The start of a name, up to its first separator or number: what a program's names have in common.
pub fn name_prefix(name: &Name) -> &str {
    let name = name.as_str();
    let mut ends = name.char_indices().skip(1).filter_map(|(at, next)| match next {
        '/' | ':' => Some(at + 1),
        '0'..='9' => Some(at),
        _ => (at >= 40).then_some(at),
    });
    &name[..ends.next().unwrap_or(name.len())]
}

/// Estimated bytes by client id, and by the kind and the prefix of names.
#[derive(Debug, Default)]
pub struct MemoryUsers {
    /// Values, webhooks and jobs belong to no client.
    pub clients: BTreeMap<String, usize>,
    /// Sessions have no name.
    pub prefixes: BTreeMap<(Kind, String), usize>,
}

impl MemoryUsers {
    /// Adds a shard, from a sample of about a page of each kind of entry.
    pub fn add(&mut self, machine: &Machine) {
        let Machine { locks, manager, home, configs, services, webhooks, jobs, .. } = machine;
        let client = |session| machine.client_id(session);
        for (place, scale) in sample(0..manager.grants.places(), manager.grants.places()) {
            let Some((token, at)) = manager.grants.at_places(place).next().flatten() else { continue };
            let (key, lock) = locks.entry(*at);
            let ask = &lock.holder(*token).expect("invariant 6: an indexed grant is held").ask;
            self.count(client(ask.session), Some((key.kind, &key.name)), scale * (heap::GRANT + ask.heap_bytes(key)));
        }
        for ((key, place), scale) in sample(manager.deadlines.places(), manager.counts.waiters as usize) {
            let Some((_, waiter)) = locks.get(key).and_then(|lock| lock.queue.find(place)) else { continue };
            let bytes = heap::WAITER + waiter.ask.heap_bytes(key);
            self.count(client(waiter.ask.session), Some((key.kind, &key.name)), scale * bytes);
        }
        for (place, scale) in sample(0..manager.attached.places(), manager.attached.places()) {
            let Some((_, attached)) = manager.attached.at_places(place).next().flatten() else { continue };
            self.count(Some(attached.holder.id()), None, scale * attached.heap_bytes());
        }
        for ((_, session), scale) in sample(home.iter(), home.len()) {
            self.count(Some(&session.holder.client_id), None, scale * heap::session(&session.holder));
        }
        for (path, scale) in sample(configs.paths(Unbounded), configs.live()) {
            let bytes = configs.current(path).map_or(0, |entry| entry.bytes(path));
            self.count(None, Some((Kind::Config, path)), scale * (heap::CONFIG_PATH + heap::allocation(bytes)));
        }
        let instances =
            services.range(Unbounded).flat_map(|(name, all)| all.instances.iter().map(move |it| (name, it)));
        for ((service, (id, instance)), scale) in sample(instances, services.tally().total() as usize) {
            let bytes = heap::instance(service, id, &instance.spec);
            self.count(client(instance.session), Some((Kind::Service, service)), scale * bytes);
        }
        for (job, scale) in sample(jobs.shown(Unbounded), jobs.len()) {
            self.count(None, Some((Kind::Lock, &job.name)), scale * jobs.heap_bytes / jobs.len());
        }
        for (name, _) in webhooks.revised() {
            self.count(None, Some((Kind::Hook, name)), webhooks.heap_bytes() / webhooks.len());
        }
    }

    fn count(&mut self, client: Option<&str>, name: Option<(Kind, &Name)>, bytes: usize) {
        if let Some(client) = client {
            *self.clients.entry(client.to_owned()).or_default() += bytes;
        }
        if let Some((kind, name)) = name {
            *self.prefixes.entry((kind, name_prefix(name).to_owned())).or_default() += bytes;
        }
    }
}

/// Evenly spaced items, each with the number of items that it stands for.
fn sample<T>(items: impl Iterator<Item = T>, count: usize) -> impl Iterator<Item = (T, usize)> {
    let step = 1 + count / limits::PAGE;
    items.step_by(step).map(move |item| (item, step))
}
