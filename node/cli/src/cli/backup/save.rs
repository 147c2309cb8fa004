//! `wardlock backup save`: writes a backup of a running cluster to a file, a pipe or an upload command.

use std::{
    cell::Cell,
    ffi::OsString,
    fs::{self, File, Permissions},
    io::{self, BufRead, BufReader, IsTerminal},
    os::{fd::AsFd, unix::fs::PermissionsExt},
    path::{Path, PathBuf},
    process::{ExitCode, Stdio},
    time::SystemTime,
};

use clap::Args;
use serde_json::Value;
use tokio::{
    io::AsyncWriteExt,
    process::{ChildStdin, Command},
};
use wardlock_node::backup::{
    Origin, Packing, PartialFile, Progress, Recipient, SaveError, Series, Summary, Transfer, memory_file,
};
use wardlock_placement::Lineage;

use super::{count, inspect, is_dash, size};
use crate::{
    cli::{connect::Server, status_line::with_progress, view},
    common::{
        failure::Failure,
        output::{self, Format, printable},
        signals::Signals,
    },
};

/// Save a backup of a running cluster.
///
/// The backup shows one moment of all shards, so it has no transaction in part. Changes of the configuration wait for a
/// few milliseconds; locks, reads and keep-alives never do. With access control it needs `administer cluster`.
///
/// The file holds secrets and gets mode 600. It gets its name only when it is complete, and replaces only an older backup
/// of the same cluster. An upload starts only when the backup is complete, and goes on if this command is killed.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  wardlock backup save production.backup
  wardlock backup save production.backup.gz.age --compress --recipients-file recipients.txt
  wardlock backup save --dir /mnt/backup --keep 48 --compress
  wardlock backup save --recipients-file recipients.txt --upload 'rclone rcat s3:backups/{name}'
  wardlock backup save production.backup.zst -- zstd")]
pub(super) struct SaveArgs {
    /// The file to write, or - for stdout.
    #[arg(required_unless_present_any = ["dir", "upload"])]
    file: Option<PathBuf>,

    /// Write into this directory, under the name CLUSTER-ID-TIME.backup[.gz][.age].
    #[arg(long, value_name = "DIR", conflicts_with_all = ["file", "filter"])]
    dir: Option<PathBuf>,

    /// Delete this cluster's oldest backups in --dir beyond this number. [default: keep all]
    #[arg(long, value_name = "COUNT", requires = "dir", conflicts_with = "file", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,

    /// Compress the backup with gzip.
    #[arg(long)]
    compress: bool,

    /// Encrypt the backup to this public key (age1…). Can be given several times.
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    recipient: Vec<String>,

    /// Encrypt the backup to the public keys in this file, one on each line. Can be given several times.
    #[arg(long, value_name = "FILE")]
    recipients_file: Vec<PathBuf>,

    /// A command that gets the complete backup on its stdin. It runs without a shell, and {name} stands for the file's
    /// name. Without FILE and --dir, the backup is kept in memory, and named as for --dir.
    #[arg(long, value_name = "COMMAND")]
    upload: Option<Transfer>,

    /// A command that compresses or encrypts from stdin to stdout. The file gets its output, and only if it succeeds.
    #[arg(last = true, value_name = "COMMAND", requires = "file")]
    filter: Vec<OsString>,
}

impl SaveArgs {
    fn packing(&self) -> Result<Packing, Failure> {
        let wrong = |flag: &str, why: String| Failure::usage(format!("{flag}: {why}"));
        let mut recipients = Recipient::parse_all(&self.recipient).map_err(|why| wrong("--recipient", why))?;
        for path in &self.recipients_file {
            recipients.extend(Recipient::read_file(path).map_err(|why| wrong("--recipients-file", why))?);
        }
        let is_named_age = self.file.as_deref().and_then(Path::extension).is_some_and(|extension| extension == "age");
        if is_named_age && recipients.is_empty() && self.filter.is_empty() {
            output::complain("wardlock: despite its name, the file is not encrypted: add --recipient\n");
        }
        Packing::new(self.compress, recipients).map_err(Failure::usage)
    }

    /// The destination, for messages.
    fn place(&self) -> String {
        match (&self.file, &self.dir) {
            (Some(file), _) if is_dash(file) => "stdout".to_owned(),
            (Some(path), _) | (_, Some(path)) => path.display().to_string(),
            (None, None) => "the backup".to_owned(),
        }
    }

    fn cannot_write(&self, error: io::Error) -> Failure {
        if error.kind() != io::ErrorKind::BrokenPipe {
            return Failure::error(format!("cannot write {}: {error}", self.place()));
        }
        // The other commands end silently then, but here the user must learn that the backup is useless.
        let place = printable(&self.place());
        output::complain(&format!("wardlock: the backup is incomplete: the reader of {place} has closed the pipe\n"));
        Failure::unread()
    }
}

/// The place that the backup goes to.
enum Destination {
    File(PathBuf),
    /// Stdout, a pipe or a device. It gets the backup only when that is complete, because it cannot start again.
    Stream(File),
    /// Only the upload gets the backup.
    Memory,
}

/// A complete backup.
struct Saved {
    summary: Summary,
    file: File,
    /// The size of the file, after compression and encryption.
    bytes: u64,
    /// The file name, without a directory.
    name: String,
    series: Series,
}

pub(super) async fn run(args: &SaveArgs, server: &Server) -> Result<ExitCode, Failure> {
    let (packing, cannot_write) = (args.packing()?, |error| args.cannot_write(error));
    if args.file.as_deref().is_some_and(is_dash) && io::stdout().is_terminal() {
        return Err(Failure::usage("stdout is a terminal: name a file, or pipe the backup into another command"));
    }
    let path = match Destination::of(args).map_err(cannot_write)? {
        Destination::Stream(stream) => return save_to_stream(args, server, &packing, stream).await,
        Destination::File(path) => Some(path),
        Destination::Memory => None,
    };
    // A caught signal lets the partial file be deleted.
    let mut signals = Signals::to_clean_up()?;
    let saved = match &path {
        Some(path) => signals.interrupt(save_to_file(args, server, &packing, path)).await?,
        None => signals.interrupt(save(args, server, &packing, None)).await?,
    };
    let local = args.file.clone().or_else(|| Some(args.dir.as_ref()?.join(&saved.name)));
    let local = local.map(|path| path.display().to_string());
    if let Some(command) = &args.upload {
        let failed = |error| match &local {
            Some(path) => Failure::error(format!("{path} was saved, but not uploaded: {error}")),
            None => Failure::error(format!("no backup was uploaded: {error}")),
        };
        signals.interrupt(async { command.upload(&saved.file, &saved.name).await.map_err(failed) }).await?;
    }
    let place = match (local, &args.upload) {
        (Some(path), None) => path,
        (Some(path), Some(_)) => format!("{path}, and uploaded it"),
        (None, _) => format!("the upload command, as {}", saved.name),
    };
    output::show(server.output, || saved.document(), || saved.describe(&place, &packing))
}

async fn save_to_file(args: &SaveArgs, server: &Server, packing: &Packing, path: &Path) -> Result<Saved, Failure> {
    let cannot_write = |error| args.cannot_write(error);
    let mut partial = PartialFile::create(path).map_err(cannot_write)?;
    let file = partial.handle().map_err(cannot_write)?;
    let saved = match args.filter.split_first() {
        None => save(args, server, packing, Some(file)).await?,
        Some((filter, arguments)) => {
            let saved = save(args, server, packing, None).await?;
            let bytes = write_through(Command::new(filter).args(arguments), &saved.file, &file)
                .await
                .map_err(|error| Failure::error(format!("no backup was saved: {}: {error}", filter.display())))?;
            Saved { file, bytes, ..saved }
        }
    };
    if args.dir.is_some() {
        // The name has the cluster's id.
        partial.set_name(&saved.name);
        partial.publish_unchecked().map_err(cannot_write)?;
    } else {
        replace(args, partial, path, saved.summary.header.lineage)?;
    }
    if let (Some(dir), Some(keep)) = (&args.dir, args.keep)
        && let Err(error) = saved.series.prune(dir, &saved.name, keep as usize)
    {
        output::complain(&format!("wardlock: cannot delete old backups in {}: {error}\n", printable(&args.place())));
    }
    Ok(saved)
}

/// Gives a backup the name that the user has chosen, unless that could destroy the backup of another cluster.
fn replace(args: &SaveArgs, partial: PartialFile, path: &Path, cluster: Lineage) -> Result<(), Failure> {
    let (place, cannot_write) = (args.place(), |error| args.cannot_write(error));
    let refusal = match Origin::of(path, cluster).map_err(cannot_write)? {
        Origin::Nothing | Origin::ThisCluster => None,
        Origin::OtherCluster => Some(
            "is a backup of another cluster, or of this one before it was restored, recovered or bootstrapped again",
        ),
        Origin::Unknown => Some("exists, and nothing shows that it is a backup of this cluster"),
    };
    if let Some(why) = refusal {
        return Err(Failure::error(format!("no backup was saved: {place} {why}; move it away, or give another name")));
    }
    partial.publish_unchecked().map_err(cannot_write)?;
    if let Err(error) = Origin::record(path, cluster) {
        let place = printable(&place);
        output::complain(&format!("wardlock: cannot label {place}, so the next save will not replace it: {error}\n"));
    }
    Ok(())
}

async fn save_to_stream(
    args: &SaveArgs,
    server: &Server,
    packing: &Packing,
    mut stream: File,
) -> Result<ExitCode, Failure> {
    let place = args.place();
    if args.upload.is_some() {
        return Err(Failure::usage(format!("{place} is not a regular file: name one, or give only --upload")));
    }
    if !args.filter.is_empty() {
        return Err(Failure::usage(format!(
            "{place} is not a regular file: name one, or pipe the backup into the command"
        )));
    }
    let saved = save(args, server, packing, None).await?;
    write_stream(&mut stream, &saved.file).map_err(|error| args.cannot_write(error))?;
    match server.output {
        Format::Table => output::complain(&format!("{}\n", saved.describe(&place, packing))),
        Format::Json => output::complain(&format!("{}\n", saved.document())),
    }
    Ok(ExitCode::SUCCESS)
}

impl Destination {
    fn of(args: &SaveArgs) -> io::Result<Destination> {
        match (&args.file, &args.dir) {
            (Some(path), _) => Destination::open(path),
            // The final name follows from the backup's header.
            (_, Some(dir)) => Series::create_dir(dir).map(|()| Destination::File(dir.join("backup"))),
            (None, None) => Ok(Destination::Memory),
        }
    }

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

/// Returns the size of the filter's output.
async fn write_through(filter: &mut Command, backup: &File, output: &File) -> io::Result<u64> {
    let mut child = filter.stdin(Stdio::piped()).stdout(output.try_clone()?).kill_on_drop(true).spawn()?;
    let written = feed(backup, child.stdin.take().expect("stdin is a pipe")).await;
    match (child.wait().await?, output.metadata()?.len()) {
        (status, _) if !status.success() => Err(io::Error::other(status.to_string())),
        (_, 0) => Err(io::Error::other("it wrote nothing to stdout")),
        (_, bytes) => written.map(|()| bytes),
    }
}

async fn feed(backup: &File, mut stdin: ChildStdin) -> io::Result<()> {
    let mut backup = BufReader::new(backup);
    while !backup.fill_buf()?.is_empty() {
        stdin.write_all(backup.buffer()).await?;
        backup.consume(backup.buffer().len());
    }
    Ok(())
}

/// If the shell has redirected stdout to a file, that file is made private and synced, too.
fn write_stream(stream: &mut File, mut backup: &File) -> io::Result<()> {
    let is_file = stream.metadata()?.is_file();
    if is_file {
        // This fails for the file of another user, whose mode is that user's choice.
        let _ = stream.set_permissions(Permissions::from_mode(0o600));
    }
    io::copy(&mut backup, stream)?;
    if is_file { stream.sync_all() } else { Ok(()) }
}

/// Connects and saves into `file`, or else into memory, and shows the progress on stderr.
async fn save(args: &SaveArgs, server: &Server, packing: &Packing, file: Option<File>) -> Result<Saved, Failure> {
    let cannot_write = |error| args.cannot_write(error);
    let file = file.map_or_else(memory_file, Ok).map_err(cannot_write)?;
    let client = server.connect_for_bulk().await?;
    let progress = Cell::new(None);
    let line = || match progress.get() {
        Some(Progress { values, total, bytes }) => {
            format!("saved {values} of {}, {}", count(total, "value"), size(bytes))
        }
        None => "waiting for the leaders of all shards".to_owned(),
    };
    let note = |reached| progress.set(Some(reached));
    let saved = with_progress(line, packing.save(&client, &file, &note)).await;
    let summary = saved.map_err(|error| match error {
        SaveError::Io(error) => cannot_write(error),
        error => Failure::error(format!("no backup was saved: {error}")),
    })?;
    let series = Series::new(&summary.header.cluster, summary.header.lineage, None, packing);
    let given = args.file.as_deref().and_then(Path::file_name);
    let name = given.map_or_else(|| series.name(SystemTime::now()), |name| name.display().to_string());
    Ok(Saved { bytes: file.metadata().map_err(cannot_write)?.len(), summary, file, name, series })
}

impl Saved {
    fn document(&self) -> Value {
        let mut document = inspect::document(&self.summary);
        document["name"] = self.name.as_str().into();
        document["storedBytes"] = self.bytes.into();
        document
    }

    fn describe(&self, place: &str, packing: &Packing) -> String {
        let Summary { header, counts, .. } = &self.summary;
        printable(&format!(
            "saved cluster {} as of {} to {place}: {}, {}, {}{}",
            header.cluster,
            view::time(header.taken),
            count(counts.values, "value"),
            count(counts.webhooks, "webhook"),
            size(self.bytes),
            if packing.encrypts() { ", encrypted" } else { "" }
        ))
    }
}
