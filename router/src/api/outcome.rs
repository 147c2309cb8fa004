//! The refusals for the outcomes of the state machine.

use serde_json::json;
use wardlock_client::internal::{blocked_text, limit_text};
use wardlock_protocol::{Limit, Mode, Outcome};
use wardlock_wire::RequestOutcome;

use super::{
    Code, Problem,
    documents::{common::mode_members, deadlocks::steps},
};

/// The refusal for an outcome that the call does not handle itself. One that the call cannot get is an internal error.
pub(crate) fn refusal(outcome: Outcome) -> Problem {
    match outcome {
        Outcome::Held(by) => {
            let detail = format!("the lock {}, and the request did not wait", blocked_text(&by));
            refused(Code::Held, detail).blocked_by(by)
        }
        Outcome::WaitTimeout(by) => {
            let detail = format!("the wait timed out, and the lock {}", blocked_text(&by));
            refused(Code::WaitTimeout, detail).blocked_by(by)
        }
        Outcome::AlreadyHeld(grant) => {
            let detail = "this session already holds the lock, and locks are not reentrant; use the grant in \
                `lockId`, or release it first";
            refused(Code::AlreadyHeld, detail)
                .with("lockId", grant.lock_id.to_string())
                .with("holder", grant.holder)
                .with("fencingToken", grant.lock_id.token.0)
        }
        Outcome::Mismatch { mode } => {
            let in_tree = matches!(mode, Mode::Tree(_));
            let (mode, permits) = mode_members(mode);
            let detail = match in_tree {
                true => {
                    "a hierarchy uses this name, or one above or below it; send `\"hierarchy\": true`, not in a set, and \
                     not in a session whose own locks conflict with this one"
                }
                false => {
                    "its holders or waiters use another mode, or a plain lock is in use above or below it; request the \
                     same mode, or retry when it is free"
                }
            };
            let problem = refused(Code::ModeMismatch, detail);
            let problem = problem.with("mode", mode).with("permits", permits);
            if in_tree { problem.with("hierarchy", true) } else { problem }
        }
        Outcome::Cancelled => refused(Code::Cancelled, "the same session has cancelled or replaced the request"),
        Outcome::Deadlock(cycle) => {
            let detail = "sessions waited for each other, so this wait was aborted; release what you hold, then retry \
                with backoff";
            refused(Code::Deadlock, detail).with("circle", json!(steps(&cycle))).with("circleLength", cycle.length)
        }
        Outcome::TooOld => refused(Code::RequestTooOld, "the first result is no longer stored; read the current state"),
        Outcome::IdTaken => {
            let detail = "another client has used this Idempotency-Key; choose another";
            refused(Code::IdTaken, detail)
        }
        Outcome::KeyReused => {
            let detail = "this key belongs to another request; choose another key, and use it for retries only";
            refused(Code::KeyReused, detail).with("field", "Idempotency-Key")
        }
        Outcome::Foreign => refused(Code::ForeignLockId, "it was issued for another lock"),
        Outcome::Expired | Outcome::Lapsed => {
            refused(Code::Expired, "its lease or its session expired, the session was closed, or an operator broke it")
        }
        Outcome::Closing | Outcome::Ended => Problem::session_ended().with("success", false),
        Outcome::UnknownSession => Problem::unknown_session().with("success", false),
        Outcome::Limit(limit) => limited(limit).with("success", false),
        Outcome::NotAttached | Outcome::StaleEpoch { .. } | Outcome::StaleTerm => {
            let detail = "the shard was changing its leader or its range; retry";
            refused(Code::Unavailable, detail)
        }
        Outcome::NoInstance => {
            let detail = "the service has no instance with this id";
            refused(Code::NoSuchInstance, detail)
        }
        Outcome::ForeignInstance => {
            let detail = "another session has registered the instance meanwhile";
            refused(Code::ForeignInstance, detail)
        }
        Outcome::Queued { position } => {
            Problem::outcome_unknown("the request was still waiting in the queue at the end of its timeout")
                .with("queuePosition", position)
        }
        Outcome::NoWebhook => refused(Code::NoSuchWebhook, "it never existed, or is deleted"),
        Outcome::Hindered(failure) => {
            let name = failure.key.name.clone();
            refusal(failure.why.into()).with("lockName", name.as_str())
        }
        Outcome::Locked(_) | Outcome::Conflict(_) | Outcome::TxnPending | Outcome::TxnOver => {
            let detail = "a transaction is using it; retry";
            refused(Code::Unavailable, detail)
        }
        Outcome::TooManyJobs => refused(Code::Quota, "the shard has its maximum number of jobs").with("limit", "jobs"),
        Outcome::JobStarting => {
            refused(Code::Starting, "the job is due, and another host may be about to run it; ask again after a pause")
        }
        Outcome::Done
        | Outcome::Unsupported
        | Outcome::Numbered { .. }
        | Outcome::KeyRecorded
        | Outcome::Cleared
        | Outcome::Skipped { .. }
        | Outcome::Reserved
        | Outcome::Claimed(_)
        | Outcome::Transacted { .. }
        | Outcome::Prepared(_)
        | Outcome::Committed { .. }
        | Outcome::WebhookChanged { .. }
        | Outcome::StaleWebhook { .. }
        | Outcome::Granted(_)
        | Outcome::Released
        | Outcome::Renewed(_)
        | Outcome::Broken(_)
        | Outcome::Opened { .. }
        | Outcome::Attached(_)
        | Outcome::AttachedOwned(..)
        | Outcome::Pending { .. }
        | Outcome::Configured(_)
        | Outcome::Created(_)
        | Outcome::Promised(_)
        | Outcome::VersionMismatch { .. }
        | Outcome::NoConfig
        | Outcome::Registered(_)
        | Outcome::InstanceCreated(_)
        | Outcome::Deregistered(_)
        | Outcome::HealthReported { .. }
        | Outcome::Dropped { .. } => Problem::unexpected_answer(),
    }
}

/// A refusal by the state machine, which has `"success": false`.
pub(crate) fn refused(code: Code, detail: impl Into<String>) -> Problem {
    code.because(detail).with("success", false)
}

fn limited(limit: Limit) -> Problem {
    let name = match limit {
        Limit::Field => return Code::InvalidField.because(limit_text(limit)),
        Limit::Holders => "holders",
        Limit::Waiters => "waiters",
        Limit::GrantsPerSession => "grants-per-session",
        Limit::Sessions => "sessions",
        Limit::Configs => "configurations",
        Limit::ConfigBytes => "configuration-bytes",
        Limit::Instances => "instances",
        Limit::InstanceBytes => "instance-bytes",
        Limit::Hooks => "webhooks",
        Limit::HookBytes => "webhook-bytes",
        Limit::Txns => "transactions",
        Limit::TxnBytes => "transaction-bytes",
        Limit::Tokens => "tokens",
    };
    Code::Quota.because(limit_text(limit)).with("limit", name).counted_as(RequestOutcome::at_limit(limit))
}
