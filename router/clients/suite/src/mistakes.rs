//! Shows that the scenarios can fail: each planted mistake must be caught by a scenario of its rule.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, future::try_join_all, stream::FuturesUnordered};
use serde::Deserialize;
use tempfile::TempDir;

use crate::{
    client::Client,
    driver::Driver,
    failure::Cause,
    process,
    run::{Runner, ScriptOptions},
    script::Script,
};

const RULES: std::ops::RangeInclusive<u8> = 1..=9;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Plant only the mistakes of this rule. May be repeated
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9))]
    rule: Vec<u8>,
    /// Only check that every rule has a mistake, and that each still fits its file
    #[arg(long)]
    fit: bool,
    #[command(flatten)]
    scripts: ScriptOptions,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MistakesFile {
    mistake: Vec<Mistake>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Mistake {
    pub(crate) rule: u8,
    what: String,
    file: String,
    old: String,
    new: String,
}

impl Mistake {
    /// Reads a client's mistakes, and checks that they fit its sources.
    pub(crate) fn load_all(client: &Client) -> Result<Vec<Mistake>> {
        let path = client.folder.join("mistakes.toml");
        let load = || {
            let mistakes = toml::from_str::<MistakesFile>(&fs::read_to_string(&path)?)?.mistake;
            for rule in RULES {
                ensure!(mistakes.iter().any(|mistake| mistake.rule == rule), "rule {rule} has no mistake");
            }
            for Mistake { rule, file, old, .. } in &mistakes {
                let count = fs::read_to_string(client.folder.join(file)).context(file.clone())?.matches(old).count();
                ensure!(count == 1, "rule {rule}: {old:?} occurs {count} times in {file}, not once");
            }
            Ok(mistakes)
        };
        load().with_context(|| path.display().to_string())
    }

    /// Returns a copy of the client with this mistake, and the directory that holds it.
    pub(crate) async fn plant(&self, client: &Client) -> Result<(Client, TempDir)> {
        let directory = TempDir::with_prefix("wardlock-mistake-")?;
        process::output(process::command("cp").arg("-a").arg(&client.folder).arg(directory.path())).await?;
        let copy = Client { folder: directory.path().join(&client.name), ..client.clone() };
        let file = copy.folder.join(&self.file);
        fs::write(&file, fs::read_to_string(&file)?.replace(&self.old, &self.new))?;
        copy.build()
            .await
            .with_context(|| format!("{}'s mistake for rule {} does not build", client.name, self.rule))?;
        Ok((copy, directory))
    }
}

pub(crate) async fn run(binary: &Path, clients: &[Client], options: &Options) -> Result<()> {
    let mut mistakes = clients.iter().map(Mistake::load_all).collect::<Result<Vec<_>>>()?;
    if options.fit {
        println!("all {} mistakes fit", mistakes.iter().flatten().count());
        return Ok(());
    }
    mistakes.iter_mut().for_each(|all| all.retain(|it| options.rule.is_empty() || options.rule.contains(&it.rule)));
    let scripts = options.scripts.load()?;
    try_join_all(clients.iter().map(Client::build)).await?;
    let runner = Runner::start(binary, &options.scripts).await?;

    let check_all = async |client: &Client, mistakes: &[Mistake]| {
        let mut missed = 0;
        for mistake in mistakes {
            let title = format!("{}, rule {}: {}", client.name, mistake.rule, mistake.what);
            match catch(&runner, &scripts, client, mistake).await? {
                Some(failure) => println!("caught {title}\n    {failure}"),
                None => {
                    println!("MISSED {title}");
                    missed += 1;
                }
            }
        }
        anyhow::Ok(missed)
    };
    let missed = try_join_all(clients.iter().zip(&mistakes).map(|(client, all)| check_all(client, all))).await?;
    let missed: usize = missed.iter().sum();
    println!("{} mistakes, {missed} missed", mistakes.iter().flatten().count());
    ensure!(missed == 0, "the scenarios miss some mistakes");
    Ok(())
}

/// Returns the first missed expectation of a scenario that checks the mistake's rule.
async fn catch(runner: &Runner<'_>, scripts: &[Script], client: &Client, mistake: &Mistake) -> Result<Option<String>> {
    let (copy, _directory) = mistake.plant(client).await?;
    let driver = Driver::start(&copy)?;
    let run = async |script| (script, runner.run(&copy, &driver, script).await);
    let chosen =
        scripts.iter().filter(|script| script.rules.contains(&mistake.rule) && script.applies_to(copy.transport));
    let mut runs = chosen.map(run).collect::<FuturesUnordered<_>>();
    let (script, failure) = loop {
        match runs.next().await {
            None => return Ok(None),
            Some((_, Ok(()))) => {}
            Some((script, Err(failure))) if failure.cause == Cause::Broken => {
                println!(
                    "{} {} could not run, which does not count\n    {}",
                    client.name,
                    script.name,
                    failure.summary()
                );
            }
            Some((script, Err(failure))) => break (script, failure),
        }
    };
    drop(runs);
    drop(driver);
    // A scenario that also fails without the mistake proves nothing.
    let unchanged = runner.run(client, &Driver::start(client)?, script).await;
    unchanged.with_context(|| format!("{} fails {} without a mistake", client.name, script.name))?;
    Ok(Some(format!("by {}, at {}", script.name, failure.summary())))
}
