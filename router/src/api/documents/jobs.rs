//! Documents of scheduled jobs.

use serde::Serialize;
use wardlock_protocol::{JobRecord, Name, Skip, WallMs};

use crate::api::documents::common::{Rfc3339, Seconds};
#[cfg(test)]
use crate::api::types;

/// A job with its last run.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Job))]
#[serde(rename_all = "camelCase")]
pub(crate) struct JobDoc<'a> {
    #[cfg_attr(test, schema(value_type = types::Name))]
    job_name: &'a Name,
    /// The client id of the last run.
    host: &'a str,
    started_at: Rfc3339,
    #[cfg_attr(test, schema(required))]
    ended_at: Option<Rfc3339>,
    /// `starting`, `running`, an outcome that a client has reported, or `unknown` after a run by a client up to 0.4.0.
    outcome: &'static str,
    #[cfg_attr(test, schema(required))]
    detail: Option<&'a str>,
    at_least: Seconds,
    /// The time at which a run is due by `atLeast`. Each caller's own minimum decides.
    due_at: Rfc3339,
    #[cfg_attr(test, schema(required))]
    last_success_at: Option<Rfc3339>,
    /// The number of runs since then that have failed, timed out or were lost. One that is `not-started` counts, too.
    failures: u32,
    /// Whether `failures` is above zero.
    failing: bool,
    /// Whether `dueAt` is more than `atLeast` ago.
    overdue: bool,
    #[cfg_attr(test, schema(required))]
    last_skip: Option<SkipDoc<'a>>,
}

/// The last caller since the last run that came too early, or while that run still held the lock.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = JobSkip))]
struct SkipDoc<'a> {
    host: &'a str,
    at: Rfc3339,
    until: Rfc3339,
}

impl<'a> JobDoc<'a> {
    pub(crate) fn new(job: &'a JobRecord, now: WallMs) -> JobDoc<'a> {
        let skip = |Skip { host, at, until }: &'a Skip| SkipDoc { host, at: Rfc3339(*at), until: Rfc3339(*until) };
        JobDoc {
            job_name: &job.name,
            host: &job.host,
            started_at: Rfc3339(job.started),
            ended_at: job.ended.map(Rfc3339),
            outcome: job.outcome.name(),
            detail: Some(job.detail.as_str()).filter(|detail| !detail.is_empty()),
            at_least: Seconds(job.at_least),
            due_at: Rfc3339(job.due()),
            last_success_at: job.succeeded.map(Rfc3339),
            failures: job.failures,
            failing: job.is_failing(),
            overdue: job.is_overdue(now),
            last_skip: job.skipped.as_ref().map(skip),
        }
    }
}
