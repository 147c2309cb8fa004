//! `wardlock backup save`: writes a backup of a running cluster to a file or a pipe.

use std::{
    cell::Cell,
    ffi::OsString,
    fs::{self, File, Permissions},
    io::{self, IsTerminal, Write},
    os::{fd::AsFd, unix::fs::PermissionsExt},
    path::{Path, PathBuf},
    process::{ExitCode, Stdio},
    time::Duration,
};

use clap::Args;
use tokio::{io::AsyncWriteExt, process::Command};
use wardlock_node::backup::{self, PartialFile, Progress, SaveError, Summary, Target};

use super::{count, inspect, is_dash, size};
use crate::{
    cli::{connect::Server, status_line::with_status_line, view},
    common::{
        failure::Failure,
        output::{self, Format, printable},
        signals::Signals,
    },
};

/// The time between two lines of progress, if stderr is not a terminal.
const LOG_EVERY: Duration = Duration::from_secs(2);

/// Save a backup of a running cluster.
///
/// The backup shows one moment of all shards, so it has no transaction in part. Changes of the configuration wait for a
/// few milliseconds; locks, reads and keep-alives never do. With access control it needs `administer cluster`.
///
/// The file holds secrets and gets mode 600. It gets its name only when it is complete, and then replaces an older file
/// of that name.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  wardlock backup save production.backup
  wardlock backup save production.backup.gz -- gzip
  wardlock backup save production.backup.age -- age -R recipients.txt")]
pub(super) struct SaveArgs {
    /// The file to write, or - for stdout.
    file: PathBuf,

    /// A command that compresses or encrypts from stdin to stdout. The file gets its output, and only if it succeeds.
    #[arg(last = true, value_name = "COMMAND")]
    filter: Vec<OsString>,
}

/// The place that the backup goes to.
enum Destination {
    File(PathBuf),
    /// Stdout, a pipe or a device. It gets the backup only when that is complete, because it cannot start again.
    Stream(File),
}

pub(super) async fn run(args: &SaveArgs, server: &Server) -> Result<ExitCode, Failure> {
    let name = if is_dash(&args.file) { "stdout".to_owned() } else { args.file.display().to_string() };
    let failed = |error: SaveError| match error {
        // The other commands end silently then, but here the user must learn that the backup is useless.
        SaveError::Io(error) if error.kind() == io::ErrorKind::BrokenPipe => {
            let name = printable(&name);
            output::complain(&format!(
                "wardlock: the backup is incomplete: the reader of {name} has closed the pipe\n"
            ));
            Failure::unread()
        }
        SaveError::Io(error) => Failure::error(format!("cannot write {name}: {error}")),
        error => Failure::error(format!("no backup was saved: {error}")),
    };
    if is_dash(&args.file) && io::stdout().is_terminal() {
        return Err(Failure::usage("stdout is a terminal: name a file, or pipe the backup into another command"));
    }
    match Destination::open(&args.file).map_err(|error| failed(error.into()))? {
        Destination::File(path) => {
            // A caught signal lets the partial file be deleted.
            let mut signals = Signals::to_clean_up()?;
            let mut file = PartialFile::create(&path).map_err(|error| failed(error.into()))?;
            let saving = async {
                let Some((filter, arguments)) = args.filter.split_first() else {
                    let summary = save(server, &mut file).await?.map_err(failed)?;
                    return file.publish().map(|()| summary).map_err(failed);
                };
                let mut buffer = Vec::new();
                let summary = save(server, &mut buffer).await?.map_err(failed)?;
                write_through(Command::new(filter).args(arguments), &buffer, &file)
                    .await
                    .map_err(|error| Failure::error(format!("no backup was saved: {}: {error}", filter.display())))?;
                file.publish_unchecked().map(|()| summary).map_err(|error| failed(error.into()))
            };
            let summary = signals.interrupt(saving).await?;
            output::show(server.output, || inspect::document(&summary), || describe(&summary, &name))
        }
        Destination::Stream(_) if !args.filter.is_empty() => {
            Err(Failure::usage(format!("{name} is not a regular file: name one, or pipe the backup into the command")))
        }
        Destination::Stream(mut stream) => {
            let mut buffer = Vec::new();
            let summary = save(server, &mut buffer).await?.map_err(failed)?;
            write_stream(&mut stream, &buffer).map_err(|error| failed(error.into()))?;
            match server.output {
                Format::Table => output::complain(&format!("{}\n", describe(&summary, &name))),
                Format::Json => output::complain(&format!("{}\n", inspect::document(&summary))),
            }
            Ok(ExitCode::SUCCESS)
        }
    }
}

impl Destination {
    fn open(path: &Path) -> io::Result<Destination> {
        if is_dash(path) {
            return Ok(Destination::Stream(io::stdout().as_fd().try_clone_to_owned()?.into()));
        }
        match fs::metadata(path) {
            // The file behind a symbolic link is replaced, not the link.
            Ok(found) if found.is_file() => fs::canonicalize(path).map(Destination::File),
            Ok(_) => File::options().write(true).open(path).map(Destination::Stream),
            Err(error) if path.as_os_str().as_encoded_bytes().ends_with(b"/") => Err(error),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Destination::File(path.to_owned())),
            Err(error) => Err(error),
        }
    }
}

async fn write_through(filter: &mut Command, backup: &[u8], file: &PartialFile) -> io::Result<()> {
    let mut child = filter.stdin(Stdio::piped()).stdout(file.handle()?).kill_on_drop(true).spawn()?;
    let written = child.stdin.take().expect("stdin is a pipe").write_all(backup).await;
    match child.wait().await? {
        status if !status.success() => Err(io::Error::other(status.to_string())),
        _ if file.handle()?.metadata()?.len() == 0 => Err(io::Error::other("it wrote nothing to stdout")),
        _ => written,
    }
}

/// If the shell has redirected stdout to a file, that file is made private and synced, too.
fn write_stream(stream: &mut File, backup: &[u8]) -> io::Result<()> {
    let is_file = stream.metadata()?.is_file();
    if is_file {
        // This fails for the file of another user, whose mode is that user's choice.
        let _ = stream.set_permissions(Permissions::from_mode(0o600));
    }
    stream.write_all(backup)?;
    if is_file { stream.sync_all() } else { Ok(()) }
}

/// Connects and saves, and shows the progress on stderr. The outer error is that of the connection.
async fn save(server: &Server, target: &mut impl Target) -> Result<Result<Summary, SaveError>, Failure> {
    let client = server.connect().await?;
    let progress = Cell::new(None);
    let line = || match progress.get() {
        Some(Progress { values, total, bytes }) => {
            format!("saved {values} of {}, {}", count(total, "value"), size(bytes))
        }
        None => "waiting for the leaders of all shards".to_owned(),
    };
    let log = async {
        loop {
            tokio::time::sleep(LOG_EVERY).await;
            output::complain(&format!("wardlock: {}\n", line()));
        }
    };
    let saving = backup::save(&client, target, |reached| progress.set(Some(reached)));
    Ok(tokio::select! {
        saved = with_status_line(async || Some(line()), saving) => saved,
        never = log, if !io::stderr().is_terminal() => never,
    })
}

fn describe(Summary { header, counts, bytes, .. }: &Summary, name: &str) -> String {
    printable(&format!(
        "saved cluster {} as of {} to {name}: {}, {}, {}",
        header.cluster,
        view::time(header.taken),
        count(counts.values, "value"),
        count(counts.webhooks, "webhook"),
        size(*bytes)
    ))
}
