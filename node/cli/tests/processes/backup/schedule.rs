//! Backups that a node saves by itself.

use std::{collections::BTreeSet, fs};

use super::{await_finding, file, mode, offsite::keygen};
use crate::support::{
    exchange,
    fleet::{Fleet, TIMEOUT},
    wait_until,
};

fn metric(fleet: &Fleet, name: &str) -> f64 {
    let Ok(answer) = exchange(fleet.base + 1, "GET", "/metrics", b"", &[]) else { return 0.0 };
    let value = answer.body.lines().find_map(|line| line.strip_prefix(&format!("wardlock_backup_{name} ")));
    value.map_or(0.0, |value| value.parse().unwrap())
}

#[test]
fn a_node_keeps_its_newest_backups_and_reports_failures() {
    let mut fleet = Fleet::unstarted();
    let dir = file(&fleet, "backups");
    fs::write(&dir, "not a directory").unwrap();
    fleet.start(1, "--bootstrap --data-dir d1 --backup-dir backups --backup-every-s 1 --backup-keep 2");
    wait_until("a failure is counted", TIMEOUT, || metric(&fleet, "failures_total") > 0.0);
    fleet.logs(1, "scheduled backup into backups failed");
    assert_eq!((metric(&fleet, "last_success_timestamp_seconds"), metric(&fleet, "interval_seconds")), (0.0, 1.0));
    await_finding(&fleet, 1, "backup-failing", true);

    fs::remove_file(&dir).unwrap();
    fs::create_dir_all(&dir).unwrap();
    let of_lost_cluster = "wardlock-00000000-node1-20200101T000000Z.backup";
    fs::write(dir.join(of_lost_cluster), "").unwrap();
    let names = || -> BTreeSet<String> {
        let names = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.ends_with(".backup") && name != of_lost_cluster).collect()
    };
    let mut seen = BTreeSet::new();
    wait_until("the oldest backup is deleted", TIMEOUT, || {
        let present = names();
        seen.extend(present.iter().cloned());
        seen.len() > 2 && present.len() == 2
    });
    await_finding(&fleet, 1, "backup-failing", false);
    fleet.kill(1);
    let kept = names();
    assert!(!kept.contains(seen.first().unwrap()) && dir.join(of_lost_cluster).exists(), "{kept:?} of {seen:?}");
    let newest = kept.last().unwrap();
    assert_eq!(mode(&dir.join(newest)), 0o600);
    fleet.ok(&format!("backup inspect backups/{newest}"));

    fleet.start(1, "--data-dir d1 --backup-dir backups --backup-every-s 1h");
    wait_until("the metric has the newest file", TIMEOUT, || metric(&fleet, "last_success_timestamp_seconds") > 1e9);
    assert_eq!(names(), kept, "a restart does not begin the schedule again");
}

#[test]
fn a_failed_upload_is_retried_with_the_same_file_also_after_a_restart() {
    let mut fleet = Fleet::unstarted();
    let settings = format!(
        "data_dir = 'd1'\nbackup_dir = 'local'\nbackup_compress = true\nbackup_recipients = ['{}']\n\
         backup_upload = 'dd of=remote/{{name}} conv=excl'",
        keygen(&fleet, "key")
    );
    fs::write(file(&fleet, "node.toml"), settings).unwrap();
    fleet.start(1, "--bootstrap --config node.toml");
    fleet.logs(1, "the backup command failed (exit status: 1): dd: ");
    await_finding(&fleet, 1, "backup-failing", true);
    fleet.kill(1);
    fleet.start(1, "--config node.toml");
    fleet.logs(1, "the backup command failed");
    assert_eq!(metric(&fleet, "last_success_timestamp_seconds"), 0.0);
    let [name] = &super::names(&fleet, "local")[..] else { panic!("a retry has saved another file") };
    assert!(name.ends_with("Z.backup.gz.age"), "{name}");

    fs::create_dir(file(&fleet, "remote")).unwrap();
    // With `conv=excl`, a second upload after the restart would fail.
    for _ in 0..2 {
        wait_until("the backup counts", TIMEOUT, || metric(&fleet, "last_success_timestamp_seconds") > 1e9);
        fleet.kill(1);
        fleet.start(1, "--config node.toml");
    }
    fleet.ok(&format!("backup inspect remote/{name} --identity key"));
}
