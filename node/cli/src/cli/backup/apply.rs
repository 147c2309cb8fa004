//! `wardlock backup apply`: writes the values below a prefix from a backup into a running cluster.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
    process::ExitCode,
};

use clap::Args;
use serde_json::json;
use wardlock_client::Client;
use wardlock_machine::{Saved, SavedValue};
use wardlock_node::backup::{self, Header};

use super::{Input, count};
use crate::{
    cli::{
        config::{
            batches::Batches,
            difference::{Change, Comparison, Difference, Wanted},
        },
        confirm,
        connect::{Server, TIMEOUT},
        status_line::with_status_line,
        view,
    },
    common::{
        failure::Failure,
        output::{self, Format},
    },
};

/// Repair a running cluster: set the values below a prefix back to those of a backup.
///
/// It lists the differences first, and on a terminal asks before it writes. The writes are ordinary transactions, as in
/// `config import`, so they get new versions, and watches see them. It needs only the rights to read and write those paths. If
/// another client changes one of them meanwhile, the command stops with status 3 and can be run again.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  wardlock backup apply production.backup --prefix payments/ --dry-run --diff
  wardlock backup apply production.backup --prefix payments/")]
pub(super) struct ApplyArgs {
    #[command(flatten)]
    input: Input,

    /// Only paths with this prefix. '' means all paths.
    #[arg(long, value_name = "PREFIX")]
    prefix: String,

    /// Also delete the paths with the prefix that the backup does not have.
    #[arg(long)]
    prune: bool,

    /// Only show the differences.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,

    /// Also show the lines that change. Without this no value is printed, because values may be secrets.
    #[arg(long)]
    diff: bool,

    /// Write without asking.
    #[arg(short, long)]
    yes: bool,

    /// Accept a backup of another cluster, or one from before a restore.
    #[arg(long)]
    other_cluster: bool,
}

pub(super) async fn run(args: &ApplyArgs, server: &Server) -> Result<ExitCode, Failure> {
    let (input, mut saved) = (&args.input, BTreeMap::new());
    let read = backup::read(input.open()?.content, |record| {
        if let Saved::Value(SavedValue { path, content: Some(content), is_current: true, .. }) = record
            && path.as_str().starts_with(&args.prefix)
        {
            saved.insert(path, Wanted { content, is_type_guessed: false });
        }
    });
    let header = read.map_err(|error| input.failure(error))?.header;
    // A mistyped prefix or a wrong file must not delete everything. Comparing an empty backup as a whole is harmless.
    if saved.is_empty() && !(args.dry_run && args.prefix.is_empty()) {
        return Err(input.failure(format!("the backup has no value with the prefix {:?}", args.prefix)));
    }
    let client = server.connect_for_bulk().await?;
    check_origin(args, &header, &client).await?;
    let how = Comparison { source: "backup", prefix: &args.prefix, prune: args.prune, with_diffs: args.diff };
    let comparing = Difference::find(&client, saved, &how);
    let difference =
        with_status_line(async || Some("comparing".to_owned()), comparing).await.map_err(Failure::error)?;
    let (changes, batches) = (&difference.changes, Batches::of(&difference.changes));
    if server.output == Format::Table {
        output::print(&(difference.text() + &batches.warning().unwrap_or_default()))?;
    }
    let writes = !args.dry_run && !changes.is_empty();
    if writes {
        confirm(args, changes.len())?;
        batches.write(&client).await?;
    }
    let document = || {
        json!({
            "takenAt": view::time(header.taken), "prefix": args.prefix, "written": writes,
            "changes": changes.iter().map(Change::document).collect::<Vec<_>>(),
            "unchanged": difference.unchanged, "kept": difference.kept,
        })
    };
    let text = || match writes {
        true => {
            format!("Changed {} to the state of {}.", count(changes.len() as u64, "path"), view::time(header.taken))
        }
        false => "Nothing was changed.".to_owned(),
    };
    output::show(server.output, document, text)
}

/// Refuses a backup of another cluster, even one of the same name. A dry run may compare any two.
async fn check_origin(args: &ApplyArgs, header: &Header, client: &Client) -> Result<(), Failure> {
    client.ready(TIMEOUT).await.map_err(Failure::error)?;
    if args.other_cluster
        || client.raw().shard_map().lineage().is_some_and(|own| own.cluster_id == header.lineage.cluster_id)
    {
        return Ok(());
    }
    let why = format!("it comes from another cluster (named {:?}), or from before a restore", header.cluster);
    if !args.dry_run {
        return Err(args.input.failure(format!("{why}; to apply it anyway, add --other-cluster")));
    }
    output::complain(&format!("wardlock: {}\n", output::printable(&args.input.failure(why).message)));
    Ok(())
}

fn confirm(args: &ApplyArgs, changes: usize) -> Result<(), Failure> {
    if args.yes || !io::stdin().is_terminal() {
        return Ok(());
    }
    confirm::ask(&format!("Change {}?", count(changes as u64, "path")))
}
