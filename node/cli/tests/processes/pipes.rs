//! Commands whose reader closes the pipe, as `head` does.

use std::{
    io::{BufRead, BufReader, Read},
    process::{Child, Stdio},
};

use crate::support::{Dev, TIMEOUT, place, wait_until, wardlock};

/// The exit status that a shell reports for a process that PIPE has ended.
const UNREAD: Option<i32> = Some(141);

fn start(dev: &Dev, arguments: &[&str], stdout: impl Into<Stdio>) -> Child {
    let mut command = wardlock();
    command.args(arguments).args(["--server", &dev.server()]).stdin(Stdio::null()).stderr(Stdio::piped());
    command.stdout(stdout).spawn().unwrap()
}

/// Checks that the command ends by itself and prints no error.
fn ends(what: &str, mut child: Child) {
    let mut status = None;
    wait_until(&format!("{what} ends with its reader"), TIMEOUT, || {
        status = child.try_wait().unwrap();
        status.is_some()
    });
    let mut said = String::new();
    child.stderr.take().unwrap().read_to_string(&mut said).unwrap();
    assert_eq!((status.unwrap().code(), said.as_str()), (UNREAD, ""), "{what}");
}

#[test]
fn a_stream_ends_with_its_reader_while_nothing_happens() {
    let _place = place();
    let dev = Dev::anywhere(&["--shards", "2"]);
    for stream in [
        &["watch", "--prefix", ""][..],
        &["service", "watch", "payments"],
        &["elect", "observe", "scheduler"],
        &["lock", "top", "--watch"],
    ] {
        let what = stream.join(" ");
        let mut child = start(&dev, stream, Stdio::piped());
        let reader = BufReader::new(child.stdout.take().unwrap());
        // Only `watch` needs an event. The other streams print the current state first.
        if stream[0] == "watch" {
            let first = std::thread::spawn(move || first_line(reader));
            wait_until("the watch prints an event", TIMEOUT, || {
                let (session, name) = (dev.open("me", 600.0), "pipes");
                dev.acquire(name, &session);
                dev.close(&session);
                first.is_finished()
            });
            assert_ne!(first.join().unwrap(), "", "{what}");
        } else {
            assert_ne!(first_line(reader), "", "{what}");
        }
        ends(&what, child);
    }
    // The pipe is closed from the start.
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    ends("a watch without a reader", start(&dev, &["watch", "--prefix", ""], writer));
    assert!(dev.stop().success());
}

/// Reads one line and closes the pipe.
fn first_line(mut reader: impl BufRead) -> String {
    let mut line = String::new();
    reader.read_line(&mut line).unwrap();
    line
}

/// The pipe is closed from the start. The command still does its work.
#[test]
fn a_plain_command_says_that_its_answer_is_lost() {
    let _place = place();
    let dev = Dev::anywhere(&["--shards", "1"]);
    for plain in [&["config", "set", "pipes", "1"][..], &["cluster", "show"], &["lock", "ls", "-o", "json"]] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        ends(&plain.join(" "), start(&dev, plain, writer));
    }
    assert_eq!(dev.get("/config/pipes").status, 200);
    assert!(dev.stop().success());
}
