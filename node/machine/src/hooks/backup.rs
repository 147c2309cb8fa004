//! Webhooks on their way into a backup, and back.

use wardlock_protocol::*;

use super::{Hook, Hooks};
use crate::backup::{Footprint, SavedHook};

impl SavedHook {
    /// The use of a shard's limits.
    pub fn footprint(&self) -> Footprint {
        let (name, hook) = self.clone().into_hook(HookEpoch(0));
        let dead_bytes = hook.letters().map(DeadLetter::weight).sum();
        Footprint { hooks: 1, hook_bytes: hook.bytes(&name), dead_bytes, ..Footprint::default() }
    }

    /// The empty cursor belongs to no incarnation, so the deliverer starts with the notice of a gap.
    fn into_hook(self, epoch: HookEpoch) -> (Name, Hook) {
        let SavedHook { name, owner, url, patterns, secret, created, dead, again, delivered, failed, lost } = self;
        let hook = Hook {
            url,
            patterns,
            secret,
            created,
            epoch,
            revised: epoch,
            cursor: Cursor::default(),
            dead: dead.into(),
            again: again.into(),
            delivered,
            failed,
            lost,
            error: None,
            dead_bytes: 0,
            owner,
        };
        (name, hook)
    }
}

impl Hooks {
    pub(crate) fn saved(&self) -> impl Iterator<Item = SavedHook> {
        self.hooks.iter().map(|(name, hook)| SavedHook {
            name: name.clone(),
            owner: hook.owner.clone(),
            url: hook.url.clone(),
            patterns: hook.patterns.clone(),
            secret: hook.secret.clone(),
            created: hook.created,
            dead: hook.dead.iter().cloned().collect(),
            again: hook.again.iter().cloned().collect(),
            delivered: hook.delivered,
            failed: hook.failed,
            lost: hook.lost,
        })
    }

    /// `None` if a webhook is there twice, or is outside the limits.
    pub(crate) fn from_saved(saved: Vec<SavedHook>) -> Option<Hooks> {
        let (mut hooks, count) = (Hooks::default(), saved.len());
        for hook in saved {
            let (name, hook) = hook.into_hook(hooks.next_epoch());
            hooks.hooks.insert(name, hook);
        }
        let owners_fit = hooks.hooks.values().filter_map(|hook| hook.owner.as_ref()).all(fields::owner);
        (hooks.len() == count && owners_fit && hooks.restore(Stamp(0))).then_some(hooks)
    }
}
