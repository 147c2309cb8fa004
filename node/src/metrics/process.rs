//! The `process_*` metrics that Prometheus clients have in common.
//!
//! They bypass the `metrics` crate, whose counters are whole numbers: a rate of whole seconds of processor time says
//! nothing about a quiet node. They read only `/proc/self`, because the systemd units hide the rest of `/proc`.

use std::{fs, time::SystemTime};

use rustix::{
    process::{Resource, getrlimit},
    time::{ClockId, clock_gettime},
};

/// The metrics in the text format, without those that the system does not provide.
pub(super) fn render(started: SystemTime) -> String {
    let cpu = clock_gettime(ClockId::ProcessCPUTime);
    let cpu = Some(cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9);
    let open = fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as f64);
    let most = getrlimit(Resource::Nofile).current.map(|most| most as f64);
    let started = started.duration_since(SystemTime::UNIX_EPOCH).ok().map(|since| since.as_secs_f64());
    let metrics = [
        ("process_cpu_seconds_total", "counter", "CPU time of all threads", cpu),
        ("process_resident_memory_bytes", "gauge", "Memory in RAM", resident_bytes()),
        ("process_open_fds", "gauge", "Open files and sockets", open),
        ("process_max_fds", "gauge", "Limit of open files and sockets", most),
        ("process_start_time_seconds", "gauge", "Unix time at which the process started", started),
    ];
    let lines = metrics.into_iter().filter_map(|(name, kind, help, value)| {
        Some(format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {}\n", value?))
    });
    lines.collect()
}

fn resident_bytes() -> Option<f64> {
    let pages: f64 = fs::read_to_string("/proc/self/statm").ok()?.split(' ').nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as f64)
}
