//! `wardlock config import` and `config rm --prefix`: show the changes to a prefix, ask, and write them.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
    path::PathBuf,
    process::ExitCode,
};

use clap::Args;
use serde_json::json;
use wardlock_protocol::Name;

use super::{
    batches::Batches,
    difference::{Change, Comparison, Difference, Wanted},
    source::Source,
};
use crate::{
    cli::{confirm, connect::Server, status_line::with_progress},
    common::{
        failure::Failure,
        output::{self, Format, count},
    },
};

/// Set many values from an export or a directory.
#[derive(Args, Debug)]
#[command(after_help = "\
Lists the changes first, and on a terminal asks before it writes. Up to 128 paths and 4 MiB change in one transaction. \
Values keep their bytes. Those of files, etcd and Consul have no type, so a path that exists keeps its own.

Exit status: 0, or 3 if another client changes one of the paths meanwhile. You can then run the command again.

Example:
  wardlock config import payments.json --prune
  wardlock config import payments.json --to staging/payments/
  wardlock config import ./settings --prefix payments/ --dry-run --diff
  etcdctl get --prefix /payments/ -w json |
    wardlock config import - --prefix /payments/ --to payments/
  consul kv export payments/ | wardlock config import -")]
pub(super) struct Import {
    /// A directory, or the output of `config export`, `etcdctl get --prefix -w json` or `consul kv export`; `-` is stdin.
    source: PathBuf,

    /// The prefix that the source stands for. A directory's files go below it, and of a file only the paths with it
    /// are taken. [default: that of the export]
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,

    /// Replace that prefix with this one in every path.
    #[arg(long, value_name = "PREFIX")]
    to: Option<String>,

    /// Also delete the paths with the prefix that the source lacks. Without a terminal, that needs --yes.
    #[arg(long)]
    prune: bool,

    /// Let --prune work on an empty prefix, which means all paths.
    #[arg(long, requires = "prune")]
    all: bool,

    /// Also show the lines that change. Without this no value is printed, because values may be secrets.
    #[arg(long)]
    diff: bool,

    #[command(flatten)]
    consent: Consent,
}

#[derive(Args, Debug)]
pub(super) struct Consent {
    /// Only show what would change.
    #[arg(long, conflicts_with = "yes")]
    pub(super) dry_run: bool,

    /// Write without asking.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(import: &Import, server: &Server) -> Result<ExitCode, Failure> {
    let (source, from) = read(import)?;
    source.warnings.iter().for_each(|warning| output::warn(warning));
    let to = import.to.as_ref().unwrap_or(&from);
    if import.prune && to.is_empty() && !import.all {
        return Err(Failure::usage(
            "--prune without a prefix could delete any path: add --prefix, or --all if you mean that",
        ));
    }
    let is_beyond_source = source.prefix.as_ref().is_some_and(|own| !from.starts_with(own));
    if import.prune && (source.is_partial || is_beyond_source) {
        return Err(Failure::usage(format!("--prune needs a source with all paths of the prefix {from:?}")));
    }
    let mut wanted = BTreeMap::new();
    for (path, value) in source.values {
        let Some(rest) = path.strip_prefix(&from) else { continue };
        let name = Name::new(&format!("{to}{rest}")).map_err(|error| Failure::usage(format!("{path:?}: {error}")))?;
        wanted.insert(name, value);
    }
    // A mistyped prefix or a wrong file must not delete everything.
    let (Some(first), Some(last)) = (wanted.keys().next(), wanted.keys().next_back()) else {
        return Err(Failure::error(format!("the source has no value with the prefix {from:?}; nothing was changed")));
    };
    // Without a prefix, only that part of the cluster is read which can have the wanted paths.
    let prefix = if to.is_empty() && !import.prune { common_prefix(first.as_str(), last.as_str()) } else { to.clone() };
    let how = Comparison { source: "source", prefix: &prefix, prune: import.prune, with_diffs: import.diff };
    change(server, wanted, &how, &import.consent).await
}

/// Returns the source, and the prefix that it stands for.
fn read(import: &Import) -> Result<(Source, String), Failure> {
    if !import.source.is_dir() {
        let source = Source::file(&import.source)?;
        let prefix = import.prefix.clone().or(source.prefix.clone()).unwrap_or_default();
        return Ok((source, prefix));
    }
    let mut prefix = import.prefix.clone().unwrap_or_default();
    if !prefix.is_empty() && !prefix.ends_with('/') {
        prefix.push('/');
    }
    Ok((Source::directory(&import.source, &prefix)?, prefix))
}

fn common_prefix(first: &str, last: &str) -> String {
    first.chars().zip(last.chars()).take_while(|(a, b)| a == b).map(|(shared, _)| shared).collect()
}

/// Deletes all paths with a prefix.
pub(super) async fn delete(prefix: &str, consent: &Consent, server: &Server) -> Result<ExitCode, Failure> {
    let how = Comparison { source: "source", prefix, prune: true, with_diffs: false };
    change(server, BTreeMap::new(), &how, consent).await
}

async fn change(
    server: &Server,
    wanted: BTreeMap<Name, Wanted>,
    how: &Comparison<'_>,
    consent: &Consent,
) -> Result<ExitCode, Failure> {
    let client = server.connect_for_bulk().await?;
    let comparing = with_progress(|| "comparing".to_owned(), Difference::find(&client, wanted, how));
    let difference = comparing.await.map_err(Failure::error)?;
    let (changes, batches) = (&difference.changes, Batches::of(&difference.changes));
    let plan = difference.text() + &batches.warning().unwrap_or_default();
    let writes = !consent.dry_run && !changes.is_empty();
    match server.output {
        Format::Table => output::print(&plan)?,
        Format::Json if writes && !consent.yes && io::stdin().is_terminal() => output::complain(&plan),
        Format::Json => {}
    }
    if writes {
        consent.get(changes)?;
        batches.write(&client).await?;
    }
    let transactions = if changes.is_empty() { 0 } else { batches.len() };
    let document = || {
        json!({
            "prefix": how.prefix, "written": writes, "transactions": transactions,
            "changes": changes.iter().map(Change::document).collect::<Vec<_>>(),
            "unchanged": difference.unchanged, "kept": difference.kept,
        })
    };
    let text = || match writes {
        true => {
            format!("Changed {} in {}.", count(changes.len() as u64, "path"), count(transactions as u64, "transaction"))
        }
        false => "Nothing was changed.".to_owned(),
    };
    output::show(server.output, document, text)
}

impl Consent {
    fn get(&self, changes: &[Change]) -> Result<(), Failure> {
        let deleted = changes.iter().filter(|change| change.new.is_none()).count();
        let paths = |number: usize| count(number as u64, "path");
        match (self.yes, io::stdin().is_terminal()) {
            (true, _) => Ok(()),
            (false, true) if deleted == changes.len() => confirm::ask(&format!("Delete {}?", paths(deleted))),
            (false, true) => confirm::ask(&format!("Change {}?", paths(changes.len()))),
            (false, false) if deleted == 0 => Ok(()),
            (false, false) => Err(Failure::usage(format!(
                "nothing was changed: there is no terminal to ask on, so add --yes to delete {}",
                paths(deleted)
            ))),
        }
    }
}
