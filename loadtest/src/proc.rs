//! Reads figures of processes and of this machine from `/proc`.
//!
//! A figure may be unknown, for example for another user's process. Then it is `None` or empty, and the results that
//! need it are left out.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    time::Duration,
};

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
    let tables = match transport {
        Transport::Udp => ["/proc/net/udp", "/proc/net/udp6"],
        Transport::Tcp => ["/proc/net/tcp", "/proc/net/tcp6"],
    };
    let tables = tables.into_iter().filter_map(|table| fs::read_to_string(table).ok());
    let inodes: BTreeSet<u64> = tables.flat_map(|table| inodes(&table, transport, &ports)).collect();
    match inodes.is_empty() {
        true => Vec::new(),
        false => pids().filter(|pid| *pid != std::process::id() && owns(*pid, &inodes)).collect(),
    }
}

/// Returns the inodes of the sockets in a table whose local port is among `ports`.
fn inodes(table: &str, transport: Transport, ports: &BTreeSet<u16>) -> Vec<u64> {
    const LISTEN: &str = "0A";
    let line = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (_, port) = fields.get(1)?.rsplit_once(':')?;
        let ours = ports.contains(&u16::from_str_radix(port, 16).ok()?);
        let state = transport == Transport::Udp || *fields.get(3)? == LISTEN;
        fields.get(9)?.parse().ok().filter(|_| ours && state)
    };
    table.lines().skip(1).filter_map(line).collect()
}

fn pids() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn owns(pid: u32, inodes: &BTreeSet<u64>) -> bool {
    let inode = |path: &Path| {
        let link = fs::read_link(path).ok()?;
        link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse::<u64>().ok()
    };
    let open = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    open.filter_map(|entry| inode(&entry.path())).any(|inode| inodes.contains(&inode))
}

/// Returns the total CPU time of these processes, or `None` if one cannot be read or there are none.
pub(crate) fn cpu(pids: &[u32]) -> Option<Duration> {
    let ticks = pids.iter().map(|pid| cpu_ticks(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?));
    of_ticks(ticks.sum::<Option<u64>>().filter(|_| !pids.is_empty())?)
}

fn of_ticks(ticks: u64) -> Option<Duration> {
    let tick = Duration::from_secs(1) / u32::try_from(rustix::param::clock_ticks_per_second()).ok()?;
    Some(tick.saturating_mul(u32::try_from(ticks).ok()?))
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
        let read = |process: u32, task: fs::DirEntry| {
            let stat = fs::read_to_string(task.path().join("stat")).ok()?;
            let (id, name) = stat.rsplit_once(')')?.0.split_once(" (")?;
            Some((id.parse().ok()?, Thread { process, name: name.to_owned(), cpu: of_ticks(cpu_ticks(&stat)?)? }))
        };
        let tasks = |pid: u32| fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        Threads(pids.iter().flat_map(|&pid| tasks(pid).filter_map(move |task| read(pid, task))).collect())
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

/// Returns the user and system time of a `stat` file, in ticks. The name of the command may contain anything, but ends
/// with the last parenthesis.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace().skip(11);
    Some(fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?)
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
        MachineTime::parse(&fs::read_to_string("/proc/stat").ok()?)
    }

    /// The fields after these count the time of guests, which `user` and `nice` contain already.
    fn parse(stat: &str) -> Option<MachineTime> {
        let fields = stat.strip_prefix("cpu ")?.split_whitespace().take(8);
        let ticks: Vec<u64> = fields.map(|field| field.parse().ok()).collect::<Option<_>>()?;
        let [user, nice, system, idle, iowait, irq, softirq, stolen] = ticks[..] else { return None };
        Some(MachineTime { busy: user + nice + system + irq + softirq, stolen, idle: idle + iowait })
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
    pids.iter().filter_map(|pid| kib(&fs::read_to_string(format!("/proc/{pid}/status")).ok()?, "VmRSS:")).max()
}

/// Returns a field of `status` or `meminfo` in bytes. The files use KiB.
fn kib(text: &str, field: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(field))?;
    Some(rest.split_whitespace().next()?.parse::<u64>().ok()? * 1024)
}

/// Describes this machine, and the current time.
pub(crate) fn env() -> Env {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let cpuinfo = read("/proc/cpuinfo");
    let cpu = cpuinfo.lines().find_map(|line| line.strip_prefix("model name")?.split_once(':'));
    Env {
        started_at: humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cpu: cpu.map_or_else(|| "unknown".to_owned(), |(_, name)| name.trim().to_owned()),
        cores: std::thread::available_parallelism().map_or(0, |cores| u32::try_from(cores.get()).unwrap_or(0)),
        kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
        memory_bytes: kib(&read("/proc/meminfo"), "MemTotal:").unwrap_or(0),
        ..Env::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_table_leads_to_inodes() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
             1: 0100007F:1CE9 00000000:0000 07 00000000:00000000 00:00000000 00000000  0 0 1234 2 0 0\n\
             2: 0100007F:1CEA 00000000:0000 07 00000000:00000000 00:00000000 00000000  0 0 5678 2 0 0\n\
             3: nonsense\n";
        assert_eq!(inodes(table, Transport::Udp, &BTreeSet::from([7401])), [1234]);
        assert_eq!(inodes(table, Transport::Tcp, &BTreeSet::from([7401])), [0_u64; 0], "it does not listen");
    }

    #[test]
    fn a_process_may_have_any_name() {
        let stat = "42 (a) R (b) S 1 2 3 4 5 6 7 8 9 10 700 33 0 0 20 0 1 0 100 1 1 1";
        assert_eq!(cpu_ticks(stat), Some(733));
        assert_eq!(cpu_ticks("42 (a"), None);
    }

    #[test]
    fn stolen_time_is_neither_busy_nor_idle() {
        let at = |stat| MachineTime::parse(stat).expect("a whole line");
        let before = at("cpu  100 100 100 100 100 100 100 100 0 0\ncpu0 1 1 1 1 1 1 1 1 0 0\n");
        let after = at("cpu  160 110 120 140 110 104 106 150 60 0\n");
        assert_eq!(after.since(before), Some(MachineUse { busy_percent: 50.0, stolen_percent: 25.0 }));
        assert_eq!(before.since(before), None);
        assert!(MachineTime::parse("cpu  1 2 3 4\ncpu0 1 2 3 4\n").is_none());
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
        let table = fs::read_to_string("/proc/net/udp").expect("there");
        let inodes = inodes(&table, Transport::Udp, &BTreeSet::from([port]));
        assert!(owns(std::process::id(), &inodes.into_iter().collect()));
    }
}
