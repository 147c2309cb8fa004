//! The queries of the machine.

use std::{collections::BinaryHeap, ops::Bound};

use wardlock_protocol::*;

use crate::{
    budget::AnswerBudget,
    locks::{
        links::keep_first,
        lock::Lock,
        queue::{SetRole, Waiter},
    },
    machine::Machine,
    sessions::home::Session,
    viewer::{SeesAll, Viewer, seen},
    webhooks::Webhook,
};

/// The conditions of a list of locks or elections.
struct Filter<'a> {
    kind: Kind,
    prefix: &'a str,
    held: Option<bool>,
    after: Option<&'a str>,
    viewer: &'a dyn Viewer,
}

impl Machine {
    /// Answers a query from the present state, and hides nothing.
    pub fn query(&self, query: &Query) -> Answer {
        self.query_for(query, &SeesAll)
    }

    /// Answers a query from the present state, without the things that the viewer may not see.
    pub fn query_for(&self, query: &Query, viewer: &dyn Viewer) -> Answer {
        match query {
            Query::Object { key } => Answer::Object(self.object_in(key, viewer, &mut AnswerBudget::default())),
            Query::Waiter { key, request } => Answer::Object(self.locks.get(key).map(|lock| {
                let waiter = lock.queue.iter().find(|waiter| waiter.ask.request.is_same(request));
                let queue = waiter.map(|waiter| self.show_waiter(waiter)).into_iter().collect();
                Object { queue, ..self.object(key, lock, limits::SHOWN, &mut AnswerBudget::default()) }
            })),
            Query::List { kind, prefix, held, session, after, limit } => {
                let filter = Filter { kind: *kind, prefix, held: *held, after: after.as_deref(), viewer };
                let locks = match session {
                    None => self.named(&filter, page(*limit)),
                    Some(session) => self.of_session(*session, &filter, page(*limit)),
                };
                let mut room = AnswerBudget::default();
                Answer::List(
                    locks.into_iter().map(|(key, lock)| self.object(key, lock, limits::SHOWN, &mut room)).collect(),
                )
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
                let views = self.sessions(*after, viewer, page(*limit)).into_iter().map(|(id, session)| {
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
                Answer::Events(self.event_page(*after, patterns, viewer, page(*limit)))
            }
            Query::Changes { after, patterns, limit, .. } => self.changes(*after, patterns, viewer, page(*limit)),
            Query::Values { prefix, after, limit, bytes, detail } => {
                self.values(prefix, after.as_deref(), viewer, (*limit as usize, *bytes as usize), *detail)
            }
            Query::Evaluate { txn, bytes, .. } => self.evaluate(txn, *bytes as usize),
            Query::Webhook { key } => {
                Answer::Webhook(self.seen_webhook(key, viewer).map(|webhook| webhook.view(&key.name)))
            }
            Query::Webhooks { after, limit } => {
                let mut room = AnswerBudget::default();
                let seen = self
                    .webhooks
                    .after(after.as_deref())
                    .filter(|(_, webhook)| viewer.sees_webhook(webhook.owner.as_ref()));
                let views = seen.take(page(*limit).min(limits::HOOK_PAGE)).map(|(name, webhook)| {
                    let mut view = webhook.view(name);
                    if !room.take(view.size()) {
                        view.patterns.clear();
                        view.cursor.positions.clear();
                    }
                    view
                });
                Answer::Webhooks(views.collect())
            }
            Query::DeadLetters { key } => {
                let is_seen =
                    |letter: &&DeadLetter| letter.event.as_ref().is_none_or(|event| viewer.sees_key(&event.key));
                let letters = self.seen_webhook(key, viewer).and_then(|_| self.webhooks.letters(&key.name));
                let letters = letters.map(|letters| letters.filter(is_seen));
                let mut room = AnswerBudget::default();
                Answer::DeadLetters(
                    letters.map(|letters| letters.take_while(|letter| room.take(letter.size())).cloned().collect()),
                )
            }
            Query::Configs { prefix, after, limit } => {
                let paths = seen(viewer, Kind::Config, prefix, after.as_deref(), |from| self.configs.present(from));
                Answer::Configs(paths.take(page(*limit)).map(|(path, entry)| entry.view(path, false)).collect())
            }
            Query::Service { key, healthy, tag, after, limit } => {
                Answer::Service(self.service_page(key, *healthy, tag.as_deref(), after.as_deref(), page(*limit)))
            }
            Query::Instance { key, instance } => Answer::Instance(self.instance(key, instance)),
            Query::Services { prefix, after, limit } => {
                Answer::Services(self.service_list(prefix, after.as_deref(), viewer, page(*limit)))
            }
            Query::Waits { after } => self.waits(after.as_ref(), viewer),
            Query::LockWaits { after } => Answer::LockWaits(self.lock_waits(after.as_ref(), viewer)),
            Query::Tree { key } => Answer::Tree(self.tree(&key.name, viewer)),
            Query::TxnEnded { id, .. } => Answer::TxnEnded(self.in_flight(*id).is_none()),
            Query::Sample { key, count, seed } => Answer::Sample(self.sample(key, *count, *seed)),
            Query::History { key, limit } => self.history(key, viewer, page(*limit)),
            Query::UnfilteredJobs { prefix, after, limit } => {
                Answer::Jobs(self.job_page(prefix, after.as_deref(), None, viewer, page(*limit)))
            }
            Query::Jobs { prefix, after, limit, unhealthy_at } => {
                Answer::Jobs(self.job_page(prefix, after.as_deref(), *unhealthy_at, viewer, page(*limit)))
            }
            Query::JobsToSave { after } => Answer::Jobs(self.jobs_to_save(after.as_deref())),
        }
    }

    fn seen_webhook(&self, key: &Key, viewer: &dyn Viewer) -> Option<&Webhook> {
        self.webhooks
            .get(&key.name)
            .filter(|webhook| key.kind == Kind::Hook && viewer.sees_webhook(webhook.owner.as_ref()))
    }

    /// The locks with waiters, one for each waiter.
    pub fn waited_for(&self) -> impl Iterator<Item = &Key> {
        self.manager.deadlines.waits()
    }

    /// Locks with waiters, among which are the `count` longest queues that the viewer sees. A lock may come twice. A
    /// viewer that sees few of the [`limits::SCAN`] longest queues may miss some of its own.
    pub fn longest_queues(&self, viewer: &dyn Viewer, count: usize) -> Vec<&Name> {
        let crowded = self.manager.awaited.crowded().take(limits::SCAN).filter(|name| viewer.sees(Kind::Lock, name));
        let filter = Filter { kind: Kind::Lock, prefix: "", held: Some(false), after: None, viewer };
        crowded.take(count).chain(self.named(&filter, count).into_iter().map(|(key, _)| &key.name)).collect()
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

    /// The first objects that pass a filter, in the order of their names.
    fn named(&self, filter: &Filter<'_>, count: usize) -> Vec<(&Key, &Lock)> {
        let Filter { kind, prefix, held, after, viewer } = *filter;
        let range = |from: Bound<Name>| {
            let from = from.map(|name| Key { kind, name });
            let locks: Box<dyn Iterator<Item = (&Key, &Lock)>> = match held {
                None => Box::new(self.locks.range(from)),
                Some(true) => Box::new(self.locks.held(from)),
                Some(false) => {
                    Box::new(self.manager.awaited.range(from).filter_map(|key| Some((key, self.locks.get(key)?))))
                }
            };
            locks.take_while(move |(key, _)| key.kind == kind).map(|(key, lock)| (&key.name, (key, lock)))
        };
        seen(viewer, kind, prefix, after, range).take(count).map(|(_, entry)| entry).collect()
    }

    /// The same for the objects that a session holds or waits for.
    fn of_session(&self, session: SessionId, filter: &Filter<'_>, count: usize) -> Vec<(&Key, &Lock)> {
        let Filter { kind, prefix, held, after, viewer } = *filter;
        let Some(attachment) = self.manager.attached.get(&session) else { return Vec::new() };
        let passes = |(key, lock): &(&Key, &Lock)| {
            let name = key.name.as_str();
            key.kind == kind
                && name.starts_with(prefix)
                && after.is_none_or(|after| name > after)
                && held.is_none_or(|held| if held { lock.holder_count() > 0 } else { !lock.queue.is_empty() })
                && viewer.sees_key(key)
        };
        // An upgrade has two links to one lock.
        let waits = attachment.waits.iter().map(|(at, _)| at).filter(|at| attachment.held.get(*at).is_none());
        let places = attachment.held.iter().map(|(at, _)| at).chain(waits);
        let mut all = places.map(|at| self.locks.entry(at)).filter(passes).collect();
        keep_first(&mut all, count, |(key, _)| *key);
        all
    }

    /// The first sessions after an id that a viewer sees, in order.
    fn sessions(&self, after: Option<SessionId>, viewer: &dyn Viewer, count: usize) -> Vec<(SessionId, &Session)> {
        if viewer.sees_session(None) {
            let seen = self.home.after(after).filter(|(_, session)| viewer.sees_session(session.owner.as_ref()));
            return seen.take(count).collect();
        }
        // The highest id is on top, so that a lower one replaces it.
        let mut first = BinaryHeap::new();
        for (_, ids) in self.home.by_owner().filter(|(owner, _)| viewer.sees_session(Some(owner))) {
            for id in ids.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)) {
                first.push(*id);
                if first.len() > count && first.pop() == Some(*id) {
                    break;
                }
            }
        }
        first.into_sorted_vec().into_iter().filter_map(|id| Some((id, self.home.get(id)?))).collect()
    }

    fn object(&self, key: &Key, lock: &Lock, shown: usize, room: &mut AnswerBudget) -> Object {
        let holders = self.manager.show_all(lock.holders().take(shown), room);
        let queue = lock.queue.iter().take(shown).map(|waiter| self.show_waiter(waiter));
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

    fn show_waiter(&self, waiter: &Waiter) -> Waiting {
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
        let prefix = format!("{root}/");
        let below = seen(viewer, Kind::Lock, &prefix, None, |from| trees.names(from).map(|name| (name, ())));
        let root = Some(root).filter(|root| viewer.sees(Kind::Lock, root));
        for name in root.into_iter().chain(below.map(|(name, ())| name)) {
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

fn page(limit: u32) -> usize {
    (limit as usize).min(limits::PAGE)
}
