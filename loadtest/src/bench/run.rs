//! `run`: measures once, and reports the result as a table, as JSON and as a page of plots.

mod options;

use std::{
    fs,
    io::Write,
    path::Path,
    process::ExitCode,
    time::{Duration, SystemTime},
};

use anyhow::{Context, bail};

pub(crate) use self::options::RunArgs;
use super::{
    guest::{GuardArgs, Guest},
    workload::ResolvedWorkload,
};
use crate::{
    args,
    report::{Report, page, slo::Slo, table},
};

/// How much later than `--start-at` a run may still begin, and how long it may wait for that time.
const LATE: Duration = Duration::from_secs(1);
const EARLY: Duration = Duration::from_secs(3_600);

const EXAMPLES: &str = "\
Examples:
  wardlock-loadtest run --rate 20000 --schedule poisson --duration 20s --slo 'p99<10ms,errors<0.1%'
  wardlock-loadtest run --server https://a:7400,https://b:7400 --certs certs --token-file token \\
    --protocol socket --connections per-client --clients 10000
  wardlock-loadtest run --closed-loop --clients 256 --reads 50 --json figures.json
  wardlock-loadtest run --profile fleet --clients 10000 --values 10000 --duration 150s
  wardlock-loadtest run --workload handoff --clients 50
  wardlock-loadtest run --workload keepalive --closed-loop --sessions 10000
  wardlock-loadtest run --rate 5000 --names 1000000 --distribution zipf:1.1 \\
    --hold exp:200ms --wait 2s";

/// Run one load, and report throughput, latency and errors.
///
/// By default this is an open loop: operations begin on a schedule, no matter whether earlier ones have been answered,
/// and latency counts from the time at which an operation was due. One that fails or is never sent counts as at least
/// 10 s, and the --wait for a held lock does not count. With --closed-loop each client sends its next operation when
/// the last one is answered. The answers are checked for violations: two holders of one lock, a fencing token that does
/// not rise, a lock or session that expires too early, a stale read.
///
/// Exit status: 0, or 1 if the run failed or was stopped, missed --slo, got no answer, was denied access, or found a
/// broken guarantee.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RunCommand {
    /// Objective that sets the exit status, as for `ramp`: p99<10ms,errors<0.1%.
    #[arg(long, value_name = "CONDITIONS")]
    slo: Option<Slo>,
    /// Connect now, and begin the warm-up at this time: seconds since 1970, or 2030-01-01T10:00:00Z. Give several
    /// generators the same time, and `merge` their reports.
    #[arg(long, value_name = "TIME", value_parser = args::time)]
    start_at: Option<SystemTime>,
    #[command(flatten)]
    load: RunArgs,
    #[command(flatten)]
    guard: GuardArgs,
}

pub(crate) async fn command(RunCommand { slo, start_at, load, guard }: &RunCommand) -> anyhow::Result<ExitCode> {
    let workload = ResolvedWorkload::of(load);
    if let Some(profile) = load.profile {
        eprint!("{}", profile.explanation(&workload));
    }
    if let (Some(rate), None, None) = (workload.rate, load.rate, load.profile) {
        eprintln!(
            "running an open loop at {rate:.0} operations/s; set --rate OPS, or --closed-loop for the highest \
             throughput"
        );
    }
    [&load.json, &load.html].into_iter().flatten().try_for_each(|file| writable(file))?;
    time_until(*start_at)?;
    let mut guest = Guest::connect(load, guard, !guard.force).await?;
    let measured = async {
        guest.wait(time_until(*start_at)?).await?;
        Ok(guest.measure(workload).await?.report)
    };
    // The figures come first, because the cleanup can be slow or be interrupted.
    let measured: anyhow::Result<Report> = measured.await;
    let is_complete = measured.as_ref().is_ok_and(|report| report.stopped.is_none());
    let status = measured.and_then(|report| finish(report, slo.as_ref(), load.json.as_deref(), load.html.as_deref()));
    guest.close(is_complete).await;
    status
}

fn time_until(start: Option<SystemTime>) -> anyhow::Result<Duration> {
    match start.map_or(Ok(Duration::ZERO), |start| start.duration_since(SystemTime::now())) {
        Ok(wait) if wait > EARLY => bail!("--start-at is {} s away, and the maximum is an hour", wait.as_secs()),
        Err(late) if late.duration() > LATE => {
            bail!("--start-at was {} s ago: leave more time to start and connect", late.duration().as_secs())
        }
        wait => Ok(wait.unwrap_or_default()),
    }
}

/// Writes and prints a report, and returns its exit status.
pub(crate) fn finish(
    mut report: Report,
    slo: Option<&Slo>,
    json: Option<&Path>,
    html: Option<&Path>,
) -> anyhow::Result<ExitCode> {
    report.slo = slo.map(Slo::to_string).or(report.slo);
    let report = &report;
    let mut text = table::write(report);
    let mut failures = Vec::from_iter(report.stopped.iter().map(|why| format!("stopped early: {why}")));
    if report.was_denied() {
        failures.push("operations were denied: the role needs `write lock` on --prefix".to_owned());
    } else if report.errors > 0 && report.answered() == 0 {
        failures.push("no operation was answered".to_owned());
    }
    match slo.map(|slo| (slo, slo.failed(report))) {
        Some((slo, missed)) if missed.is_empty() => text += &format!("  objective  {slo} is met\n"),
        Some((slo, missed)) => failures.push(format!("{slo} is not met: {}", missed.join(", "))),
        None => {}
    }
    text.extend(failures.iter().map(|failure| format!("FAILED: {failure}\n")));
    // The files come before the terminal, which may be gone.
    if let Some(file) = json {
        write(file, &if is_stdout(file) { serde_json::to_string(report)? } else { report.json() })?;
    }
    if let Some(file) = html {
        write(file, &page::html(std::slice::from_ref(report)))?;
    }
    // A closed terminal or pipe must not end the process before its cleanup.
    let _ = match json.is_some_and(is_stdout) {
        true => std::io::stderr().write_all(text.as_bytes()),
        false => std::io::stdout().write_all(text.as_bytes()),
    };
    Ok(ExitCode::from(u8::from(report.safety_violations > 0 || !failures.is_empty())))
}

fn is_stdout(file: &Path) -> bool {
    file == Path::new("-")
}

/// Checks that a file can be written, so that a run does not lose its figures at the end. It leaves no empty file.
pub(crate) fn writable(file: &Path) -> anyhow::Result<()> {
    let checked = match fs::symlink_metadata(file) {
        _ if is_stdout(file) => Ok(()),
        Ok(_) => fs::OpenOptions::new().append(true).create(true).open(file).map(drop),
        Err(_) => fs::write(file, "").and_then(|()| fs::remove_file(file)),
    };
    checked.with_context(|| format!("{} cannot be written", file.display()))
}

pub(crate) fn write(file: &Path, text: &str) -> anyhow::Result<()> {
    let written = if is_stdout(file) { writeln!(std::io::stdout(), "{text}") } else { fs::write(file, text) };
    written.with_context(|| format!("{} cannot be written", file.display()))
}

#[cfg(test)]
pub(crate) use options::tests;
