//! Counts the failures of each step, and prints the table of all steps.

use std::{
    collections::BTreeMap,
    fmt,
    ops::Range,
    time::{Duration, SystemTime},
};

use anyhow::{Error, Result};
use tokio::time::Instant;

use super::steps::Step;

const HEADINGS: [&str; 9] = [
    "step",
    "failed calls",
    "failed HTTP writes",
    "lost locks",
    "lost places",
    "gaps",
    "longest pause",
    "all back after",
    "result",
];

/// The clients' calls, losses and longest pause during one step.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) calls: Attempts,
    pub(super) writes: Attempts,
    pub(super) lost_locks: usize,
    pub(super) lost_places: usize,
    /// The longest time that a client has needed to acquire and release a free lock, with all its failed attempts.
    pub(super) longest_pause: Duration,
    /// The gaps of the watches on names without events.
    pub(super) gaps: usize,
    /// The failed acquires of each client, with or without a deadline.
    pub(super) failed_acquires: BTreeMap<String, usize>,
    /// The orders that have called their free lock busy.
    pub(super) false_busy: usize,
    /// The longest time by which an order has outlasted its deadline, and its client.
    pub(super) latest_order: (Duration, String),
    /// The last time at which a client began an order that failed, or still lacked its long lock, and that client.
    pub(super) last_trouble: Option<(Instant, String)>,
}

impl Tally {
    pub(super) fn count_order(&mut self, client: &str, began: Instant, outcome: &str, delay: Duration) {
        if delay > self.latest_order.0 {
            self.latest_order = (delay, client.to_owned());
        }
        if outcome != "done" {
            self.count_failed_acquire(client);
            self.false_busy += usize::from(matches!(outcome, "wait-timeout" | "held"));
            self.note_trouble(client, began);
        }
    }

    pub(super) fn count_failed_acquire(&mut self, client: &str) {
        *self.failed_acquires.entry(client.to_owned()).or_default() += 1;
    }

    pub(super) fn note_trouble(&mut self, client: &str, at: Instant) {
        self.last_trouble = self.last_trouble.take().max(Some((at, client.to_owned())));
    }
}

#[derive(Default)]
pub(super) struct Attempts {
    total: usize,
    /// The number of failures of each caller, and its first error.
    failures: BTreeMap<String, (usize, String)>,
}

impl Attempts {
    /// Counts an attempt, and returns its result if it has succeeded.
    pub(super) fn count<T>(&mut self, caller: &str, result: Result<T>) -> Option<T> {
        self.total += 1;
        if let Err(error) = &result {
            self.failures.entry(caller.to_owned()).or_insert_with(|| (0, format!("{error:#}"))).0 += 1;
        }
        result.ok()
    }

    fn failed(&self) -> usize {
        self.failures.values().map(|(count, _)| count).sum()
    }
}

impl fmt::Display for Attempts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.failed(), self.total)
    }
}

pub(super) struct Row {
    pub(super) step: Step,
    /// From the start of the step until the suite stops observing it.
    pub(super) time: Range<SystemTime>,
    pub(super) tally: Tally,
    /// The time after the step at which all shards and routers served again.
    pub(super) returned: Instant,
    /// The time from the end of the step until everything worked again, if it did.
    pub(super) recovery: Option<Duration>,
    pub(super) problems: Vec<Error>,
}

impl Row {
    pub(super) fn has_passed(&self) -> bool {
        let has_losses = self.has_cost_the_clients() || self.tally.writes.failed() > 0;
        self.problems.is_empty() && !(has_losses && self.step.is_planned())
    }

    /// Returns whether a shipped client has failed a call or lost something, although it retries.
    pub(super) fn has_cost_the_clients(&self) -> bool {
        self.tally.calls.failed() + self.tally.lost_locks + self.tally.lost_places + self.tally.gaps > 0
    }

    fn cells(&self) -> [String; HEADINGS.len()] {
        let seconds = |duration: Duration| format!("{:.2} s", duration.as_secs_f64());
        [
            self.step.to_string(),
            self.tally.calls.to_string(),
            self.tally.writes.to_string(),
            self.tally.lost_locks.to_string(),
            self.tally.lost_places.to_string(),
            self.tally.gaps.to_string(),
            seconds(self.tally.longest_pause),
            self.recovery.map_or("never".to_owned(), seconds),
            if self.has_passed() { "passed" } else { "FAILED" }.to_owned(),
        ]
    }

    fn explanation(&self) -> String {
        let problems = self.problems.iter().map(|problem| format!("{problem:#}"));
        let failures = self.tally.calls.failures.iter().chain(&self.tally.writes.failures);
        let failures = failures.map(|(caller, (count, first))| format!("{caller}: {count} failed, first with {first}"));
        let lines: String = problems.chain(failures).map(|line| format!("    {:.400}\n", line.trim_end())).collect();
        format!("FAILED {}\n{lines}\n", self.step)
    }
}

/// Returns the errors of the failed steps, and the table of all steps.
pub(super) fn render(rows: &[Row]) -> String {
    let explanations: String = rows.iter().filter(|row| !row.has_passed()).map(Row::explanation).collect();
    explanations + &table(HEADINGS, rows.iter().map(Row::cells).collect())
}

/// Returns a table in Markdown, with aligned columns.
pub(super) fn table<const N: usize>(headings: [&str; N], mut rows: Vec<[String; N]>) -> String {
    rows.insert(0, headings.map(str::to_owned));
    let widths: [usize; N] = std::array::from_fn(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0));
    rows.insert(1, widths.map(|width| "-".repeat(width)));
    let line = |row: &[String; N]| {
        let cells: Vec<_> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        format!("| {} |\n", cells.join(" | "))
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    fn row(step: Step) -> Row {
        let time = SystemTime::UNIX_EPOCH..SystemTime::UNIX_EPOCH;
        let (returned, recovery) = (Instant::now(), Some(Duration::ZERO));
        Row { step, time, tally: Tally::default(), returned, recovery, problems: Vec::new() }
    }

    #[test]
    fn only_a_fault_may_cost_something() {
        let losses: [fn(&mut Tally); 5] = [
            |tally| _ = tally.calls.count::<()>("go", Err(anyhow!("unavailable"))),
            |tally| _ = tally.writes.count::<()>("http", Err(anyhow!("reset"))),
            |tally| tally.lost_locks += 1,
            |tally| tally.lost_places += 1,
            |tally| tally.gaps += 1,
        ];
        for lose in losses {
            let (mut planned, mut fault) = (row(Step::AddRouter), row(Step::BreakNat));
            assert!(planned.has_passed());
            lose(&mut planned.tally);
            lose(&mut fault.tally);
            assert!(!planned.has_passed());
            assert!(fault.has_passed());
        }
    }

    #[test]
    fn a_fault_fails_if_something_does_not_return() {
        let row = Row { recovery: None, problems: vec![anyhow!("a cache is stale")], ..row(Step::LoseMajority) };
        assert!(!row.has_passed());
        assert!(render(&[row]).contains("a cache is stale"));
    }
}
