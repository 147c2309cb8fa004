//! Reports the commands that are refused on a held key, in the log, the metrics and `wardlock doctor`.
//!
//! Such a command is often the renewal of a library whose `SET NX` was granted. The key then expires, and a program that
//! ignores the error works on beside the next holder.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{sync::Semaphore, time::Instant};
use wardlock_protocol::{Name, limits};

use super::{
    command::lowercase,
    resp,
    scripts::{Scripts, sha1},
};
use crate::findings::{Finding, Findings};

const COUNTER: &str = "wardlock_redis_held_key_refusals_total";
/// The time for which `doctor` shows a refusal, and the maximum number that it shows for one gateway.
const SHOWN_FOR: Duration = Duration::from_secs(3_600);
const SHOWN: usize = 4;
/// In one period the log gets this many lines, all different, so that a frequent refusal does not hide a rare one.
const LOG_PERIOD: Duration = Duration::from_secs(60);
const LOG_LINES: usize = 30;
/// The time in which a client sends a script's source after `NOSCRIPT`, and the maximum number of such waits.
const LOAD_TIME: Duration = Duration::from_secs(1);
const LOAD_WAITS: usize = 256;

/// The commands whose first argument is no key, but may be a secret or look like the name of a lock.
const KEYLESS: &str = "acl auth client cluster command config debug echo function hello info keys ping psubscribe \
    publish punsubscribe scan script select ssubscribe subscribe unsubscribe wait";

/// A command as a report names it.
pub(super) struct Subject {
    command: String,
    /// A script's source or SHA-1. Most commands are never reported, so nothing is hashed yet.
    script: Option<Vec<u8>>,
}

pub(super) struct Refusals {
    findings: Findings,
    /// The lines of the last period with their times, and the number suppressed since the last one.
    logged: Mutex<(Vec<(String, Instant)>, u64)>,
    load_waits: Arc<Semaphore>,
}

impl Subject {
    pub(super) fn of(name: &str, arguments: &[&[u8]]) -> Subject {
        let script = arguments.first().filter(|_| name.starts_with("eval")).map(|script| script.to_vec());
        Subject { command: name.to_ascii_uppercase(), script }
    }

    fn sha(&self) -> Option<String> {
        self.script.as_deref().map(if self.command.starts_with("EVALSHA") { lowercase } else { sha1 })
    }
}

/// The keys of a refused command. Of a command that is no script, only the first argument counts.
pub(super) fn keys(name: &str, arguments: &[&[u8]]) -> Vec<Name> {
    let (count, keys) = match (name.trim_end_matches("_ro"), arguments) {
        ("eval" | "evalsha" | "fcall", [_, count, rest @ ..]) => {
            (resp::integer(count).unwrap_or(1).clamp(0, limits::SET as i64) as usize, rest)
        }
        _ => (usize::from(!KEYLESS.split(' ').any(|keyless| keyless == name)), arguments),
    };
    keys.iter().take(count).filter_map(|key| Name::new(str::from_utf8(key).ok()?).ok()).collect()
}

impl Refusals {
    pub(super) fn new() -> Arc<Refusals> {
        metrics::counter!(COUNTER).increment(0);
        let load_waits = Arc::new(Semaphore::new(LOAD_WAITS));
        Arc::new(Refusals { findings: Findings::default(), logged: Mutex::default(), load_waits })
    }

    /// The findings of the latest refusals.
    pub(super) fn findings(&self) -> Vec<Finding> {
        self.findings.collect().into_iter().rev().take(SHOWN).collect()
    }

    /// Reports that `client` got `error` for a command on the held `key`.
    pub(super) fn report(
        self: &Arc<Self>,
        subject: Subject,
        key: Name,
        client: &str,
        error: &str,
        scripts: &Arc<Scripts>,
    ) {
        let Some(sha) = subject.sha().filter(|_| error.starts_with("NOSCRIPT")) else {
            return self.record(&subject, &key, client, error);
        };
        // A new spelling of a known script gets this error, too. The `SCRIPT LOAD` that tells them apart names no key.
        let Ok(permit) = Arc::clone(&self.load_waits).try_acquire_owned() else { return };
        let (refusals, scripts, client) = (Arc::clone(self), Arc::clone(scripts), client.to_owned());
        tokio::spawn(async move {
            tokio::time::sleep(LOAD_TIME).await;
            if scripts.find(sha.as_bytes()).is_err() {
                refusals.record(&subject, &key, &client, "NOSCRIPT");
            }
            drop(permit);
        });
    }

    fn record(&self, subject: &Subject, key: &Name, client: &str, error: &str) {
        metrics::counter!(COUNTER).increment(1);
        let refused = match subject.sha() {
            Some(sha) => format!("script {}", sha.escape_debug()),
            None => format!("command {}", subject.command.escape_debug()),
        };
        // Without the port, the connections of one program make one finding.
        let program = client.rsplit_once(':').map_or(client, |(program, _)| program);
        let what = format!("the Redis {refused} of the client {program:?} was refused on a held key");
        if let Some(suppressed) = self.may_log(&what) {
            tracing::warn!(
                client,
                key = key.as_str(),
                error,
                suppressed,
                "the Redis {refused} was refused on a held key"
            );
        }
        let finding = Finding::new(
            "redis-refused",
            what,
            "if it was a renewal, the key expires while its holder goes on working",
            "find the program by the gateway's log, and give it a library that router/REDIS.md lists",
        );
        self.findings.raise(finding, SHOWN_FOR);
    }

    /// Returns the number of suppressed lines, if this one may be written.
    fn may_log(&self, what: &str) -> Option<u64> {
        let (lines, suppressed) = &mut *self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        lines.retain(|(_, at)| at.elapsed() < LOG_PERIOD);
        if lines.len() >= LOG_LINES || lines.iter().any(|(line, _)| line == what) {
            *suppressed += 1;
            return None;
        }
        lines.push((what.to_owned(), Instant::now()));
        Some(std::mem::take(suppressed))
    }
}
