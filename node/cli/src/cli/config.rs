//! `wardlock config`: reads and changes configuration values and their versions.

pub(super) mod batches;
mod diff;
pub(super) mod difference;
mod edit;
mod entry;
mod export;
mod import;
mod source;

use std::{path::PathBuf, process::ExitCode};

use clap::{Args, Subcommand};
use serde_json::Value;
use wardlock_client::{Client, ConfigEntry};
use wardlock_protocol::{Answer, ConfigView, Key, Name, Query, ScanDetail, Version, limits};
use wardlock_router::api::documents;

use self::entry::{existing, guess, path, say, unchanged, version, versions, warn_of_invalid_json};
use super::{
    args,
    connect::{Server, TIMEOUT},
    stale::{self, Freshness},
    view,
};
use crate::common::{
    failure::Failure,
    output::{self, Format, Table},
};

/// Read and change configuration values.
#[derive(Args, Debug)]
pub(super) struct ConfigArgs {
    #[command(flatten)]
    server: Server,

    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Subcommand, Debug)]
enum ConfigCommand {
    Get(Get),
    #[command(alias = "put")]
    Set(Set),
    Edit(edit::Edit),
    #[command(alias = "del")]
    Rm(Rm),
    Ls(Ls),
    Log(Log),
    Diff(diff::Diff),
    Rollback(Rollback),
    Export(export::Export),
    Import(import::Import),
}

/// Print a value.
#[derive(Args, Debug)]
#[command(after_help = "\
Prints only the value. With -o json it prints a document with the value and its version.

Exit status: 0, or 1 if the path has no value.

Example:
  wardlock config get payments/limits.yaml > limits.yaml
  wardlock config get payments/limits.yaml --stale --max-age 5")]
struct Get {
    /// Configuration path, such as payments/limit.
    #[arg(value_parser = args::name)]
    path: Name,

    /// Print the value of this version. `config log` lists the versions.
    #[arg(long = "at", value_name = "VERSION", value_parser = version)]
    at: Option<Version>,

    #[command(flatten)]
    freshness: Freshness,
}

/// Set the value of a path.
#[derive(Args, Debug)]
#[command(after_help = "\
Prints the new version.

Exit status: 0, or 3 if --expect does not match the current version.

Example:
  wardlock config set payments/limit 100 --expect 3
  wardlock config set payments/limits.yaml --file limits.yaml --type application/yaml")]
struct Set {
    /// Configuration path, such as payments/limit.
    #[arg(value_parser = args::name)]
    path: Name,

    /// New value. Put `--` before one that looks like an option.
    #[arg(required_unless_present = "file", allow_hyphen_values = true)]
    value: Option<String>,

    /// Read the value from a file; `-` is stdin.
    #[arg(short, long, value_name = "FILE", conflicts_with = "value")]
    file: Option<PathBuf>,

    /// Media type of the value. [default: that of the latest version, or else plain text or binary data]
    #[arg(short, long = "type", value_name = "TYPE")]
    content_type: Option<String>,

    #[command(flatten)]
    expect: Expect,
}

/// Delete the value of a path, or all values with a prefix.
#[derive(Args, Debug)]
#[command(after_help = "\
Past versions are kept for a while: `config rollback` restores one.

With --prefix or --all, the command lists the paths and asks first. Without a terminal, it needs --yes.

Example:
  wardlock config rm payments/limit
  wardlock config rm --prefix staging/payments/")]
struct Rm {
    /// Configuration path, such as payments/limit.
    #[arg(value_parser = args::name, required_unless_present_any = ["prefix", "all"])]
    path: Option<Name>,

    /// Delete all paths with this prefix, which must not be empty.
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["path", "expect"])]
    prefix: Option<String>,

    /// Delete all paths.
    #[arg(long, conflicts_with_all = ["path", "prefix", "expect"])]
    all: bool,

    #[command(flatten)]
    consent: import::Consent,

    #[command(flatten)]
    expect: Expect,
}

/// List paths.
#[derive(Args, Debug)]
#[command(after_help = "\
The paths are read in one step, so they never include half of a transaction, unless you add --stale.

Example:
  wardlock config ls payments/
  wardlock config ls payments/ --values -o json")]
struct Ls {
    /// Only paths with this prefix.
    #[arg(default_value = "")]
    prefix: String,

    /// Show the values, too.
    #[arg(long, conflicts_with = "stale")]
    values: bool,

    #[command(flatten)]
    freshness: Freshness,
}

/// List the stored versions of a path, newest first.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  wardlock config log payments/limits.yaml")]
struct Log {
    /// Configuration path, such as payments/limit.
    #[arg(value_parser = args::name)]
    path: Name,
}

/// Restore the value of a past version.
#[derive(Args, Debug)]
#[command(after_help = "\
The restored value is a new version, so the history stays complete. This also works after a deletion.

Example:
  wardlock config rollback payments/limits.yaml 3")]
struct Rollback {
    /// Configuration path, such as payments/limit.
    #[arg(value_parser = args::name)]
    path: Name,

    /// The version to restore.
    #[arg(value_name = "VERSION", value_parser = version)]
    to: Version,

    #[command(flatten)]
    expect: Expect,
}

#[derive(Args, Debug)]
struct Expect {
    /// Write only if the path is at this version; 0 means that it must have no value.
    #[arg(long, value_name = "VERSION", value_parser = version)]
    expect: Option<Version>,
}

impl Expect {
    fn on<'a>(&self, config: ConfigEntry<'a>) -> ConfigEntry<'a> {
        match self.expect {
            Some(version) => config.expecting(version),
            None => config,
        }
    }
}

/// Runs the command.
pub(super) async fn run(args: ConfigArgs) -> Result<ExitCode, Failure> {
    let (server, format) = (&args.server, args.server.output);
    match args.command {
        ConfigCommand::Get(get) => self::get(get, &server.connect().await?, format).await,
        ConfigCommand::Set(set) => self::set(set, server).await,
        ConfigCommand::Edit(edit) => edit::run(&edit, &server.connect().await?, format).await,
        ConfigCommand::Rm(rm) => self::rm(&rm, server).await,
        ConfigCommand::Export(export) => export::run(&export, &server.connect_for_bulk().await?).await,
        ConfigCommand::Import(import) => import::run(&import, server).await,
        ConfigCommand::Ls(ls) => self::ls(&ls, &server.connect().await?, format).await,
        ConfigCommand::Log(log) => self::log(&log, &server.connect().await?, format).await,
        ConfigCommand::Diff(diff) => diff::run(&diff, &server.connect().await?, format).await,
        ConfigCommand::Rollback(back) => {
            let client = server.connect().await?;
            let config = back.expect.on(path(&client, &back.path));
            let done = config.rollback(back.to).await.map_err(unchanged)?;
            say(&back.path, &done, format, &format!("rolled back to version {}", back.to))
        }
    }
}

async fn get(get: Get, client: &Client, format: Format) -> Result<ExitCode, Failure> {
    let query = Query::Config { key: Key::config(get.path.clone()), version: get.at };
    let Answer::Config(found) = get.freshness.read(client, query).await? else { return Err(stale::unexpected()) };
    let found = existing(&get.path, get.at, found)?;
    match format {
        Format::Json => output::print_json(&documents::exact::config(&found))?,
        Format::Table => output::print_bytes(found.value.as_deref().unwrap_or_default())?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn set(set: Set, server: &Server) -> Result<ExitCode, Failure> {
    let value = match (set.value, &set.file) {
        (Some(value), _) if looks_like_option(&value) && !std::env::args_os().any(|word| word == "--") => {
            let name = value.split('=').next().unwrap_or_default();
            return Err(Failure::usage(format!("unknown option {name:?}; to store it as the value, put -- before it")));
        }
        (Some(value), _) => value.into_bytes(),
        (None, Some(file)) => edit::read(file)?,
        (None, None) => return Err(Failure::usage("a value or --file is required")),
    };
    let client = server.connect().await?;
    let content_type = match set.content_type {
        Some(given) => given,
        None => {
            // Unlike a read of the path, this does not fetch the old value.
            let versions = path(&client, &set.path).versions().await.map_err(Failure::error)?;
            let latest = versions.into_iter().next().filter(|latest| !latest.deleted);
            latest.map_or_else(|| guess(&value).to_owned(), |latest| latest.content_type)
        }
    };
    warn_of_invalid_json(&set.path, &content_type, &value);
    let config = set.expect.on(path(&client, &set.path));
    let done = config.put(content_type, &value).await.map_err(unchanged)?;
    say(&set.path, &done, server.output, &format!("{} bytes", value.len()))
}

/// Whether a value is more likely a mistyped option. Others may begin with a hyphen, such as -1, -Xmx2g or a PEM file.
fn looks_like_option(value: &str) -> bool {
    match value.split('=').next().unwrap_or_default().as_bytes() {
        [b'-', b'-', first, ..] | [b'-', first] => first.is_ascii_alphabetic(),
        _ => false,
    }
}

async fn rm(rm: &Rm, server: &Server) -> Result<ExitCode, Failure> {
    let Some(name) = &rm.path else {
        if rm.prefix.as_deref() == Some("") {
            return Err(Failure::usage("the prefix is empty; to delete all paths, use --all"));
        }
        return import::delete(rm.prefix.as_deref().unwrap_or_default(), &rm.consent, server).await;
    };
    if rm.consent.dry_run {
        return Err(Failure::usage("--dry-run needs --prefix or --all"));
    }
    let client = server.connect().await?;
    let done = rm.expect.on(path(&client, name)).delete().await.map_err(unchanged)?;
    say(name, &done, server.output, "deleted")
}

/// Reads the pages of a stale list.
async fn stale_paths(ls: &Ls, client: &Client) -> Result<Vec<ConfigView>, Failure> {
    let mut all: Vec<ConfigView> = Vec::new();
    loop {
        let after = all.last().map(|last| last.path.to_string());
        let query = Query::Configs { prefix: ls.prefix.clone(), after, limit: limits::PAGE as u32 };
        let Answer::Configs(found) = ls.freshness.read(client, query).await? else { return Err(stale::unexpected()) };
        let is_last = found.len() < limits::PAGE;
        all.extend(found);
        if is_last {
            return Ok(all);
        }
    }
}

async fn ls(ls: &Ls, client: &Client, format: Format) -> Result<ExitCode, Failure> {
    let detail = if ls.values { ScanDetail::Values } else { ScanDetail::Versions };
    let all = match ls.freshness.stale {
        true => stale_paths(ls, client).await?,
        false => client.raw().snapshot(&ls.prefix, detail, TIMEOUT).await.map_err(Failure::error)?.values,
    };
    if ls.values {
        return show_values(&all, format);
    }
    let text = || {
        let mut table = Table::new(["PATH", "VERSION", "UPDATED", "SIZE", "TYPE"]);
        for found in &all {
            let (path, size) = (found.path.to_string(), found.size.to_string());
            table.row([path, found.version.to_string(), view::time(found.updated), size, found.content_type.clone()]);
        }
        table.lines()
    };
    output::show(format, || Value::Array(all.iter().map(documents::config_version).collect()), text)
}

fn show_values(all: &[ConfigView], format: Format) -> Result<ExitCode, Failure> {
    let text = || {
        let mut table = Table::new(["PATH", "VERSION", "VALUE"]);
        for found in all {
            let text = str::from_utf8(found.value.as_deref().unwrap_or_default());
            let value =
                text.map_or_else(|_| format!("({} of binary data)", output::size(found.size.into())), str::to_owned);
            table.row([found.path.to_string(), found.version.to_string(), value]);
        }
        table.lines()
    };
    output::show(format, || all.iter().map(documents::exact::config).collect::<Vec<_>>(), text)
}

async fn log(log: &Log, client: &Client, format: Format) -> Result<ExitCode, Failure> {
    let versions = versions(client, &log.path).await?;
    let text = || {
        let mut table = Table::new(["VERSION", "UPDATED", "SIZE", "TYPE"]);
        for found in &versions {
            let size = if found.deleted { "deleted".to_owned() } else { found.size.to_string() };
            let content_type = found.content_type.clone();
            table.row([found.version.to_string(), view::time(found.updated), size, content_type]);
        }
        table.lines()
    };
    output::show(format, || Value::Array(versions.iter().map(documents::config_version).collect()), text)
}
