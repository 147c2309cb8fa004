//! Each failure has a clear error, and leaves neither a file that looks complete nor a directory that starts.

use std::{fs, process::Stdio};

use rustix::fs::{Mode, OFlags};

use super::{SAMPLE, assert_fails, file, mode, remote, shell};
use crate::support::{
    Signal,
    fleet::{Fleet, TIMEOUT},
    send, wait_until,
};

/// Lets writes beyond the first KiB of a file fail, as a full disk does.
const FULL_DISK: &str = "trap '' XFSZ; ulimit -f 1;";

#[test]
fn a_bad_file_is_refused_by_every_command() {
    let (fleet, sample) = (Fleet::unstarted(), fs::read(SAMPLE).unwrap());
    let changed =
        |at: usize| sample.iter().enumerate().map(|(index, byte)| byte ^ (2 * u8::from(index == at))).collect();
    for (bytes, says) in [
        (Vec::new(), "it is empty"),
        (b"node = 1\n".to_vec(), "not a Wardlock backup"),
        (b"\x1f\x8b\x08".to_vec(), "truncated or damaged"),
        (b"age-encryption.org/v1\n".to_vec(), "truncated or damaged"),
        (b"\x28\xb5\x2f\xfd".to_vec(), "zstd -d"),
        (sample[..sample.len() - 1].to_vec(), "truncated"),
        (changed(100), "damaged at byte 20"),
        (changed(sample.len() - 1), "SHA-256"),
        (changed(16), "newer version"),
    ] {
        fs::write(file(&fleet, "bad"), bytes).unwrap();
        for command in ["inspect bad", "restore bad --data-dir new --stopped-at now", "apply - --prefix p < bad"] {
            assert_fails(&fleet, &format!("wardlock backup {command}"), 1, says);
        }
        assert!(!file(&fleet, "new").exists());
    }
}

#[test]
fn a_failed_restore_leaves_no_directory_that_starts() {
    let fleet = Fleet::unstarted();
    fs::copy(SAMPLE, file(&fleet, "sample")).unwrap();
    for (flags, status, says) in [
        ("--data-dir new", 2, "--stopped-at"),
        ("--data-dir new --stopped-at 2020-01-01T00:00:00Z", 2, "still ran"),
        ("--data-dir new --stopped-at 2200-01-01T00:00:00Z", 2, "must have stopped"),
        ("--data-dir new --drill --shards 0", 2, "--shards"),
        ("--data-dir new --drill --incarnation 1", 1, "must be from 2"),
        ("--data-dir new --drill --cluster production", 1, "a backup of cluster \"sample\""),
        ("--data-dir certs --drill", 1, "not empty"),
    ] {
        assert_fails(&fleet, &format!("wardlock backup restore sample {flags}"), status, says);
    }
    assert_fails(&fleet, &format!("{FULL_DISK} wardlock backup restore sample --data-dir new --drill"), 1, "too large");
    assert!(!file(&fleet, "new").exists());

    for signal in [Signal::INT, Signal::TERM, Signal::HUP, Signal::KILL, Signal::KILL] {
        let log = fs::File::create(file(&fleet, "log")).unwrap();
        let mut restore = fleet.command("backup restore sample --data-dir new --stopped-at now");
        let mut restore = restore.stdout(Stdio::null()).stderr(log).spawn().unwrap();
        let names_the_session = || fs::read_to_string(file(&fleet, "log")).unwrap().contains("(nightly-job)");
        wait_until("the restore waits", TIMEOUT, names_the_session);
        assert_fails(&fleet, "wardlock backup restore sample --data-dir new --drill", 1, "in use");
        send(restore.id(), signal);
        assert!(!restore.wait().unwrap().success());
        assert_eq!(file(&fleet, "new").exists(), signal == Signal::KILL);
    }
    let node =
        format!("node --node 1 --cluster sample --certs certs --data-dir new --listen-quic {}", fleet.address(1));
    assert!(fleet.fails(&node).contains("its log is missing"));
    let again = "wardlock backup restore sample --data-dir new --drill";
    assert_fails(&fleet, &format!("touch new/new/mine; {again}"), 1, "not empty");
    assert!(shell(&fleet, &format!("rm new/new/mine; umask 0; {again}")).status.success());
    assert_eq!(["new/log.db", "new/snapshots.redb"].map(|name| mode(&file(&fleet, name))), [0o600; 2]);
    assert_fails(&fleet, again, 1, "not empty");
}

#[test]
fn a_failed_save_leaves_no_file_and_keeps_the_older_one() {
    let fleet = Fleet::of(1);
    // More than a pipe takes without a reader.
    assert!(
        shell(&fleet, "head -c 200000 /dev/zero | wardlock config set large --file - && mkdir out").status.success()
    );
    fs::write(file(&fleet, "out/.b.abc123.partial"), "of a killed save").unwrap();
    remote(&fleet, "backup save out/b");
    let older = fs::read(file(&fleet, "out/b")).unwrap();
    assert_fails(&fleet, &format!("{FULL_DISK} wardlock backup save out/b"), 1, "cannot write out/b");
    assert_fails(&fleet, "wardlock backup save - > /dev/full", 1, "No space left");
    assert_fails(&fleet, "wardlock backup save - | true", 141, "incomplete");
    assert_fails(&fleet, "wardlock backup save out", 1, "directory");
    assert_fails(&fleet, "wardlock backup save missing/b", 1, "cannot write missing/b: No such file");
    assert!(shell(&fleet, "umask 0; wardlock backup save - > redirected").status.success());
    assert_eq!(mode(&file(&fleet, "redirected")), 0o600);

    let zipped = "umask 0; wardlock backup save b.gz -- gzip && gzip -dc b.gz | wardlock backup inspect -";
    assert!(shell(&fleet, zipped).status.success());
    assert_eq!(mode(&file(&fleet, "b.gz")), 0o600);
    for filter in ["sh -c 'cat; false'", "sh -c 'cat > /dev/null'", "head -c 1", "./missing"] {
        assert_fails(&fleet, &format!("wardlock backup save out/b -- {filter}"), 1, "no backup was saved");
    }

    let out = file(&fleet, "out");
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let has_unnamed_files = rustix::fs::open(&out, flags, Mode::RUSR).is_ok();
    for signal in ["INT", "TERM", "HUP", "KILL"] {
        let filter = format!("sh -c 'cat; kill -{signal} $PPID; false'");
        assert!(!shell(&fleet, &format!("wardlock backup save out/b -- {filter}")).status.success());
        let files = if signal == "KILL" && !has_unnamed_files { 2 } else { 1 };
        assert_eq!((fs::read_dir(&out).unwrap().count(), &fs::read(out.join("b")).unwrap()), (files, &older));
    }
    remote(&fleet, "backup save out/b");
    assert_eq!(fs::read_dir(&out).unwrap().count(), 1);
}
