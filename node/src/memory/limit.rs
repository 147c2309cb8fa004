//! Finds out how much memory this process may use.

use std::{fs, path::Path};

use rustix::process::{Resource, getrlimit};

/// The least of the machine's RAM, the limits of the process's cgroups, and its resource limits, in bytes.
pub(crate) fn limit() -> u64 {
    let machine = rustix::system::sysinfo();
    let ram = machine.totalram as u64 * u64::from(machine.mem_unit);
    let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let of_cgroups = of_cgroups(&cgroups, |file| fs::read_to_string(file).ok());
    [getrlimit(Resource::Data).current, getrlimit(Resource::As).current, of_cgroups]
        .into_iter()
        .flatten()
        .fold(ram, u64::min)
}

/// The limit may be on any ancestor, such as a systemd slice. In a container, only the root's files may exist.
fn of_cgroups(memberships: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let of_line = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, files): (&str, &[&str]) = match controllers {
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
            "memory" => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"]),
            _ => return None,
        };
        let groups = Path::new(path.trim_start_matches('/')).ancestors();
        let files = groups.flat_map(|group| files.iter().map(move |file| Path::new(root).join(group).join(file)));
        files.filter_map(|file| read(&file)?.trim().parse().ok()).min()
    };
    memberships.lines().filter_map(of_line).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_all_ancestors_counts() {
        let files = [
            ("a.slice/b.service/memory.max", "max\n"),
            ("a.slice/b.service/memory.high", "900\n"),
            ("a.slice/memory.max", "700\n"),
            ("memory/memory.limit_in_bytes", "500\n"),
        ];
        let read = |path: &Path| {
            files.iter().find(|(file, _)| Path::new("/sys/fs/cgroup").join(file) == path).map(|file| file.1.to_owned())
        };
        assert_eq!(of_cgroups("0::/a.slice/b.service\n", read), Some(700));
        assert_eq!(of_cgroups("4:memory:/docker/1f\n1:cpu:/a.slice\n0::/\n", read), Some(500));
        assert_eq!(of_cgroups("0::/\n", read), None);
    }
}
