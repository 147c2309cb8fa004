//! Describes a report as a text table.

use std::fmt::Write;

use crate::report::{Figures, Report, ThreadCpu};

/// The rows, in the order of a lock's life.
type Rows<'a> = [(&'static str, &'a Figures, &'a Figures); 10];

/// Returns the table.
pub(crate) fn write(report: &Report) -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = try_write(&mut text, report);
    text
}

fn try_write(to: &mut String, report: &Report) -> std::fmt::Result {
    let Report { env, workload, generator, .. } = report;
    writeln!(
        to,
        "\n{} over {} at {}: {} nodes, {} shards · {} loop, {} clients, {} connections, {} sessions, {} names ({})",
        env.system,
        env.protocol,
        env.target,
        env.nodes,
        env.shards,
        if workload.rate.is_some() { format!("open ({})", workload.schedule) } else { "closed".to_owned() },
        workload.clients,
        workload.connections,
        workload.sessions,
        workload.names,
        workload.distribution,
    )?;
    let offered = report.offered_ops_per_s.map(|rate| format!(" of {rate:.0} due")).unwrap_or_default();
    writeln!(to, "\n  {:.0} operations/s{offered}, over {} s", report.throughput_ops_per_s, report.seconds)?;
    let latency = &report.latency_ms;
    let acquires = latency.acquire.count + latency.queue_wait.count + report.contended + report.timed_out;
    if acquires > 0 {
        let released = latency.release.count as f64 / report.seconds;
        let refused = 100.0 * report.contended as f64 / acquires as f64;
        writeln!(to, "  {released:.0} locks/s taken and released; {refused:.0} % of the acquires were refused")?;
    }
    let open = report.workload.rate.is_some();
    write!(to, "\n  {:<26}{:>10}{:>8}", "latency, ms", "answered", "failed")?;
    for head in ["p50", "p90", "p99", "p99.9", "p99.99", "max"] {
        write!(to, "{head:>10}")?;
    }
    writeln!(to, "{}", if open { "   service p50 / p99" } else { "" })?;
    for (name, latency, service) in rows(report).into_iter().filter(|(_, latency, _)| latency.max.is_some()) {
        write!(to, "  {name:<26}{:>10}{:>8}", latency.count, latency.failed)?;
        for figure in [latency.p50, latency.p90, latency.p99, latency.p999, latency.p9999, latency.max] {
            write!(to, "{:>10}", ms(figure))?;
        }
        match open && name != "handoff" {
            true => writeln!(to, "   {} / {}", ms(service.p50), ms(service.p99))?,
            false => writeln!(to)?,
        }
    }
    if open {
        writeln!(to, "  latency counts from when an operation was due, service from when it was sent")?;
    }
    if latency.queue_wait.count + report.timed_out > 0 {
        writeln!(to, "  the time that a caller waited for a held lock does not count in \"all\" and \"write\"")?;
    }
    if report.errors > 0 {
        writeln!(to, "  an operation without an answer counts as at least 10 s")?;
    }
    let or_unknown = |figure: Option<f64>, unit| figure.map_or("unknown".to_owned(), |f| format!("{f:.2} {unit}"));
    writeln!(
        to,
        "\n  servers    {} ({} per operation), {} at most",
        or_unknown(report.server_cpu_cores, "cores"),
        or_unknown(report.server_cpu_us_per_op, "µs"),
        or_unknown(report.server_memory_bytes.map(|bytes| bytes as f64 / 1e6), "MB"),
    )?;
    // In an open loop a thread also spends time on rounds and wake-ups that a higher load would share.
    if let Some(ThreadCpu { process, name, cpu_us_per_op }) = report.server_threads.first().filter(|_| !open) {
        writeln!(to, "  busiest    thread {name} of process {process} ({cpu_us_per_op:.2} µs per operation)")?;
        writeln!(to, "             forecast: {:.0} operations/s with a core for each thread", 1e6 / cpu_us_per_op)?;
    }
    if let Some(stall) = report.longest_stall_ms {
        let who = if report.shards.is_empty() { "the cluster" } else { "a shard" };
        writeln!(to, "  stalls     {who} answered no read, or no write, for at most {} ms", ms(Some(stall)))?;
    }
    writeln!(
        to,
        "  generator  {} ({} per operation); {} sent late, at worst by {} ms; {} never sent",
        or_unknown(generator.cpu_cores, "cores"),
        or_unknown(report.generator_cpu_us_per_op, "µs"),
        generator.late,
        ms(Some(generator.worst_lag_ms)),
        generator.dropped,
    )?;
    if let Some(why) = &generator.limited {
        writeln!(to, "             The generator may be the limit: {why}.")?;
    }
    writeln!(
        to,
        "  outcomes   {} errors, {} refused, {} waits timed out, {} locks lost",
        report.errors, report.contended, report.timed_out, report.lost_locks,
    )?;
    for (kind, count) in &report.errors_by_kind {
        writeln!(to, "             {count} × {}", kind.replace(char::is_control, " "))?;
    }
    match report.safety_violations {
        0 => writeln!(to, "  safety     no guarantee was broken"),
        broken => {
            writeln!(to, "  safety     {broken} GUARANTEES BROKEN")?;
            report.safety_examples.iter().try_for_each(|example| writeln!(to, "             {example}"))
        }
    }
}

fn rows(report: &Report) -> Rows<'_> {
    let (latency, service) = (&report.latency_ms, &report.service_ms);
    [
        ("all", &latency.all, &service.all),
        ("read", &latency.read, &service.read),
        ("write", &latency.write, &service.write),
        ("  acquire, granted at once", &latency.acquire, &service.acquire),
        ("  acquire, refused", &latency.refused, &service.refused),
        ("  acquire, queued", &latency.queue_wait, &service.queue_wait),
        ("  renew", &latency.renew, &service.renew),
        ("  release", &latency.release, &service.release),
        ("handoff", &latency.handoff, &service.handoff),
        ("keep-alive", &latency.keep_alive, &service.keep_alive),
    ]
}

/// Formats milliseconds with three significant digits.
fn ms(figure: Option<f64>) -> String {
    match figure {
        None => "–".to_owned(),
        Some(ms) if ms < 9.995 => format!("{ms:.2}"),
        Some(ms) if ms < 99.95 => format!("{ms:.1}"),
        Some(ms) => format!("{ms:.0}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::fixture::sample;

    #[test]
    fn the_busiest_thread_of_a_closed_loop_gives_a_forecast() {
        let mut report = sample(20_000.0, 5.0);
        report.server_threads.push(ThreadCpu { process: 7, name: "http".to_owned(), cpu_us_per_op: 12.5 });
        let text = write(&report);
        assert!(text.contains("http of process 7 (12.50 µs") && text.contains("forecast: 80000 op"), "{text}");
        report.workload.rate = Some(20_000.0);
        assert!(!write(&report).contains("forecast"));
    }

    #[test]
    fn refused_acquires_are_not_counted_as_locks() {
        let mut report = Report { seconds: 2.0, contended: 900, timed_out: 0, ..sample(550.0, 5.0) };
        let latency = &mut report.latency_ms;
        (latency.acquire.count, latency.queue_wait.count, latency.release.count) = (100, 0, 100);
        let text = write(&report);
        assert!(text.contains("  50 locks/s taken and released; 90 % of the acquires were refused"), "{text}");
    }
}
