//! Warns when a job is due and a host skips it because its lock is still held, as it is by a run that hangs.

use wardlock_link::LogThrottle;
use wardlock_protocol::{Command, GiveBackJob, JobLock, Name, Outcome, job_name};

/// The jobs of an entry whose hosts have found the lock held, each with the index of its command.
pub(super) fn find(commands: &[Command]) -> Vec<(usize, Name)> {
    let blocked = commands.iter().enumerate().filter_map(|(at, command)| match command {
        Command::GiveBackJob(GiveBackJob { key, lock: JobLock::Held(_), .. }) => Some((at, job_name(key)?)),
        _ => None,
    });
    blocked.collect()
}

/// Logs the jobs whose hosts do not ask again.
pub(super) fn log(blocked: &[(usize, Name)], outcomes: &[Outcome]) {
    static THROTTLE: LogThrottle = LogThrottle::new();
    for (_, job) in blocked.iter().filter(|(at, _)| outcomes.get(*at) == Some(&Outcome::Done)) {
        if let Some(suppressed) = THROTTLE.allow(job.as_str()) {
            let name = job.as_str();
            tracing::warn!(name, suppressed, "a job is due but was skipped, because its lock is still held");
        }
    }
}
