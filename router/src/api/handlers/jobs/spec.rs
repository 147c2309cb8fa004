//! The OpenAPI descriptions of the jobs' calls.

use serde_json::{Value, json};

use super::Jobs;
use crate::api::{Code, documents::jobs::JobDoc, openapi::Operation, types::examples::LOCK_ID};

pub(crate) fn start_run(op: Operation) -> Operation {
    op.summary("Starts a run of a job, if one is due")
        .about(
            "Acquire the lock with the job's name first, and hold it during the run. A retry with the same `lockId` \
             gets the same response. Access rules must allow the lock `NAME:once`.",
        )
        .example(json!({"lockId": LOCK_ID, "atLeast": 1800}))
        .writes()
        .succeeds("Run the job, and then report its outcome.")
        .refuses(&[Code::Skipped, Code::ForeignLockId, Code::SessionEnded, Code::UnknownSession])
}

pub(crate) fn finish_run(op: Operation) -> Operation {
    op.summary("Reports the end of a run")
        .about("It changes nothing if the run has already ended. Without it, a run is `lost` when its session ends.")
        .example(json!({"lockId": LOCK_ID, "outcome": "failed", "detail": "exit status 3"}))
        .writes()
        .succeeds("The run has ended.")
}

pub(crate) fn reset_job(op: Operation) -> Operation {
    op.summary("Deletes the record of a job, so that it is due at once")
        .about("It needs the right to break the lock `NAME:once`. A run in progress keeps its lock.")
        .writes()
        .succeeds("The record is deleted.")
        .refuses(&[Code::NoSuchJob])
}

pub(crate) fn get_job(op: Operation) -> Operation {
    op.summary("Shows the last run of a job")
        .reads()
        .answers::<JobDoc<'_>>(200, "The job.", job())
        .refuses(&[Code::NoSuchJob])
}

pub(crate) fn list_jobs(op: Operation) -> Operation {
    op.summary("Lists the jobs")
        .about("Sorted by name, over all shards. A page has at most 500.")
        .example(json!({"prefix": "cron/"}))
        .reads()
        .answers::<Jobs<'_>>(200, "A page.", json!({"jobs": [job()], "next": null}))
}

fn job() -> Value {
    json!({
        "jobName": "cron/report", "host": "web1:812", "startedAt": "2025-12-15T10:00:00.000Z",
        "endedAt": "2025-12-15T10:00:02.000Z", "outcome": "failed", "detail": "exit status 3", "atLeast": 1800,
        "dueAt": "2025-12-15T10:30:00.000Z", "lastSuccessAt": "2025-12-15T09:00:04.000Z", "failures": 1,
        "lastSkip": {"host": "web2:90", "at": "2025-12-15T10:00:03.000Z", "until": "2025-12-15T10:30:00.000Z"},
    })
}
