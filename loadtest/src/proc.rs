//! Reads figures of processes and of this machine from `/proc`.
//!
//! A figure may be unknown, for example for another user's process, or on another system than Linux. Then it is `None` or
//! empty, and the results that need it are left out.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, DirEntry},
    path::{Path, PathBuf},
    time::Duration,
};

use procfs_core::{
    CpuInfo, ExplicitSystemInfo, FromRead, FromReadSI, KernelStats, Meminfo,
    net::{TcpNetEntries, TcpState, UdpNetEntries},
    process::{Stat, Status},
};
use rustix::param::{clock_ticks_per_second, page_size};
use serde::Serialize;

use crate::report::Env;

/// The kind of sockets to search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    /// UDP sockets, which QUIC uses.
    Udp,
    /// Listening TCP sockets.
    Tcp,
}

/// Returns the processes on this machine that listen on the ports of these addresses, except this process.
pub(crate) fn listeners<'a>(transport: Transport, addresses: impl Iterator<Item = &'a str>) -> Vec<u32> {
    let port = |address: &str| address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    let ports: BTreeSet<u16> = addresses.filter_map(port).collect();
    let mut pids = owners(transport, &ports);
    pids.retain(|pid| *pid != std::process::id());
    pids
}

fn owners(transport: Transport, ports: &BTreeSet<u16>) -> Vec<u32> {
    let inodes: BTreeSet<u64> = match transport {
        Transport::Udp => ["/proc/net/udp", "/proc/net/udp6"]
            .into_iter()
            .filter_map(parse)
            .flat_map(|UdpNetEntries(sockets)| sockets)
            .filter(|socket| ports.contains(&socket.local_address.port()))
            .map(|socket| socket.inode)
            .collect(),
        Transport::Tcp => ["/proc/net/tcp", "/proc/net/tcp6"]
            .into_iter()
            .filter_map(parse)
            .flat_map(|TcpNetEntries(sockets)| sockets)
            .filter(|socket| socket.state == TcpState::Listen && ports.contains(&socket.local_address.port()))
            .map(|socket| socket.inode)
            .collect(),
    };
    if inodes.is_empty() {
        return Vec::new();
    }
    let links: BTreeSet<PathBuf> = inodes.iter().map(|inode| format!("socket:[{inode}]").into()).collect();
    let owns = |pid: &u32| {
        let mut files = entries(format!("/proc/{pid}/fd"));
        files.any(|file| fs::read_link(file.path()).is_ok_and(|link| links.contains(&link)))
    };
    entries("/proc").filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(owns).collect()
}

/// Returns the entries of a directory, or none if it cannot be read.
fn entries(dir: impl AsRef<Path>) -> impl Iterator<Item = DirEntry> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}

/// Parses a file whose format or units depend on the machine.
fn parse<T: FromReadSI>(path: &str) -> Option<T> {
    let machine = ExplicitSystemInfo {
        // No figure here is a time of day.
        boot_time_secs: 0,
        ticks_per_second: clock_ticks_per_second(),
        page_size: page_size() as u64,
        is_little_endian: cfg!(target_endian = "little"),
    };
    T::from_file(path, &machine).ok()
}

fn stat(pid: u32) -> Option<Stat> {
    Stat::from_file(format!("/proc/{pid}/stat")).ok()
}

/// Returns the start time of a process in ticks since boot, or `None` if it has ended, even if it is not reaped yet.
pub(crate) fn start_time(pid: u32) -> Option<u64> {
    let stat = stat(pid)?;
    (!matches!(stat.state, 'Z' | 'X')).then_some(stat.starttime)
}

/// Returns the total CPU time of these processes, or `None` if one cannot be read or there are none.
pub(crate) fn cpu(pids: &[u32]) -> Option<Duration> {
    let times = pids.iter().map(|pid| Some(cpu_time(&stat(*pid)?)));
    times.sum::<Option<Duration>>().filter(|_| !pids.is_empty())
}

fn cpu_time(stat: &Stat) -> Duration {
    Duration::from_micros((stat.utime + stat.stime) * 1_000_000 / clock_ticks_per_second())
}

/// A thread, and its CPU time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Thread {
    pub(crate) process: u32,
    pub(crate) name: String,
    pub(crate) cpu: Duration,
}

/// The threads of some processes at one moment, by their ids.
#[derive(Debug)]
pub(crate) struct Threads(BTreeMap<u32, Thread>);

impl Threads {
    pub(crate) fn of(pids: &[u32]) -> Threads {
        let threads = |&pid: &u32| {
            let stats = entries(format!("/proc/{pid}/task")).flat_map(|task| Stat::from_file(task.path().join("stat")));
            stats.map(move |stat| {
                (stat.pid.cast_unsigned(), Thread { process: pid, cpu: cpu_time(&stat), name: stat.comm })
            })
        };
        Threads(pids.iter().flat_map(threads).collect())
    }

    /// Returns the threads that have worked since an earlier moment, with the time since then, the busiest first.
    pub(crate) fn since(self, before: &Threads) -> Vec<Thread> {
        let since = |(id, thread): (u32, Thread)| {
            let earlier = before.0.get(&id).map_or(Duration::ZERO, |earlier| earlier.cpu);
            Thread { cpu: thread.cpu.saturating_sub(earlier), ..thread }
        };
        let mut threads: Vec<Thread> = self.0.into_iter().map(since).filter(|thread| !thread.cpu.is_zero()).collect();
        threads.sort_by_key(|thread| std::cmp::Reverse(thread.cpu));
        threads
    }
}

/// Returns the CPU time of this process.
pub(crate) fn own_cpu() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(u64::try_from(time.tv_sec).unwrap_or(0), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// The time of all cores since the machine started, in ticks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MachineTime {
    busy: u64,
    stolen: u64,
    idle: u64,
}

/// The use of all cores in an interval.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct MachineUse {
    pub(crate) busy_percent: f64,
    /// The time in which the host of a virtual machine kept a core waiting.
    pub(crate) stolen_percent: f64,
}

impl MachineTime {
    pub(crate) fn now() -> Option<MachineTime> {
        let time = parse::<KernelStats>("/proc/stat")?.total;
        // `user` and `nice` include the time of guests.
        let busy = time.user + time.nice + time.system + time.irq? + time.softirq?;
        Some(MachineTime { busy, stolen: time.steal?, idle: time.idle + time.iowait? })
    }

    /// Returns `None` if not a tick has passed.
    pub(crate) fn since(self, before: MachineTime) -> Option<MachineUse> {
        let (busy, stolen) = (self.busy.saturating_sub(before.busy), self.stolen.saturating_sub(before.stolen));
        let all = busy + stolen + self.idle.saturating_sub(before.idle);
        let percent = |ticks: u64| 100.0 * ticks as f64 / all as f64;
        (all > 0).then(|| MachineUse { busy_percent: percent(busy), stolen_percent: percent(stolen) })
    }
}

/// Returns the largest resident memory of these processes, in bytes.
pub(crate) fn memory(pids: &[u32]) -> Option<u64> {
    pids.iter().filter_map(|pid| Some(Status::from_file(format!("/proc/{pid}/status")).ok()?.vmrss? * 1024)).max()
}

/// Describes this machine, and the current time.
pub(crate) fn env() -> Env {
    let cpus = CpuInfo::from_file("/proc/cpuinfo").ok();
    Env {
        started_at: humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cpu: cpus.as_ref().and_then(|cpus| cpus.model_name(0)).unwrap_or("unknown").to_owned(),
        cores: std::thread::available_parallelism().map_or(0, |cores| u32::try_from(cores.get()).unwrap_or(0)),
        kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
        memory_bytes: Meminfo::from_file("/proc/meminfo").map_or(0, |memory| memory.mem_total),
        ..Env::default()
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn stolen_time_is_neither_busy_nor_idle() {
        let before = MachineTime { busy: 500, stolen: 100, idle: 200 };
        let after = MachineTime { busy: 600, stolen: 150, idle: 250 };
        assert_eq!(after.since(before), Some(MachineUse { busy_percent: 50.0, stolen_percent: 25.0 }));
        assert_eq!(before.since(before), None);
        assert!(MachineTime::now().is_some());
    }

    #[test]
    fn only_existing_processes_have_figures() {
        let own = std::process::id();
        assert!(cpu(&[own]).is_some());
        assert!(memory(&[own]).is_some_and(|bytes| bytes > 0));
        assert_eq!((cpu(&[]), memory(&[])), (None, None));
        assert_eq!(cpu(&[own, u32::MAX]), None, "a partial sum is unknown");
        assert!(env().cores > 0);
    }

    #[test]
    fn threads_are_ranked_by_their_time_between_two_moments() {
        let thread =
            |name: &str, seconds| Thread { process: 1, name: name.to_owned(), cpu: Duration::from_secs(seconds) };
        let before = Threads([(1, thread("old", 50)), (2, thread("idle", 9)), (3, thread("gone", 1))].into());
        let after = Threads([(1, thread("old", 51)), (2, thread("idle", 9)), (4, thread("new", 2))].into());
        assert_eq!(after.since(&before), [thread("new", 2), thread("old", 1)]);
        let names = || Threads::of(&[std::process::id()]).0.into_values().map(|thread| thread.name).collect::<Vec<_>>();
        let named = std::thread::Builder::new().name("a (b) c".to_owned()).spawn(names).expect("a thread");
        assert!(named.join().expect("it ends").contains(&"a (b) c".to_owned()));
    }

    #[test]
    fn a_listener_is_found_by_its_port() {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port");
        let address = socket.local_addr().expect("bound").to_string();
        let found = listeners(Transport::Udp, [address.as_str()].into_iter());
        assert!(!found.contains(&std::process::id()), "this process is left out: {found:?}");
        let port = socket.local_addr().expect("bound").port();
        assert!(owners(Transport::Udp, &[port].into()).contains(&std::process::id()));

        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("bound").port();
        assert!(owners(Transport::Tcp, &[port].into()).contains(&std::process::id()));
    }
}
