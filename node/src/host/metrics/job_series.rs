//! The series of a shard's scheduled jobs. Their number is limited, so the jobs that need attention come first.

use std::{ops::Deref, time::Duration};

use wardlock_machine::Machine;
use wardlock_protocol::{JobRecord, Millis, Name, RunOutcome, WallMs};

use crate::{
    host::context::Context,
    metrics::{OTHER_JOBS, Sample},
};

/// Maximum number of a shard's jobs that have series of their own.
const JOB_SERIES: usize = 500;
/// How long a job that a host has given back may wait for another host, before that counts as a failure.
const HANDOVER: Millis = Millis(3_000);

/// The values of one job, or the highest of several.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Values {
    failures: u32,
    success_age: Duration,
    /// The length of a run that keeps the next one from starting, or else zero.
    overrun: Duration,
}

impl Values {
    fn of(job: &JobRecord, now: WallMs) -> Values {
        let is_in_handover =
            job.outcome == RunOutcome::NotStarted && job.ended.is_some_and(|at| now < at.after(HANDOVER));
        let age = |at: WallMs| Duration::from_millis(now.0.saturating_sub(at.0));
        Values {
            failures: job.failures.saturating_sub(is_in_handover.into()),
            success_age: age(job.succeeded.unwrap_or(job.created)),
            overrun: if job.overruns() { age(job.started) } else { Duration::ZERO },
        }
    }

    fn max(self, other: Values) -> Values {
        Values {
            failures: self.failures.max(other.failures),
            success_age: self.success_age.max(other.success_age),
            overrun: self.overrun.max(other.overrun),
        }
    }
}

/// Adds the jobs of a shard that this node leads.
pub(super) fn sample_jobs(cx: &Context, sample: &mut Sample, machine: &Machine) {
    let (named, others) = select(machine.job_records(), cx.parts.clock.wall());
    let named = named.iter().map(|(name, values)| (name.as_str(), *values));
    for (name, values) in named.chain(others.map(|values| (OTHER_JOBS, values))) {
        let labels = [("name", name)];
        sample.max("wardlock_job_failures", &labels, values.failures.into());
        sample.max("wardlock_job_success_age_seconds", &labels, values.success_age.as_secs_f64());
        sample.max("wardlock_job_overrun_seconds", &labels, values.overrun.as_secs_f64());
    }
}

/// The jobs that get series, and the values of the failing and overdue ones that get none.
fn select(
    jobs: impl Iterator<Item = impl Deref<Target = JobRecord>>,
    now: WallMs,
) -> (Vec<(Name, Values)>, Option<Values>) {
    let (mut failing, mut overdue, mut healthy) = (Vec::new(), Vec::new(), Vec::new());
    for job in jobs {
        let values = Values::of(&job, now);
        if values.failures > 0 || job.overruns() {
            failing.push((job, values));
        } else if job.is_overdue(now) {
            overdue.push((job, values));
        } else if healthy.len() < JOB_SERIES {
            healthy.push((job, values));
        }
    }
    let others = failing.iter().chain(&overdue).skip(JOB_SERIES).map(|(_, values)| *values).reduce(Values::max);
    let named = failing.into_iter().chain(overdue).chain(healthy).take(JOB_SERIES);
    (named.map(|(job, values)| (job.name.clone(), values)).collect(), others)
}

#[cfg(test)]
mod tests {
    use wardlock_protocol::Skip;

    use super::*;

    const NOW: WallMs = WallMs(1 << 40);

    fn job(name: &str, age: u64, failures: u32) -> JobRecord {
        let started = WallMs(NOW.0 - age);
        JobRecord {
            name: Name::new(name).unwrap(),
            host: String::new(),
            started,
            at_least: Millis(60_000),
            outcome: if failures > 0 { RunOutcome::Failed } else { RunOutcome::Succeeded },
            ended: Some(started),
            detail: String::new(),
            created: started,
            succeeded: None,
            failures,
            skipped: None,
        }
    }

    fn tenants(failures: u32) -> Vec<JobRecord> {
        (0..4_000).map(|number| job(&format!("billing/tenant-{number}"), 0, failures)).collect()
    }

    #[test]
    fn failing_and_overdue_jobs_get_series_beside_thousands_of_healthy_ones() {
        let late = [job("cron/backup", 120_001, 0), job("cron/report", 0, 1)];
        let (named, others) = select(tenants(0).iter().chain(&late), NOW);
        assert_eq!([named[0].0.as_str(), named[1].0.as_str()], ["cron/report", "cron/backup"]);
        assert_eq!((named.len(), others), (JOB_SERIES, None));
    }

    #[test]
    fn a_run_that_blocks_the_next_one_gets_a_series_with_its_length() {
        let skipped = Some(Skip { host: String::new(), at: NOW, until: NOW });
        let hanging = JobRecord { outcome: RunOutcome::Running, skipped, ..job("cron/report", 61_000, 0) };
        let (named, _) = select(tenants(0).iter().chain([&hanging]), NOW);
        assert_eq!([named[0].1.overrun, named[1].1.overrun], [Duration::from_secs(61), Duration::ZERO]);
    }

    #[test]
    fn failures_beyond_the_limit_share_a_series() {
        let (named, others) = select(tenants(1).iter().chain([&job("cron/report", 0, 7)]), NOW);
        assert_eq!((named.len(), others.unwrap().failures), (JOB_SERIES, 7));
    }

    #[test]
    fn a_job_that_was_given_back_fails_only_if_no_host_takes_it() {
        let given_back = |age| JobRecord { outcome: RunOutcome::NotStarted, ..job("job", age, 1) };
        assert_eq!([HANDOVER.0 - 1, HANDOVER.0].map(|age| Values::of(&given_back(age), NOW).failures), [0, 1]);
    }
}
