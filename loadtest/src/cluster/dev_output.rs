//! Parses the output of `wardlock dev --processes`.
//!
//! It reads the text, because `--wardlock` may name any release, and those up to 0.2.0 have no `--output json`.

use std::net::SocketAddr;

/// A relevant line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DevLine {
    /// The address of the gateway.
    Ready(String),
    /// The address of the DNS server.
    Dns(SocketAddr),
    /// A node, its process, and the shell command that restarts it.
    Node { id: u32, pid: u32, command: String },
}

/// Parses a line. Returns `None` for all other lines.
pub(super) fn parse(line: &str) -> Option<DevLine> {
    if let Some(server) = line.strip_prefix("Wardlock is ready at ") {
        return server.starts_with("http://").then(|| DevLine::Ready(server.trim_end().to_owned()));
    }
    if let Some((ip, rest)) = line.strip_prefix("dig @").and_then(|at| at.split_once(" -p ")) {
        let port = rest.split_once(' ')?.0.parse().ok()?;
        return Some(DevLine::Dns(SocketAddr::new(ip.parse().ok()?, port)));
    }
    let (head, command) = line.strip_prefix("node ")?.split_once("; to start it again: ")?;
    let (id, pid) = head.split_once(" is process ")?;
    let (id, pid) = (id.parse().ok()?, pid.parse().ok()?);
    (pid > 1 && !command.trim().is_empty()).then(|| DevLine::Node { id, pid, command: command.trim().to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output, with a blank in a path.
    const PRINTED: &str = r#"Wardlock is ready at http://127.0.0.1:35211
3 nodes, 16 shards; data in /my dir, kept

Paste these in order: open a session, take a lock, look at it.

S=$(curl -s -X POST http://127.0.0.1:35211/api/v1/sessions -d '{"clientId":"me","ttl":60}')

Or find a service by DNS:

dig @127.0.0.1 -p 7453 SRV payments.service.wardlock

Ctrl-C drains and stops.

node 1 is process 4711; to start it again: /usr/bin/wardlock node --config '/my dir/node-1.toml' --certs '/my dir/certs'
node 2 is process 4712; to start it again: /usr/bin/wardlock node --config '/my dir/node-2.toml' --certs '/my dir/certs'
"#;

    #[test]
    fn the_address_the_processes_and_the_commands_are_found() {
        let parsed: Vec<DevLine> = PRINTED.lines().filter_map(parse).collect();
        let command = |n| format!("/usr/bin/wardlock node --config '/my dir/node-{n}.toml' --certs '/my dir/certs'");
        let expected = [
            DevLine::Ready("http://127.0.0.1:35211".to_owned()),
            DevLine::Dns(([127, 0, 0, 1], 7453).into()),
            DevLine::Node { id: 1, pid: 4711, command: command(1) },
            DevLine::Node { id: 2, pid: 4712, command: command(2) },
        ];
        assert_eq!(parsed, expected);
    }

    /// A signal to process 0 or 1, or to a negative number, would reach other processes.
    #[test]
    fn other_lines_are_ignored() {
        for line in [
            "node 1 (process 4711) ended: signal: 9 (SIGKILL); its log is /d/node-1.log",
            "node x is process 1; to start it again: y",
            "node 1 is process 0; to start it again: y",
            "node 1 is process 1; to start it again: y",
            "node 1 is process -7; to start it again: y",
            "node 1 is process 4711; to start it again: ",
            "Wardlock is ready at last",
            "dig @127.0.0.1 -p 70000 SRV payments.service.wardlock",
        ] {
            assert_eq!(parse(line), None, "{line}");
        }
    }
}
