//! Gives a process a share of the processor of its own, by a control group of Linux. This needs root.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::Context;

const ROOT: &str = "/sys/fs/cgroup";
/// The shortest quota that the kernel accepts. A process that has used it waits for the next period, so a short one
/// comes closest to a slower processor.
const QUOTA_US: f64 = 1_000.0;

/// A control group. It is removed when dropped, if its process has ended.
#[derive(Debug)]
pub(crate) struct Quota(PathBuf);

impl Quota {
    /// Limits a process to this many cores.
    pub(crate) fn limit(pid: u32, cores: f64) -> anyhow::Result<Quota> {
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        Quota::below(Path::new(ROOT), &own, pid, cores)
            .with_context(|| format!("the nodes cannot get control groups in {ROOT}, which needs root"))
    }

    /// `own` is the content of `/proc/self/cgroup`.
    fn below(root: &Path, own: &str, pid: u32, cores: f64) -> io::Result<Quota> {
        let period = (QUOTA_US / cores.min(1.0)).ceil();
        let quota = (period * cores).round();
        let version_1 = own.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers
                .split(',')
                .any(|name| name == "cpu")
                .then(|| root.join("cpu").join(path.trim_start_matches('/')))
        });
        // In version 2, a group that has processes cannot limit groups below it.
        let group = Quota(version_1.as_deref().unwrap_or(root).join(format!("wardlock-{pid}")));
        fs::create_dir(&group.0)?;
        if version_1.is_some() {
            fs::write(group.0.join("cpu.cfs_period_us"), period.to_string())?;
            fs::write(group.0.join("cpu.cfs_quota_us"), quota.to_string())?;
        } else {
            fs::write(group.0.join("cpu.max"), format!("{quota} {period}"))?;
        }
        fs::write(group.0.join("cgroup.procs"), pid.to_string())?;
        Ok(group)
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        // An empty group that stays behind limits nothing.
        let _ = fs::remove_dir(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_of_control_groups_get_their_files() {
        let root = tempfile::tempdir().unwrap();
        let read = |file: &str| fs::read_to_string(root.path().join(file)).unwrap();
        fs::create_dir_all(root.path().join("cpu/ours")).unwrap();
        Quota::below(root.path(), "3:cpuset:/\n2:cpu,cpuacct:/ours\n0::/\n", 7, 0.25).unwrap();
        assert_eq!(read("cpu/ours/wardlock-7/cpu.cfs_period_us"), "4000");
        assert_eq!(read("cpu/ours/wardlock-7/cpu.cfs_quota_us"), "1000");
        Quota::below(root.path(), "0::/ours\n", 8, 2.0).unwrap();
        assert_eq!([read("wardlock-8/cpu.max"), read("wardlock-8/cgroup.procs")], ["2000 1000", "8"]);
    }
}
