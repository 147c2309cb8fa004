//! The parent's side of a process with [`candidates`].

use std::time::Duration;

use tokio::sync::mpsc;

use super::{
    candidates,
    leader_history::{At, How},
};
use crate::{
    cluster::Cluster,
    verify::scenarios::child::{ChildLines, ChildProcess},
};

/// An event that a process reports.
#[derive(Debug, PartialEq)]
pub(super) enum CandidateEvent {
    /// The process has a session.
    Ready { process: u32 },
    /// A candidate has become leader.
    Leads { process: u32, name: String, token: u64, at: At },
    /// A candidate does not lead any more.
    Left { process: u32, name: String, token: u64, at: At, how: How },
    /// The process has failed.
    Failed { process: u32, why: String },
}

/// A running process with candidates.
pub(super) struct Process(ChildProcess);

impl Process {
    /// Starts the process, and sends its events to `events`.
    pub(super) fn start(
        number: u32,
        cluster: &Cluster,
        ttl: Duration,
        events: mpsc::Sender<CandidateEvent>,
    ) -> anyhow::Result<Process> {
        let arguments = [("--ttl", format!("{}ms", ttl.as_millis())), ("--called", format!("candidates-{number}"))];
        let (child, lines) = ChildProcess::start("candidates", (cluster.server(), &cluster.certs()), &arguments)?;
        tokio::spawn(forward_events(number, lines, events));
        Ok(Process(child))
    }

    /// Starts a candidate in an election.
    pub(super) async fn stand(&mut self, name: &str) -> anyhow::Result<()> {
        self.0.write_line(&format!("stand {name}")).await
    }

    /// Lets the leader of an election resign.
    pub(super) async fn resign(&mut self, name: &str) -> anyhow::Result<()> {
        self.0.write_line(&format!("resign {name}")).await
    }

    /// Kills the process, and returns the time.
    pub(super) async fn kill(&mut self) -> anyhow::Result<At> {
        self.0.kill()?;
        let at = candidates::now();
        self.0.wait().await?;
        Ok(at)
    }
}

async fn forward_events(process: u32, mut lines: ChildLines, events: mpsc::Sender<CandidateEvent>) {
    while let Ok(Some(line)) = lines.next_line().await {
        let event = parse(process, &line).unwrap_or(CandidateEvent::Failed { process, why: line });
        if events.send(event).await.is_err() {
            return;
        }
    }
}

fn parse(process: u32, line: &str) -> Option<CandidateEvent> {
    let words: Vec<&str> = line.split(' ').collect();
    let how = |word: &str| match word {
        "resigns" => Some(How::Resigned),
        "lost" => Some(How::Lost),
        _ => None,
    };
    match words[..] {
        ["ready"] => Some(CandidateEvent::Ready { process }),
        [verb, name, token, at] => {
            let (name, token) = (name.to_owned(), token.parse().ok()?);
            let at = Duration::from_nanos(at.parse().ok()?);
            match verb {
                "leads" => Some(CandidateEvent::Leads { process, name, token, at }),
                _ => Some(CandidateEvent::Left { process, name, token, at, how: how(verb)? }),
            }
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_parsed() {
        let (name, at) = ("elections/7".to_owned(), Duration::from_nanos(12));
        assert_eq!(parse(3, "ready"), Some(CandidateEvent::Ready { process: 3 }));
        let leads = CandidateEvent::Leads { process: 3, name: name.clone(), token: 9, at };
        assert_eq!(parse(3, "leads elections/7 9 12"), Some(leads));
        let left = CandidateEvent::Left { process: 3, name, token: 9, at, how: How::Resigned };
        assert_eq!(parse(3, "resigns elections/7 9 12"), Some(left));
        for other in ["", "leads elections/7 9", "leads elections/7 x 12", "Error: no session"] {
            assert_eq!(parse(3, other), None, "{other}");
        }
    }
}
