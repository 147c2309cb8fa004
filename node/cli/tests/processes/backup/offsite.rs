//! Compressed, encrypted and uploaded backups. `.ci/tests/backup` tries them with the real `age`, rclone and an S3 server.

#![expect(deprecated, reason = "backups use X25519 keys")]

use std::fs;

use age::{secrecy::ExposeSecret, x25519::Identity};

use super::{assert_fails, file, mode, names, parse, remote, shell};
use crate::support::{
    fleet::{Fleet, TIMEOUT},
    wait_until,
};

/// Writes a private key as an editor on Windows would save it, and returns the public key.
pub(super) fn keygen(fleet: &Fleet, name: &str) -> String {
    let key = Identity::generate();
    fs::write(file(fleet, name), format!("\u{feff}# a comment\r\n\r\n{}\r\n", key.to_string().expose_secret()))
        .unwrap();
    key.to_public().to_string()
}

#[track_caller]
fn ok(fleet: &Fleet, line: &str) -> String {
    let output = shell(fleet, line);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A cluster whose backup is larger than a pipe's buffer and than a chunk of age, even if it is compressed.
fn filled() -> Fleet {
    let fleet = Fleet::of(1);
    ok(&fleet, "head -c 200000 /dev/urandom | wardlock config set large --file - && wardlock config set db hunter2");
    fleet
}

#[test]
fn an_encrypted_backup_is_read_only_with_its_keys_and_only_if_it_is_whole() {
    let mut fleet = filled();
    let [first, second, _] = ["first", "second", "other"].map(|name| keygen(&fleet, name));
    fs::write(file(&fleet, "recipients"), second).unwrap();
    for compress in ["", " --compress"] {
        remote(&fleet, &format!("backup save b --recipient {first} --recipients-file recipients{compress}"));
        let bytes = fs::read(file(&fleet, "b")).unwrap();
        assert!(!bytes.windows(7).any(|part| part == b"hunter2") && mode(&file(&fleet, "b")) == 0o600);
        let found = parse(&fleet.ok("backup inspect b --identity other --identity second -o json"));
        assert!(found["values"] == 2 && found["encrypted"] == true, "{found}");
        assert_eq!(found["compressed"], !compress.is_empty());

        let mut flipped = bytes.clone();
        flipped[100_000] ^= 1;
        for bad in [&bytes[..100], &bytes[..bytes.len() - 1], &flipped, &[&bytes[..], b"\n"].concat()] {
            fs::write(file(&fleet, "bad"), bad).unwrap();
            assert_fails(&fleet, "wardlock backup inspect bad --identity first", 1, "truncated or damaged");
        }
    }
    let restore = "wardlock backup restore --data-dir new --stopped-at now --wait 0 --if-empty";
    for (flags, says) in [
        ("b", "the backup is encrypted"),
        ("b --identity other", "not encrypted to any key"),
        ("--identity first --download 'cat b missing'", "the backup command failed"),
    ] {
        assert_fails(&fleet, &format!("{restore} {flags}"), 1, says);
    }
    remote(&fleet, "config rm db");
    assert!(remote(&fleet, "backup apply b --identity first --prefix db").contains("1 to create"));

    fleet.kill(1);
    assert!(ok(&fleet, &format!("{restore} --identity first --download 'cat b'")).contains("Restored 2 values"));
    assert!(ok(&fleet, &format!("{restore} --download false")).contains("Nothing was restored"));
    fleet.start(1, "--data-dir new");
    assert_eq!(fleet.http(1, "GET", "/config/db", &serde_json::Value::Null).text("value"), "hunter2");
}

#[test]
fn an_upload_gets_the_whole_backup_or_never_starts() {
    let fleet = filled();
    for signal in ["TERM", "KILL"] {
        let orphan = format!("kill -{signal} $PPID; sleep 0.2; cat > part; mv part {signal}");
        shell(&fleet, &format!("wardlock backup save --compress --upload 'sh -c \"{orphan}\"'"));
        wait_until("the upload ends", TIMEOUT, || file(&fleet, signal).exists());
        ok(&fleet, &format!("gzip -dc {signal} | wardlock backup inspect -"));
    }
    assert_fails(&fleet, "trap '' XFSZ; ulimit -f 1; wardlock backup save --upload 'touch begun'", 1, "cannot write");
    assert!(!file(&fleet, "begun").exists());
    for (flags, says) in [
        ("--upload false", "no backup was uploaded"),
        ("--upload 'head -c 1'", "read only"),
        ("--upload ./missing", "cannot start"),
        ("b --upload false", "b was saved, but not uploaded"),
    ] {
        assert_fails(&fleet, &format!("wardlock backup save {flags}"), 1, says);
    }
}

#[test]
fn a_directory_keeps_the_newest_backups_of_one_series() {
    let fleet = Fleet::of(1);
    let save = || {
        let saved = ok(&fleet, "wardlock backup save --dir out --keep 2 --compress --upload 'tee {name}' -o json");
        parse(&saved)["name"].as_str().unwrap().to_owned()
    };
    let first = save();
    ok(&fleet, &format!("cmp {first} out/{first} && rm out/{first}"));
    let prefix = first.rsplit_once('-').unwrap().0;
    let [plain, oldest, older, of_node] = [("2019", ""), ("2020", ".gz"), ("2021", ".gz"), ("node1-2019", ".gz")]
        .map(|(year, ending)| format!("{prefix}-{year}0101T000000Z.backup{ending}"));
    ok(&fleet, &format!("cd out && touch {plain} {oldest} {older} {of_node}"));
    let newest = save();
    assert_eq!(names(&fleet, "out"), [plain, older, newest, of_node]);
}

#[test]
fn wrong_keys_and_commands_are_refused_without_showing_a_private_key() {
    let fleet = Fleet::unstarted();
    let (public, private) = (keygen(&fleet, "key"), Identity::generate().to_string());
    let (private, node) = (private.expose_secret(), "node --node 1 --data-dir d --print-config");
    // Points of low order.
    let zero = "age1qqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqq5cu47z";
    let one = "age1qyqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqj7vrya";
    for (words, says) in [
        (format!("backup save b --recipient {private}"), "this is a private key"),
        (format!("backup save b --recipient {public},{}", &public[..50]), "key 2: the public key is mistyped"),
        (format!("backup save b --recipient {zero}"), "no private key belongs"),
        (format!("{node} --backup-recipients {one}"), "backup_recipients: no private key belongs"),
        ("backup save b --recipient ''".into(), "not an age public key"),
        ("backup save b --recipient 'ssh-ed25519 AAAA'".into(), "only X25519"),
        ("backup save b --recipients-file key".into(), "key, line 3: this is a private key"),
        ("backup save b --recipients-file /dev/null".into(), "has no key"),
        ("backup save b --recipients-file /dev/zero".into(), "too large"),
        ("backup save b --keep 3".into(), "--keep"),
        ("backup save --upload cat --keep 3".into(), "--dir"),
        ("backup save --upload cat -- gzip".into(), "<FILE>"),
        ("backup save --upload 'cat > b'".into(), "without a shell"),
        ("backup save - --upload cat".into(), "only --upload"),
        (format!("backup inspect b --identity {private}"), "not the key itself"),
        (format!("backup inspect b --identity <(echo {public})"), "this is a public key"),
        (format!("{node} --backup-recipients {private}"), "backup_recipients: this is a private key"),
        (format!("{node} --backup-upload cat"), "backup_upload: needs backup_dir"),
    ] {
        let output = shell(&fleet, &format!("wardlock {words}"));
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && said.contains(says) && !said.contains("KEY-1"), "{words}: {said}");
    }
}
