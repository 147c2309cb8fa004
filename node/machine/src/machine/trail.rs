//! The history of one lock, as a query shows it.

use wardlock_protocol::*;

use crate::{budget::AnswerBudget, locks::trail::EndedGrant, machine::Machine, viewer::Viewer};

impl Machine {
    /// The present state of a lock, and its history.
    pub(crate) fn trail(&self, key: &Key, viewer: &dyn Viewer, limit: usize) -> Answer {
        let mut room = AnswerBudget::default();
        let object = self.object_in(key, viewer, &mut room);
        let trails = &self.manager.trails;
        let past = trails.of(key);
        // Unfetched and converted grants say nothing about the time for which a lock is needed.
        let tells = |end: &&&EndedGrant| !matches!(end.reason, EndReason::Unfetched | EndReason::Converted);
        let holds = past.iter().rev().filter(tells);
        let holds = holds.map(|end| (end.mode, end.length())).collect();
        let ends = past.iter().rev().take(limit).map(|end| trails.shown(end, key));
        let ends = ends.take_while(|end| room.take(end.size())).collect();
        Answer::Trail(Box::new(Trail { object, holds, ends }))
    }
}
