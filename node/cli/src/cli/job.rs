//! `wardlock job`: the records of scheduled jobs.

use std::{process::ExitCode, time::Duration};

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use wardlock_client::{Client, internal::read_jobs};
use wardlock_protocol::{Command, JOB_NAME_BYTES, JobRecord, Key, Name, Outcome, RunOutcome, WallMs, job_key};
use wardlock_router::api::documents;

use super::{
    args,
    connect::{Server, TIMEOUT},
    refusals, remote, view,
};
use crate::common::{
    failure::Failure,
    output::{self, Format, Table},
};

/// Show and reset scheduled jobs.
///
/// The cluster keeps the last run of each job that uses `wardlock lock run --at-least` or a client's `once`.
#[derive(Args, Debug)]
pub(super) struct JobArgs {
    #[command(flatten)]
    server: Server,

    #[command(subcommand)]
    command: JobCommand,
}

#[derive(Subcommand, Debug)]
enum JobCommand {
    Ls(Ls),
    /// Show the last run of a job, and why it is skipped.
    #[command(after_help = "\
Exit status: 0, or 1 if the job has no record.

Example:
  wardlock job show cron/report")]
    Show(Which),
    /// Delete the record of a job, so that it is due at once. A run in progress keeps its lock.
    #[command(after_help = "\
Exit status: 0, or 1 if the job has no record.

Example:
  wardlock job reset cron/report")]
    Reset(Which),
}

/// List jobs with their last runs.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  wardlock job ls --prefix cron/
  wardlock job ls --unhealthy")]
struct Ls {
    /// Only names with this prefix.
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,

    /// Only jobs that are failing or overdue. A job is failing from a run that goes wrong or does not start until its next
    /// success. It is overdue if no run has begun for twice its minimum.
    #[arg(long)]
    unhealthy: bool,

    /// Maximum number of results.
    #[arg(long, value_name = "COUNT", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

/// The argument of the commands about one job.
#[derive(Args, Debug)]
struct Which {
    /// Job name, which is the name of its lock.
    #[arg(value_parser = args::name)]
    name: Name,
}

/// Runs the command.
pub(super) async fn run(args: JobArgs) -> Result<ExitCode, Failure> {
    let output = args.server.output;
    let client = args.server.connect().await?;
    match args.command {
        JobCommand::Ls(ls) => list(&client, &ls, output).await,
        JobCommand::Show(which) => show(&client, &which.name, output).await,
        JobCommand::Reset(which) => reset(&client, &which.name, output).await,
    }
}

/// Reads up to `limit` jobs, in the order of their names.
async fn read(
    client: &Client,
    prefix: &str,
    limit: usize,
    unhealthy_at: Option<WallMs>,
) -> Result<Vec<JobRecord>, Failure> {
    let read = |query| client.raw().read(query, TIMEOUT);
    read_jobs(prefix, None, limit, unhealthy_at, read).await.map_err(Failure::error)
}

async fn list(client: &Client, args: &Ls, output: Format) -> Result<ExitCode, Failure> {
    let now = view::wall_now();
    let jobs = read(client, &args.prefix, args.limit as usize, args.unhealthy.then_some(now)).await?;
    let document = || json!({ "jobs": jobs.iter().map(|job| documents::job(job, now)).collect::<Vec<Value>>() });
    let text = || {
        let mut table = Table::new(["NAME", "OUTCOME", "HOST", "STARTED", "TOOK", "LAST SUCCESS", "DUE"]);
        for job in &jobs {
            table.row([
                job.name.to_string(),
                outcome(job),
                job.host.clone(),
                ago(job.started),
                run_time(job).unwrap_or_else(|| "-".to_owned()),
                job.succeeded.map_or_else(|| "-".to_owned(), ago),
                due(job),
            ]);
        }
        table.lines()
    };
    let shown = output::show(output, document, text)?;
    if output == Format::Table && jobs.len() >= args.limit as usize {
        output::complain("wardlock: there may be more results: raise --limit\n");
    }
    Ok(shown)
}

async fn show(client: &Client, name: &Name, output: Format) -> Result<ExitCode, Failure> {
    let first = read(client, name.as_str(), 1, None).await?.pop();
    let job = first.filter(|job| job.name == *name).ok_or_else(|| no_record(name))?;
    let lock = remote::object(client, Key::lock(name.clone())).await?.filter(|lock| lock.holder_count > 0);
    let text = || {
        let minimum = humantime::format_duration(Duration::from_millis(job.at_least.0));
        let mut lines = vec![
            format!("last run: {} on {}", view::time(job.started), job.host),
            format!("outcome: {}", outcome(&job)),
        ];
        lines.extend(run_time(&job).map(|time| format!("took: {time}")));
        lines.push(format!("last success: {}", job.succeeded.map_or_else(|| "none".to_owned(), view::time)));
        lines.push(format!("failures since then: {}", job.failures));
        lines.push(format!("due: {}, for callers with a minimum of {minimum}", due(&job)));
        lines.extend(job.skipped.iter().map(|skip| {
            let (at, until) = (view::time(skip.at), view::time(skip.until));
            if skip.until <= skip.at {
                format!("last skip: {at} on {}, because the last run had not ended", skip.host)
            } else {
                format!("last skip: {at} on {}, whose minimum lasts until {until}", skip.host)
            }
        }));
        lines.extend(lock.iter().map(|lock| {
            let held = refusals::held_by(&lock.holders, lock.holder_count, lock.queue_count, None);
            format!("lock: {held}; all callers are skipped until it is released")
        }));
        lines.iter().map(|line| output::printable(line) + "\n").collect()
    };
    output::show(output, || documents::job(&job, view::wall_now()), text)
}

async fn reset(client: &Client, name: &Name, output: Format) -> Result<ExitCode, Failure> {
    let key = record_key(name)?;
    let subject = refusals::subject(&key);
    let command = Command::Break { key, reason: "the job is reset".to_owned() };
    match client.raw().write(command, TIMEOUT).await.map_err(Failure::error)? {
        Outcome::Broken(grants) if grants.is_empty() => Err(no_record(name)),
        Outcome::Broken(_) | Outcome::Cleared => {
            output::show(output, || json!({ "success": true }), || "reset; the job is due now".to_owned())
        }
        other => Err(refusals::refused(&subject, other)),
    }
}

/// The message for a caller that is too early.
pub(super) fn skipped(name: &Name, until: WallMs, job: Option<&JobRecord>) -> String {
    let last = job.map(|job| format!(" at {} on {} ({})", view::time(job.started), job.host, outcome(job)));
    let last = last.unwrap_or_default();
    let due = format!(", and is due again at {}", view::time(until));
    let word = output::word(name.as_str());
    format!("skipped: job \"{name}\" has already run{last}{due}; `wardlock job reset {word}` makes it due now")
}

fn record_key(name: &Name) -> Result<Key, Failure> {
    job_key(name).ok_or_else(|| Failure::usage(format!("the name of a job may have at most {JOB_NAME_BYTES} bytes")))
}

fn no_record(name: &Name) -> Failure {
    Failure::error(format!("job \"{name}\" has no record"))
}

fn outcome(job: &JobRecord) -> String {
    match job.detail.as_str() {
        "" => job.outcome.name().to_owned(),
        detail => format!("{}: {detail}", job.outcome.name()),
    }
}

fn run_time(job: &JobRecord) -> Option<String> {
    let ended = match job.outcome {
        RunOutcome::Running => view::wall_now(),
        RunOutcome::NotStarted => return None,
        _ => job.ended?,
    };
    let ms = ended.0.saturating_sub(job.started.0);
    let rounded = if ms < 1_000 { ms } else { ms / 1_000 * 1_000 };
    Some(humantime::format_duration(Duration::from_millis(rounded)).to_string())
}

fn ago(at: WallMs) -> String {
    format!("{} ago", view::age(at))
}

fn due(job: &JobRecord) -> String {
    let now = view::wall_now();
    match job.due() {
        at if job.is_overdue(now) => format!("overdue by {}", view::age(at)),
        at if at <= now => "now".to_owned(),
        at => view::time(at),
    }
}
