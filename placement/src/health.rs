//! The record of each node's health, from which the planner and `wardlock doctor` draw the same conclusions.
//!
//! Every node reports its [`Condition`] to all others about once a second, so a new placement leader has the record
//! already. Times are those of the caller's clock.
//!
//! # Invariants
//! 1. A single slow report has no effect.
//! 2. A node comes to be avoided for being slow or unstable only if it stands out, because otherwise no other node is
//!    better.
//! 3. A node stays avoided for a while after its last symptom, and twice as long after each relapse. So a node that is
//!    slow only while it leads does not get its leaderships back and forth.
//! 4. A distant node stays avoided while it is distant. When the others need it for a majority, they report the same round
//!    trip, but they are still nearer to the clients.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::ids::NodeId;

/// The number of reports that are kept of each node, and how many of them must show a symptom.
const REPORTS: usize = 8;
const SLOW_REPORTS: usize = 5;
/// The reports of a node that has been silent for this long no longer count.
const FRESH: Duration = Duration::from_secs(10);
/// A node stands out if it is this many times as slow as most others.
const OUTLIER: u32 = 3;
/// A node is unstable after this many interruptions within this time.
const INTERRUPTIONS: usize = 3;
const INTERRUPTIONS_WITHIN: Duration = Duration::from_secs(120);
/// How long a node stays avoided the first time.
const HOLD: Duration = Duration::from_secs(15);

/// A node's measurements of itself since its last report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The longest time for which its main thread did not run when it should have.
    pub stall: Duration,
    /// The typical time of a commit to its disk.
    pub fsync: Duration,
    /// The round trip within which a majority of the nodes answers it.
    pub round_trip: Duration,
    /// Whether its disk is nearly full.
    pub is_disk_low: bool,
    /// A random number that changes at each interruption: a start, a long stall, or the loss of its peers.
    pub epoch: u64,
    /// Whether it stops on purpose. The next start is then no interruption.
    pub is_stopping: bool,
}

/// The delays from which a node counts as slow.
#[derive(Clone, Copy, Debug)]
pub struct Thresholds {
    /// For [`Condition::stall`].
    pub stall: Duration,
    /// For [`Condition::fsync`] and [`Condition::round_trip`].
    pub latency: Duration,
    /// The longest that a node stays avoided after its last symptom.
    pub hold: Duration,
}

/// A reason why a node serves badly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    /// It stalls for this long again and again.
    Stalls(Duration),
    /// Its commits take this long.
    SlowDisk(Duration),
    /// Its round trips take this long.
    SlowNetwork(Duration),
    /// Its disk is nearly full.
    DiskLow,
    /// It was interrupted this often lately.
    Unstable(usize),
}

/// The conclusion about a node with a present or recent symptom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// The symptom.
    pub symptom: Symptom,
    /// Whether it still shows.
    pub is_present: bool,
    /// Whether the node should lead nothing, and get no replica that another node can take.
    pub is_avoided: bool,
}

/// The recent conditions of all nodes.
#[derive(Debug)]
pub struct HealthRecord {
    thresholds: Thresholds,
    nodes: BTreeMap<NodeId, History>,
}

#[derive(Debug, Default)]
struct History {
    /// The newest first.
    reports: VecDeque<Condition>,
    heard: Duration,
    interruptions: VecDeque<Duration>,
    hold: Option<Hold>,
}

/// The last period in which a node was avoided.
#[derive(Clone, Copy, Debug)]
struct Hold {
    symptom: Symptom,
    length: Duration,
    until: Duration,
}

impl History {
    fn is_fresh(&self, now: Duration) -> bool {
        now.saturating_sub(self.heard) < FRESH
    }

    /// The delay that most reports reach (invariant 1).
    fn lasting(&self, delay: fn(&Condition) -> Duration) -> Duration {
        let mut delays: Vec<Duration> = self.reports.iter().map(delay).collect();
        delays.sort_unstable();
        delays.into_iter().nth_back(SLOW_REPORTS - 1).unwrap_or_default()
    }

    /// The long round trip for which this node is avoided, unless that has since halved or ended (invariant 4).
    fn still_distant(&self, threshold: Duration, now: Duration) -> Option<Symptom> {
        let held = self.hold.filter(|hold| now < hold.until)?.symptom;
        let round_trip = self.lasting(|condition| condition.round_trip);
        matches!(held, Symptom::SlowNetwork(before) if round_trip >= threshold.max(before / 2)).then_some(held)
    }

    fn interruptions(&self, now: Duration) -> usize {
        self.interruptions.iter().filter(|at| now.saturating_sub(**at) < INTERRUPTIONS_WITHIN).count()
    }
}

impl HealthRecord {
    /// A record without nodes.
    pub fn new(thresholds: Thresholds) -> HealthRecord {
        HealthRecord { thresholds, nodes: BTreeMap::new() }
    }

    /// Takes a node's report.
    pub fn note(&mut self, node: NodeId, condition: Condition, now: Duration) {
        let history = self.nodes.entry(node).or_default();
        if history.reports.front().is_some_and(|last| last.epoch != condition.epoch && !last.is_stopping) {
            history.interruptions.truncate(REPORTS - 1);
            history.interruptions.push_front(now);
        }
        history.reports.truncate(if history.is_fresh(now) { REPORTS - 1 } else { 0 });
        history.reports.push_front(condition);
        history.heard = now;
        let still_distant = history.still_distant(self.thresholds.latency, now);
        let standing_out = self.symptom(node, now).filter(|(_, stands_out)| *stands_out).map(|(symptom, _)| symptom);
        if let Some(symptom) = standing_out.or(still_distant) {
            self.avoid(node, symptom, now);
        }
    }

    /// Forgets the nodes that are no members.
    pub fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.nodes.retain(|node, _| is_member(*node));
    }

    /// The time of a commit in the last report of a node, if that is recent.
    pub fn fsync(&self, node: NodeId, now: Duration) -> Option<Duration> {
        let history = self.nodes.get(&node).filter(|history| history.is_fresh(now))?;
        history.reports.front().map(|condition| condition.fsync)
    }

    /// The nodes that stand out now. Any other node serves better, even if it is still avoided (invariant 3).
    pub fn outliers(&self, now: Duration) -> BTreeSet<NodeId> {
        self.nodes.keys().copied().filter(|node| matches!(self.symptom(*node, now), Some((_, true)))).collect()
    }

    /// The nodes that have a symptom, or are still avoided because of one.
    pub fn troubles(&self, now: Duration) -> BTreeMap<NodeId, Trouble> {
        let trouble = |(&node, history): (&NodeId, &History)| {
            let (present, stands_out) = self.symptom(node, now).unzip();
            // Only its reports extend a hold, and a node that comes and goes may be silent for longer than a short one.
            let held = history.hold.filter(|hold| now < hold.until || stands_out == Some(true));
            let held = held.map(|hold| hold.symptom);
            Some((
                node,
                Trouble { symptom: present.or(held)?, is_present: present.is_some(), is_avoided: held.is_some() },
            ))
        };
        self.nodes.iter().filter_map(trouble).collect()
    }

    /// The node's gravest symptom, and whether it stands out (invariant 2).
    fn symptom(&self, node: NodeId, now: Duration) -> Option<(Symptom, bool)> {
        let history = self.nodes.get(&node).filter(|history| history.is_fresh(now))?;
        let others = || self.nodes.iter().filter(|(id, other)| **id != node && other.is_fresh(now)).map(|it| it.1);
        let slow = |delay: fn(&Condition) -> Duration, threshold: Duration, symptom: fn(Duration) -> Symptom| {
            let own = Some(history.lasting(delay)).filter(|own| *own >= threshold)?;
            // The others may have made too few reports for a lasting delay.
            let usual = |other: &History| upper_median(other.reports.iter().map(delay));
            let usual = upper_median(others().filter_map(usual));
            Some((symptom(own), usual.is_some_and(|usual| own / OUTLIER >= usual)))
        };
        let interruptions = history.interruptions(now);
        let is_unstable = interruptions >= INTERRUPTIONS
            && upper_median(others().map(|other| other.interruptions(now)))
                .is_some_and(|usual| interruptions > 2 * usual);
        let symptoms = [
            slow(|condition| condition.stall, self.thresholds.stall, Symptom::Stalls),
            slow(|condition| condition.fsync, self.thresholds.latency, Symptom::SlowDisk),
            slow(|condition| condition.round_trip, self.thresholds.latency, Symptom::SlowNetwork),
            is_unstable.then_some((Symptom::Unstable(interruptions), true)),
            history.reports.front().filter(|last| last.is_disk_low).map(|_| (Symptom::DiskLow, true)),
        ];
        symptoms.into_iter().flatten().min_by_key(|(_, stands_out)| !stands_out)
    }

    /// Invariant 3.
    fn avoid(&mut self, node: NodeId, symptom: Symptom, now: Duration) {
        let longest = self.thresholds.hold;
        let hold = &mut self.nodes.entry(node).or_default().hold;
        let length = match *hold {
            Some(last) if now < last.until => last.length,
            Some(last) if now < last.until + longest => 2 * last.length,
            _ => HOLD,
        };
        let length = length.min(longest);
        *hold = Some(Hold { symptom, length, until: now + length });
    }
}

fn upper_median<T: Ord>(values: impl Iterator<Item = T>) -> Option<T> {
    let mut values: Vec<T> = values.collect();
    values.sort_unstable();
    let middle = values.len() / 2;
    values.into_iter().nth(middle)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: Duration = Duration::from_millis(120);

    /// The record of three nodes, and its clock.
    struct Three {
        record: HealthRecord,
        now: Duration,
    }

    impl Three {
        fn new() -> Three {
            let thresholds = Thresholds { stall: SLOW / 2, latency: SLOW, hold: Duration::from_secs(50) };
            Three { record: HealthRecord::new(thresholds), now: Duration::ZERO }
        }

        /// Lets all nodes report for some seconds. Returns in how many of them node 3 was avoided.
        fn run(&mut self, seconds: usize, others: Condition, third: Condition) -> usize {
            let second = |_: &usize| {
                self.now += Duration::from_secs(1);
                for (node, condition) in [(1, others), (2, others), (3, third)] {
                    self.record.note(NodeId(node), condition, self.now);
                }
                self.third().is_some_and(|trouble| trouble.is_avoided)
            };
            (0..seconds).filter(second).count()
        }

        fn third(&self) -> Option<Trouble> {
            self.record.troubles(self.now).remove(&NodeId(3))
        }
    }

    #[test]
    fn a_node_is_avoided_for_a_lasting_symptom_that_the_others_lack() {
        let well = Condition::default();
        for (slow, symptom) in [
            (Condition { stall: SLOW, ..well }, Symptom::Stalls(SLOW)),
            (Condition { fsync: SLOW, ..well }, Symptom::SlowDisk(SLOW)),
            (Condition { round_trip: SLOW, ..well }, Symptom::SlowNetwork(SLOW)),
        ] {
            let mut three = Three::new();
            assert_eq!(three.run(4, well, slow), 0);
            assert_eq!(three.run(1, well, slow), 1);
            assert_eq!(three.third(), Some(Trouble { symptom, is_present: true, is_avoided: true }));
            assert_eq!(three.record.outliers(three.now), BTreeSet::from([NodeId(3)]));
            assert_eq!(three.run(4, well, well), 4);
            assert_eq!(three.record.outliers(three.now), BTreeSet::new());

            let mut three = Three::new();
            assert_eq!(three.run(20, slow, slow), 0);
            assert_eq!(three.third(), Some(Trouble { symptom, is_present: true, is_avoided: false }));
        }
    }

    #[test]
    fn a_distant_node_stays_avoided_when_the_others_come_to_depend_on_it() {
        let (mut three, well) = (Three::new(), Condition::default());
        let distant = Condition { round_trip: 3 * SLOW, ..well };
        three.run(5, well, distant);
        assert_eq!(three.run(100, distant, distant), 100);
        assert_eq!(three.record.outliers(three.now), BTreeSet::new());
        let nearer = Condition { round_trip: SLOW, ..well };
        assert_eq!(three.run(100, nearer, nearer), 17);
    }

    #[test]
    fn a_short_hold_does_not_end_between_two_reports() {
        let (mut three, well) = (Three::new(), Condition::default());
        three.record.thresholds.hold = Duration::from_secs(3);
        three.run(1, well, Condition { is_disk_low: true, ..well });
        three.now += Duration::from_secs(5);
        assert!(three.third().is_some_and(|trouble| trouble.is_avoided));
        assert_eq!(three.run(1, well, well), 0);
    }

    #[test]
    fn each_relapse_doubles_the_time_for_which_a_node_is_avoided() {
        let (mut three, well) = (Three::new(), Condition::default());
        let mut relapse = |recovery| {
            three.run(1, well, Condition { is_disk_low: true, ..well });
            1 + three.run(recovery, well, well)
        };
        assert_eq!([40, 60, 200, 40].map(&mut relapse), [15, 30, 50, 15]);
        assert_eq!(three.third(), None);
    }

    #[test]
    fn a_node_is_unstable_if_only_it_is_interrupted_and_not_on_purpose() {
        let avoided = |others_too: bool, is_stopping| {
            let mut three = Three::new();
            let interrupt = |epoch| {
                let third = Condition { epoch, is_stopping, ..Condition::default() };
                three.run(5, if others_too { third } else { Condition::default() }, third)
            };
            [0, 1, 2, 3].map(interrupt)
        };
        assert_eq!(avoided(false, false), [0, 0, 0, 5]);
        assert_eq!(avoided(true, false), [0; 4]);
        assert_eq!(avoided(false, true), [0; 4]);
    }
}
