//! Scheduled jobs: start and finish a run, show, list and reset.

use serde::{Deserialize, Serialize};
use wardlock_client::internal::{lacks_jobs, start_by_lock_delay};
use wardlock_protocol::{
    ClientInfo, Key, KeyTag, Metadata, Name, WallMs,
    internal::{Answer, Command, FinishRun, JOB_NAME_BYTES, JOB_PAGE, JobRecord, Outcome, Query, StartRun, job_key},
};

use super::{page_end, page_size};
use crate::api::{
    Api, Backend, Call, CallResult, Code, Problem, Reply,
    documents::{
        self,
        common::{Rfc3339, SUCCESS},
        jobs::JobDoc,
    },
    input::EmptyRequest,
    outcome,
    types::{self, Optional},
};

#[cfg(test)]
pub(crate) mod spec;

/// A host's request to run a job.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct StartRunRequest {
    /// The host's grant of the lock that has the job's name.
    lock_id: types::LockId,
    at_least: types::AtLeast,
}

/// The end of a run.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct FinishRunRequest {
    /// The grant with which the run was started.
    lock_id: types::LockId,
    outcome: types::RunOutcome,
    /// A note for operators, such as an exit status.
    detail: Option<types::Label>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ListJobsRequest {
    /// Only names with this prefix.
    prefix: Option<types::Prefix>,
    after: Option<types::PageCursor>,
    limit: Option<types::Limit>,
}

impl<B: Backend> Api<B> {
    pub(crate) async fn start_run(&self, name: Name, request: StartRunRequest, call: &Call<'_>) -> CallResult {
        let ask = StartRun { key: record_key(&name)?, lock_id: request.lock_id.0, at_least: request.at_least.0 };
        if ask.lock_id.tag != KeyTag::of(&Key::lock(name)) {
            return Err(call.refusal(Outcome::Foreign));
        }
        let answer = self.backend().execute(Command::StartRun(ask.clone()), call.timeout).await;
        let outcome = if lacks_jobs(&answer) { self.start_without_record(ask, call).await? } else { answer? };
        match outcome {
            Outcome::Done => Reply::ok(&SUCCESS),
            Outcome::Skipped { until, job } => Err(skipped(Some(until), job.as_deref())),
            Outcome::Held(by) => Err(skipped(by.lock_delay_until, None)),
            other => Err(call.refusal(other)),
        }
    }

    async fn start_without_record(&self, ask: StartRun, call: &Call<'_>) -> Result<Outcome, Problem> {
        let query = Query::Session { session: ask.lock_id.session };
        let Answer::Session(Ok(session)) = self.backend().query(query, call.timeout).await? else {
            return Err(Problem::session_ended());
        };
        let holder = ClientInfo { client_id: session.client_id, ttl: session.ttl, metadata: Metadata::new() };
        Ok(start_by_lock_delay(ask, holder, |command| self.backend().execute(command, call.timeout)).await?)
    }

    pub(crate) async fn finish_run(&self, name: Name, request: FinishRunRequest, call: &Call<'_>) -> CallResult {
        let report = FinishRun {
            key: record_key(&name)?,
            lock_id: request.lock_id.0,
            outcome: request.outcome.0,
            detail: request.detail.value().unwrap_or_default(),
        };
        let answer = self.backend().execute(Command::FinishRun(report), call.timeout).await;
        match if lacks_jobs(&answer) { Outcome::Done } else { answer? } {
            Outcome::Done => Reply::ok(&SUCCESS),
            other => Err(call.refusal(other)),
        }
    }

    pub(crate) async fn reset_job(&self, name: Name, _: EmptyRequest, call: &Call<'_>) -> CallResult {
        let command = Command::Break { key: record_key(&name)?, reason: "the job is reset".to_owned() };
        match self.backend().execute(command, call.timeout).await? {
            Outcome::Broken(grants) if grants.is_empty() => Err(no_such_job(&name)),
            Outcome::Broken(_) | Outcome::Cleared => Reply::ok(&SUCCESS),
            other => Err(call.refusal(other)),
        }
    }

    pub(crate) async fn get_job(&self, name: Name, _: EmptyRequest, call: &Call<'_>) -> CallResult {
        let first = self.jobs(Query::Jobs { prefix: name.to_string(), after: None, limit: 1 }, call).await?;
        let job = first.first().filter(|job| job.name == name).ok_or_else(|| no_such_job(&name))?;
        Reply::ok(&JobDoc::from(job))
    }

    pub(crate) async fn list_jobs(&self, request: ListJobsRequest, call: &Call<'_>) -> CallResult {
        let prefix = request.prefix.value().unwrap_or_default();
        let limit = page_size(request.limit).min(JOB_PAGE as u32);
        let jobs = self.jobs(Query::Jobs { prefix, after: request.after.value(), limit }, call).await?;
        let next = page_end(&jobs, limit).map(|last| &last.name);
        Reply::ok(&Jobs { jobs: jobs.iter().map(JobDoc::from).collect(), next })
    }

    async fn jobs(&self, query: Query, call: &Call<'_>) -> Result<Vec<JobRecord>, Problem> {
        match self.backend().query(query, call.timeout).await? {
            Answer::Jobs(jobs) => Ok(jobs),
            _ => Err(Problem::unexpected_answer()),
        }
    }
}

fn record_key(job: &Name) -> Result<Key, Problem> {
    let too_long = || Code::InvalidName.because(format!("the name of a job may have at most {JOB_NAME_BYTES} bytes"));
    job_key(job).ok_or_else(too_long)
}

fn no_such_job(name: &Name) -> Problem {
    Code::NoSuchJob.because(format!("job {:?} has no record", name.as_str()))
}

fn skipped(until: Option<WallMs>, job: Option<&JobRecord>) -> Problem {
    let time = |at| Rfc3339(at).text().to_string();
    let last = job.map(|job| format!(" at {} on {:?}", time(job.started), job.host)).unwrap_or_default();
    let due = until.map(|until| format!(", and is due again at {}", time(until))).unwrap_or_default();
    let problem = outcome::refused(Code::Skipped, format!("the job has already run{last}{due}"));
    problem.with("dueAt", until.map(time)).with("job", job.map(documents::job))
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = JobList))]
pub(crate) struct Jobs<'a> {
    jobs: Vec<JobDoc<'a>>,
    /// Pass this as `after` to get the next page. Null on the last page.
    #[cfg_attr(test, schema(required, value_type = Option<types::Name>))]
    next: Option<&'a Name>,
}
