//! Locks exclude: while a client believes that it holds a lock, no other client gets a conflicting grant.

use std::collections::{BTreeMap, BTreeSet};

use wardlock_protocol::{HierarchyMode, Mode, Token};

use super::{At, Check, Verdict};
use crate::event::{Believes, Event, Op};

struct Holding {
    client: u32,
    mode: Mode,
    token: Option<Token>,
    believes: Believes,
    /// Whether its client has asked for another mode since the grant.
    is_converted: bool,
}

#[derive(Default)]
pub(super) struct OneHolder {
    /// The grants of each lock in which their clients believe.
    holdings: BTreeMap<String, Vec<Holding>>,
    /// The requests whose grants are being converted.
    converting: BTreeSet<Op>,
}

fn is_below(name: &str, upper: &str) -> bool {
    name.strip_prefix(upper).is_some_and(|rest| rest.starts_with('/'))
}

/// Whether the grants of a lock and of one below it exclude each other.
fn exclude(upper: &Holding, lower: &Holding) -> bool {
    match (upper.mode, lower.mode) {
        (Mode::Tree(above), Mode::Tree(below)) => {
            // A client may lock below its own intent, and then escalate.
            let had_intent = above == HierarchyMode::SharedIntentExclusive || upper.is_converted;
            !(above.goes_with(below.intent()) || had_intent && upper.client == lower.client)
        }
        (Mode::Tree(above), _) => above.is_whole(),
        (_, below) => matches!(below, Mode::Tree(_)),
    }
}

impl OneHolder {
    fn add(&mut self, name: &str, new: Holding) -> Verdict {
        let holdings = self.holdings.entry(name.to_owned()).or_default();
        holdings.retain(|holding| holding.believes.now());
        // The lease may have ended before the answer arrived.
        if !new.believes.now() {
            return Ok(());
        }
        let beside = holdings.iter().map(|h| (h.mode, h.client, h.token)).collect::<Vec<_>>();
        let Holding { client, mode, token, .. } = new;
        let excluded = match mode {
            Mode::Exclusive => !beside.is_empty(),
            Mode::Shared => beside.iter().any(|(mode, ..)| *mode != Mode::Shared),
            Mode::Semaphore { .. } => {
                let mut modes = beside.iter().map(|(other, ..)| *other).chain([mode]);
                modes.any(|mode| mode.permits().is_none_or(|permits| beside.len() >= permits as usize))
            }
            Mode::Tree(mode) => {
                beside.iter().any(|(other, ..)| !matches!(other, Mode::Tree(other) if other.goes_with(mode)))
            }
        };
        if excluded {
            return Err(format!(
                "{name} is granted to client {client} as {mode:?}, token {token:?}, beside {beside:?}"
            ));
        }
        self.check_tree(name, &new)?;
        self.holdings.entry(name.to_owned()).or_default().push(new);
        Ok(())
    }

    /// Checks that no client believes in a conflicting grant of a lock above this one or below it.
    fn check_tree(&self, name: &str, new: &Holding) -> Verdict {
        for (other, holdings) in
            self.holdings.iter().filter(|(other, _)| is_below(name, other) || is_below(other, name))
        {
            let conflicts =
                |held: &&Holding| if is_below(name, other) { exclude(held, new) } else { exclude(new, held) };
            if let Some(held) = holdings.iter().filter(|held| held.believes.now()).find(conflicts) {
                return Err(format!(
                    "{name} is granted to client {} as {:?}, while client {} holds {other} as {:?}",
                    new.client, new.mode, held.client, held.mode
                ));
            }
        }
        Ok(())
    }
}

impl Check for OneHolder {
    fn name(&self) -> &'static str {
        "one holder"
    }

    fn event(&mut self, _: At, event: &Event) -> Verdict {
        match event {
            Event::Converts { op, .. } => _ = self.converting.insert(*op),
            Event::Granted { client, op, name, mode, token, believes, .. } => {
                let is_converted = self.converting.remove(op);
                return self.add(
                    name,
                    Holding {
                        client: *client,
                        mode: *mode,
                        token: Some(*token),
                        believes: believes.clone(),
                        is_converted,
                    },
                );
            }
            Event::Holds { client, name, believes, .. } => {
                return self.add(
                    name,
                    Holding {
                        client: *client,
                        mode: Mode::Exclusive,
                        token: None,
                        believes: believes.clone(),
                        is_converted: false,
                    },
                );
            }
            Event::Releasing { name, token, .. } | Event::Lost { name, token, .. } => {
                if let Some(holdings) = self.holdings.get_mut(name) {
                    holdings.retain(|holding| holding.token != Some(*token));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
