//! A child process of `elections` with candidates, for the parent to kill.
//!
//! The process has one session. On stdin it reads `stand NAME` and `resign NAME`. On stdout it prints `ready`, and
//! then `leads NAME TOKEN AT`, `resigns NAME TOKEN AT` and `lost NAME TOKEN AT`, with the time in nanoseconds of the
//! machine's monotonic clock. A candidate that has resigned campaigns again. If the session is lost, all candidates
//! campaign again with a new one. The process ends when its stdin ends.

use std::{collections::BTreeMap, path::PathBuf, process::ExitCode, rc::Rc, time::Duration};

use anyhow::Context;
use clap::Args;
use tokio::{sync::Notify, task::LocalSet};
use wardlock_client::{Client, LockError, Session};

use super::leader_history::At;
use crate::{args::nonzero_duration, verify::scenarios::child::parent_lines};

/// How long one campaign waits before it is repeated.
const CAMPAIGN: Duration = Duration::from_secs(600);
/// The pause after a campaign that failed.
const PAUSE: Duration = Duration::from_millis(100);

/// Campaign in elections, as stdin says.
#[derive(Args, Debug)]
pub(crate) struct CandidateArgs {
    #[arg(long)]
    server: String,
    #[arg(long)]
    certs: PathBuf,
    #[arg(long, value_parser = nonzero_duration)]
    ttl: Duration,
    #[arg(long)]
    called: String,
}

/// The time of a clock that all processes of this machine share.
pub(super) fn now() -> At {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    Duration::new(u64::try_from(time.tv_sec).unwrap_or(0), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// Prints an event.
fn print(verb: &str, name: &str, token: u64, at: At) {
    println!("{verb} {name} {token} {}", at.as_nanos());
}

pub(crate) async fn command(options: &CandidateArgs) -> anyhow::Result<ExitCode> {
    LocalSet::new().run_until(stand_and_resign(options)).await
}

async fn stand_and_resign(options: &CandidateArgs) -> anyhow::Result<ExitCode> {
    let client = Client::at(&options.server, Some(&options.certs)).await?;
    let mut commands = parent_lines()?;
    let mut candidates: BTreeMap<String, Rc<Notify>> = BTreeMap::new();
    let mut is_first = true;
    loop {
        let session = client
            .session(options.called.as_str())
            .ttl(options.ttl)
            .open()
            .await
            .context("the session cannot be opened")?;
        if std::mem::take(&mut is_first) {
            println!("ready");
        }
        for (name, resign) in &candidates {
            tokio::task::spawn_local(stand(session.clone(), name.clone(), Rc::clone(resign)));
        }
        let lost = session.cancelled();
        loop {
            let line = tokio::select! {
                line = commands.recv() => line,
                // Each leader prints `lost`, and all candidates campaign again.
                () = lost.cancelled() => break,
            };
            let Some(line) = line else { return Ok(ExitCode::SUCCESS) };
            match line.split_once(' ') {
                Some(("stand", name)) => {
                    let resign = Rc::new(Notify::new());
                    candidates.insert(name.to_owned(), Rc::clone(&resign));
                    tokio::task::spawn_local(stand(session.clone(), name.to_owned(), resign));
                }
                Some(("resign", name)) => candidates.get(name).into_iter().for_each(|resign| resign.notify_one()),
                _ => anyhow::bail!("unexpected line on stdin: {line:?}"),
            }
        }
    }
}

/// Campaigns in an election until the session is lost.
async fn stand(session: Session, name: String, resign: Rc<Notify>) {
    loop {
        let leadership = match session.election(&name).campaign(CAMPAIGN).await {
            Ok(leadership) => leadership,
            Err(LockError::SessionLost) => return,
            Err(_) => {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        let token = leadership.fencing_token().0;
        print("leads", &name, token, now());
        tokio::select! {
            () = leadership.lost() => print("lost", &name, token, now()),
            () = resign.notified() => {
                print("resigns", &name, token, now());
                // If this fails, the lock is released in the background.
                let _ = leadership.resign().await;
            }
        }
    }
}
