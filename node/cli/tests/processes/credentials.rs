//! Commands and clients whose credentials expire or are revoked.

use std::{
    fs,
    os::unix::fs::symlink,
    process::{Child, Stdio},
};

use crate::support::{Dev, TIMEOUT, place, wait_until, wardlock};

const RULES: &str = r#"
[role.admin]
members = ["client"]
rules = ["administer cluster", "write * *", "read session *"]
[role.app]
members = ["token:app"]
rules = ["write * app/*"]
"#;

#[test]
fn commands_follow_their_token_file_and_end_at_a_revocation() {
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(&dir.path().join("data"), &["--shards", "2"]);
    let command = |line: &str| {
        let mut command = wardlock();
        command.args(line.split(' ')).env("WARDLOCK_SERVER", dev.server()).current_dir(dir.path());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    };
    let ok = |line: &str| {
        let output = command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        output.stdout
    };
    let file = |name: &str| dir.path().join(name);
    fs::write(file("access.toml"), RULES).unwrap();
    ok("access apply access.toml --yes");
    ok("access on");
    fs::write(file("second"), ok("access token create app")).unwrap();
    let first = String::from_utf8(ok("access token create app")).unwrap();
    fs::write(file("first"), &first).unwrap();
    symlink("first", file("token")).unwrap();

    // The keep-alives of the second command are far apart, so only its watch can tell it of the revocation in time.
    let holders: [Child; 3] = [
        "lock run --token-file token --ttl 6 app/renewed -- sleep 300",
        "elect run --token-file token --ttl 600 app/chief -- sleep 300",
        "service register --token-file token --ttl 6 app/web --address 10.0.0.1 --port 80",
    ]
    .map(|line| command(line).spawn().unwrap());
    let session = dev.until("/locks/app/renewed", TIMEOUT, |shown| shown.status == 200).text("sessionId");
    dev.until("/leader/app%2Fchief", TIMEOUT, |shown| shown.status == 200);
    dev.until("/services/app%2Fweb", TIMEOUT, |shown| shown.json()["total"] == 1);
    fs::remove_file(file("token")).unwrap();
    symlink("second", file("token")).unwrap();

    ok(&format!("access token revoke {}", first.split('_').nth(1).unwrap()));
    let path = format!("/sessions/{session}");
    let heard = dev.get(&path).json()["lastHeartbeat"].clone();
    dev.until(&path, TIMEOUT, |shown| shown.status == 200 && shown.json()["lastHeartbeat"] != heard);

    ok("access revoke token:app");
    let mut said = String::new();
    for mut holder in holders {
        wait_until("the holder ends", TIMEOUT, || holder.try_wait().unwrap().is_some());
        let output = holder.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(76), "{output:?}");
        said += &String::from_utf8_lossy(&output.stderr);
    }
    assert!(said.contains("lost: not authenticated"), "{said}");

    fs::write(file("empty"), "\n").unwrap();
    let output = command("lock ls --token-file empty").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("empty is empty"), "{output:?}");
    let output = command("lock ls --token-file token --certs missing").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("even with a bearer token"), "{output:?}");
    assert!(dev.stop().success());
}
