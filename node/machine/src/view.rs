//! The queries of the machine.

use std::ops::Bound;

use crate::{
    command::DeadLetter,
    hooks::Hook,
    ids::*,
    limits,
    lock::Lock,
    machine::Machine,
    query::*,
    queue::SetRole,
    terms::Mode,
    viewer::{SeesAll, Viewer},
};

impl Machine {
    /// Answers a query from the present state, and hides nothing.
    pub fn query(&self, query: &Query) -> Answer {
        self.query_for(query, &SeesAll)
    }

    /// Answers a query from the present state, without the things that the viewer may not see.
    pub fn query_for(&self, query: &Query, viewer: &dyn Viewer) -> Answer {
        match query {
            Query::Object { key } => Answer::Object(self.object_in(key, viewer, &mut AnswerBudget::default())),
            Query::List { kind, prefix, held, session, after, limit } => {
                let wanted = |lock: &Lock| match held {
                    None => true,
                    Some(true) => lock.holder_count() > 0,
                    Some(false) => lock.holder_count() == 0 && !lock.queue.is_empty(),
                };
                let page = page(*limit);
                let mut room = AnswerBudget::default();
                let shown = |(key, lock): (&Key, &Lock)| self.object(key, lock, limits::SHOWN, &mut room);
                let list = match session {
                    None => self
                        .named(*kind, prefix, after.as_deref())
                        .filter(|(key, lock)| wanted(lock) && viewer.sees_key(key))
                        .take(page)
                        .map(shown)
                        .collect(),
                    Some(session) => self
                        .of_session(*session, *kind, prefix, after.as_deref())
                        .into_iter()
                        .filter(|(key, lock)| wanted(lock) && viewer.sees_key(key))
                        .take(page)
                        .map(shown)
                        .collect(),
                };
                Answer::List(list)
            }
            Query::Session { session } => Answer::Session(match self.home.get(*session) {
                // A session without an owner obeys every caller that has its id.
                Some(known) if known.owner.is_none() || viewer.sees_session(known.owner.as_ref()) => {
                    Ok(known.view(*session))
                }
                Some(_) => Err(SessionGone::Unknown),
                None if self.is_ended(*session) => Err(SessionGone::Ended),
                None => Err(SessionGone::Unknown),
            }),
            Query::Sessions { after, limit } => {
                let mut room = AnswerBudget::default();
                let seen = self.home.after(*after).filter(|(_, session)| viewer.sees_session(session.owner.as_ref()));
                let views = seen.take(page(*limit)).map(|(id, session)| {
                    let mut view = session.view(id);
                    if !room.take(view.size()) {
                        view.metadata.clear();
                    }
                    view
                });
                Answer::Sessions(views.collect())
            }
            Query::Fence { checks } => {
                let holds = |(key, token): &(Key, Token)| {
                    self.manager.grants.get(token).is_some_and(|at| self.locks.entry(*at).0 == key)
                };
                Answer::Fence(checks.iter().map(holds).collect())
            }
            Query::Config { key, version } => {
                let entry = match version {
                    None => self.configs.current(&key.name),
                    Some(version) => self.configs.version(&key.name, *version),
                };
                Answer::Config(entry.filter(|_| key.kind == Kind::Config).map(|entry| entry.view(&key.name, true)))
            }
            Query::Versions { key } => {
                let versions = self.configs.versions(&key.name).filter(|_| key.kind == Kind::Config);
                Answer::Versions(versions.map(|entry| entry.view(&key.name, false)).collect())
            }
            Query::Events { after, patterns, limit } => {
                let (limit, now) = (page(*limit), self.revision());
                Answer::Events(self.manager.events.page(
                    patterns,
                    viewer,
                    *after,
                    limit,
                    now,
                    |path, version, revision| self.configs.value_at(path, version, revision),
                ))
            }
            Query::Hook { key } => Answer::Hook(self.seen_hook(key, viewer).map(|hook| hook.view(&key.name))),
            Query::Hooks { after, limit } => {
                let mut room = AnswerBudget::default();
                let seen = self.hooks.after(after.as_deref()).filter(|(_, hook)| viewer.sees_hook(hook.owner.as_ref()));
                let views = seen.take(page(*limit).min(limits::HOOK_PAGE)).map(|(name, hook)| {
                    let mut view = hook.view(name);
                    if !room.take(view.size()) {
                        view.patterns.clear();
                        view.cursor.positions.clear();
                    }
                    view
                });
                Answer::Hooks(views.collect())
            }
            Query::DeadLetters { key } => {
                let is_seen =
                    |letter: &&DeadLetter| letter.event.as_ref().is_none_or(|event| viewer.sees_key(&event.key));
                let letters = self.seen_hook(key, viewer).and_then(|_| self.hooks.letters(&key.name));
                let letters = letters.map(|letters| letters.filter(is_seen));
                let mut room = AnswerBudget::default();
                Answer::DeadLetters(
                    letters.map(|letters| letters.take_while(|letter| room.take(letter.size())).cloned().collect()),
                )
            }
            Query::Configs { prefix, after, limit } => {
                let named = self.configs.named(prefix, after.as_deref());
                let named = named.filter(|(path, _)| viewer.sees(Kind::Config, path)).take(page(*limit));
                Answer::Configs(named.map(|(path, entry)| entry.view(path, false)).collect())
            }
            Query::Service { key, healthy, tag, after, limit } => {
                Answer::Service(self.service_page(key, *healthy, tag.as_deref(), after.as_deref(), page(*limit)))
            }
            Query::Instance { key, instance } => Answer::Instance(self.instance(key, instance)),
            Query::Services { prefix, after, limit } => {
                Answer::Services(self.service_list(prefix, after.as_deref(), viewer, page(*limit)))
            }
            Query::Waits { after } => self.waits(after.as_ref(), viewer),
            Query::Tree { key } => Answer::Tree(self.tree(&key.name, viewer)),
            Query::TxnEnded { id, .. } => Answer::TxnEnded(self.under_way(*id).is_none()),
            Query::Sample { key, count, seed } => Answer::Sample(self.sample(key, *count, *seed)),
            Query::Trail { key, limit } => self.trail(key, viewer, page(*limit)),
        }
    }

    fn seen_hook(&self, key: &Key, viewer: &dyn Viewer) -> Option<&Hook> {
        self.hooks.get(&key.name).filter(|hook| key.kind == Kind::Hook && viewer.sees_hook(hook.owner.as_ref()))
    }

    /// The locks with waiters, one for each waiter.
    pub fn waited_for(&self) -> impl Iterator<Item = &Key> {
        self.manager.deadlines.waits()
    }

    /// The number of waiters of an object, in O(1).
    pub fn queue_length(&self, key: &Key) -> u32 {
        self.locks.get(key).map_or(0, |lock| lock.queue.len() as u32)
    }

    /// One object, as far as it fits the answer. `None` if it is idle.
    pub(crate) fn object_in(&self, key: &Key, viewer: &dyn Viewer, room: &mut AnswerBudget) -> Option<Object> {
        let object = self.locks.get(key).map(|lock| self.object(key, lock, limits::PAGE, room));
        let has_intents = self.manager.trees.knows_tree(key) && viewer.sees_below(&key.name);
        if has_intents { self.with_intents(key, object) } else { object }
    }

    /// The objects of a kind whose names start with `prefix` and come after `after`.
    fn named<'a>(
        &'a self,
        kind: Kind,
        prefix: &'a str,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a Key, &'a Lock)> {
        let ours = move |(key, _): &(&Key, &Lock)| key.kind == kind && key.name.as_str().starts_with(prefix);
        self.locks.range(from(kind, prefix, after)).take_while(ours)
    }

    /// The same for the objects that a session holds or waits for.
    fn of_session<'a>(
        &'a self,
        session: SessionId,
        kind: Kind,
        prefix: &str,
        after: Option<&str>,
    ) -> Vec<(&'a Key, &'a Lock)> {
        let Some(attachment) = self.manager.attached.get(&session) else { return Vec::new() };
        let ours = |(key, _): &(&Key, &Lock)| {
            let name = key.name.as_str();
            key.kind == kind && name.starts_with(prefix) && after.is_none_or(|after| name > after)
        };
        let places = attachment.held.iter().map(|(at, _)| at).chain(attachment.waits.iter().map(|(at, _)| at));
        let mut all: Vec<(&Key, &Lock)> = places.map(|at| self.locks.entry(at)).filter(ours).collect();
        all.sort_unstable_by_key(|(key, _)| *key);
        // An upgrade has two links to one lock.
        all.dedup_by_key(|(key, _)| *key);
        all
    }

    fn object(&self, key: &Key, lock: &Lock, shown: usize, room: &mut AnswerBudget) -> Object {
        let holders = self.manager.show_all(lock.holders().take(shown), room);
        let queue = lock.queue.iter().take(shown).map(|waiter| {
            let holder = self.manager.holder(&waiter.ask);
            Waiting {
                session: waiter.ask.session,
                holder: holder.id().to_owned(),
                mode: waiter.ask.mode,
                // A reservation has a priority of its own.
                priority: self.manager.sets.of(waiter).map_or(waiter.place.priority, |part| part.ask.priority),
                since: waiter.since_wall,
                metadata: waiter.ask.metadata(holder.metadata()),
                value: waiter.ask.value().cloned(),
                reserved: waiter.stands == SetRole::Reserved,
            }
        });
        Object {
            key: key.clone(),
            holders,
            holder_count: lock.holder_count() as u32,
            queue: queue.take_while(|waiting| room.take(waiting.size())).collect(),
            queue_count: lock.queue.len() as u32,
            lock_delay_until: lock.closed.as_ref().map(|closed| closed.until_wall),
            revision: lock.revision,
            intents: None,
        }
    }

    /// Adds the grants below a node of a hierarchy. A free node gets an object, too, if there are any.
    fn with_intents(&self, key: &Key, object: Option<Object>) -> Option<Object> {
        let trees = &self.manager.trees;
        let counts = trees.intents(&key.name);
        if counts == IntentCounts::default() {
            return object;
        }
        let (mut first, mut room) = (Vec::new(), AnswerBudget::default());
        for name in trees.held_below(key.name.as_str()) {
            let Some(lock) = self.locks.get(&Key::lock(name.clone())) else { continue };
            let grants = self.manager.show_all(lock.holders().take(limits::SHOWN - first.len()), &mut room);
            first.extend(grants.into_iter().map(|grant| (name.clone(), grant)));
            if first.len() >= limits::SHOWN {
                break;
            }
        }
        let mut object = object.unwrap_or_else(|| Object::free(key));
        object.intents = Some(Box::new(Intents { counts, first }));
        Some(object)
    }

    /// A node of a hierarchy and the nodes below it, as many as fit.
    fn tree(&self, root: &Name, viewer: &dyn Viewer) -> TreeView {
        let trees = &self.manager.trees;
        let (mut nodes, mut room) = (Vec::new(), AnswerBudget::default());
        let names = std::iter::once(root).chain(trees.names_below(root.as_str()));
        for name in names.filter(|name| viewer.sees(Kind::Lock, name)) {
            let key = Key::lock(name.clone());
            let counts = if viewer.sees_below(name) { trees.intents(name) } else { IntentCounts::default() };
            let mut object = match self.locks.get(&key) {
                // A plain lock does not belong to the hierarchy.
                Some(lock) if lock.mode_in_use().is_none_or(|mode| matches!(mode, Mode::Tree(_))) => {
                    self.object(&key, lock, limits::SHOWN, &mut room)
                }
                _ if counts != IntentCounts::default() => Object::free(&key),
                _ => continue,
            };
            if nodes.len() >= limits::PAGE || !room.take(ENTRY_FIXED_BYTES + name.as_str().len()) {
                return TreeView { nodes, more: true };
            }
            object.intents = Some(Box::new(Intents { counts, first: Vec::new() }));
            nodes.push(object);
        }
        TreeView { nodes, more: false }
    }
}

impl Object {
    /// A free lock or election.
    pub fn free(key: &Key) -> Object {
        Object {
            key: key.clone(),
            holders: Vec::new(),
            holder_count: 0,
            queue: Vec::new(),
            queue_count: 0,
            lock_delay_until: None,
            revision: Revision(0),
            intents: None,
        }
    }
}

fn page(limit: u32) -> usize {
    (limit as usize).min(limits::PAGE)
}

/// The start of a range of names.
fn from(kind: Kind, prefix: &str, after: Option<&str>) -> Bound<Key> {
    match after.filter(|after| *after >= prefix) {
        Some(after) => Bound::Excluded(Key { kind, name: Name::bound(after) }),
        None => Bound::Included(Key { kind, name: Name::bound(prefix) }),
    }
}
