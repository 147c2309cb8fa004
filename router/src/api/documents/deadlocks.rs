//! Documents of deadlocks.

use serde::Serialize;
use utoipa::ToSchema;
use wardlock_protocol::{Circle, CircleStep, Name, SessionId};

use crate::{
    api::{
        documents::common::{Rfc3339, Text},
        types,
    },
    deadlock::{Deadlock, WaitSnapshot},
};

/// The current deadlocks.
#[derive(Serialize, ToSchema)]
#[schema(as = DeadlockList)]
pub(crate) struct Deadlocks {
    deadlocks: Vec<DeadlockDoc>,
}

impl Deadlocks {
    /// The deadlocks, with the details that the snapshot has of their victims.
    pub(crate) fn new(found: &[Deadlock], snapshot: &WaitSnapshot) -> Deadlocks {
        let shown = |deadlock: &Deadlock| {
            let victim = snapshot.0.get(&deadlock.victim)?;
            Some(DeadlockDoc {
                victim: Text(victim.session),
                lock_name: victim.key.name.clone(),
                since: Rfc3339(victim.since),
                circle: steps(&deadlock.circle),
                circle_length: deadlock.circle.length,
            })
        };
        Deadlocks { deadlocks: found.iter().filter_map(shown).collect() }
    }
}

/// A deadlock.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Deadlock)]
struct DeadlockDoc {
    /// The session whose wait is aborted: the one with the lowest priority, and among these the youngest.
    #[schema(value_type = types::SessionId)]
    victim: Text<SessionId>,
    /// The lock that the victim waits for.
    #[schema(value_type = types::Name)]
    lock_name: Name,
    /// The time since which the victim waits.
    since: Rfc3339,
    circle: Vec<Step>,
    /// The number of sessions in the cycle. Of a long cycle, `circle` has the first.
    circle_length: u32,
}

/// A session and the lock that it waits for. The next session of the list holds this lock or is before it in the queue;
/// the first session follows the last.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = DeadlockStep)]
pub(crate) struct Step {
    #[schema(value_type = types::Label)]
    holder: String,
    #[schema(value_type = types::SessionId)]
    session_id: Text<SessionId>,
    #[schema(value_type = types::Name)]
    waits_for: Name,
}

/// The cycle of a deadlock.
pub(crate) fn steps(circle: &Circle) -> Vec<Step> {
    let step = |step: &CircleStep| Step {
        holder: step.holder.clone(),
        session_id: Text(step.session),
        waits_for: step.key.name.clone(),
    };
    circle.steps.iter().map(step).collect()
}
