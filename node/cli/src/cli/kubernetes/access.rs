//! Applies a rules file together with the API server's current signing keys.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::Args;
use serde_json::json;
use tokio::time::{Instant, sleep};
use wardlock_node::access::rulebook::{FILE_BYTES, Rulebook};
use wardlock_wire::{
    access::PolicyState,
    policy::{AccessMode, Edit, RulesFile},
};

use super::{
    api::Api,
    certs::{PublishArgs, publish},
};
use crate::{
    cli::{
        access::policy::{change, show_state, state},
        connect::Server,
        text_file,
    },
    common::{
        failure::{Code, Failure},
        output::printable,
    },
};

/// The job starts together with the nodes. A retry here comes much sooner than one by Kubernetes.
const PATIENCE: Duration = Duration::from_secs(60);
const BACKOFF: Duration = Duration::from_secs(2);
const KEY_SET: &str = "k8s.json";

/// Apply and enforce access rules in which service accounts are identities.
///
/// Adds the API server to the rules as the issuer `k8s`, with its current signing keys. A pod's identity is then
/// `jwt:k8s/system:serviceaccount:NAMESPACE:NAME`. Run it every few minutes, because the keys change.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  wardlock kubernetes access /etc/wardlock/access.toml")]
pub(super) struct AccessArgs {
    /// Rules file (TOML), with roles and quotas.
    file: PathBuf,
    /// Audience that the pods' JWTs must have.
    #[arg(long, value_name = "NAME", default_value = "wardlock")]
    audience: String,
    /// Switch to observe mode instead of enforcing the rules.
    #[arg(long)]
    observe: bool,
    #[command(flatten)]
    publish: PublishArgs,
    #[command(flatten)]
    server: Server,
}

pub(super) async fn run(api: &Api, args: AccessArgs) -> Result<ExitCode, Failure> {
    let rules = with_issuer(api, &text_file::read(&args.file, FILE_BYTES)?, &args.audience).await?;
    let book = Rulebook::parse(&rules).map_err(|why| Failure::usage(format!("{}: {why}", args.file.display())))?;
    book.warnings().iter().for_each(|warning| tracing::warn!("{}", printable(warning)));
    let mode = if args.observe { AccessMode::Observe } else { AccessMode::On };
    let published = publish(api, &args.publish).await;
    let deadline = Instant::now() + PATIENCE;
    loop {
        match apply(&args.server, &rules, mode).await {
            // A node that has not confirmed the change is no failure: one is down during each rollout.
            Ok(state) => return show_state(&state, args.server.output).map(|_| published),
            Err(failure) if failure.code == Code::Usage || Instant::now() > deadline => return Err(failure),
            Err(failure) => tracing::warn!("{}; retrying", printable(&failure.message)),
        }
        sleep(BACKOFF).await;
    }
}

async fn with_issuer(api: &Api, rules: &str, audience: &str) -> Result<RulesFile, Failure> {
    let missing =
        || Failure::error("the API server publishes no keys: its --service-account-issuer must be an https URL");
    let discovery = api.get("/.well-known/openid-configuration").await?.ok_or_else(missing)?;
    // Its `jwks_uri` may be out of a pod's reach.
    let keys = api.get("/openid/v1/jwks").await?.ok_or_else(missing)?;
    let (issuer, audience) = (&discovery["issuer"], json!(audience));
    let text = format!("{rules}\n[issuer.k8s]\nissuer = {issuer}\naudience = {audience}\nkeys = [\"{KEY_SET}\"]\n");
    Ok(RulesFile { text, key_sets: [(KEY_SET.to_owned(), keys.to_string())].into() })
}

async fn apply(server: &Server, rules: &RulesFile, mode: AccessMode) -> Result<PolicyState, Failure> {
    let client = server.connect().await?;
    let mut present = state(&client).await?;
    // Rules that are only to be observed must not be enforced for a moment.
    if present.policy.mode == AccessMode::On && mode != AccessMode::On {
        present = change(&client, Edit::SetMode { mode, trial: None }).await?;
    }
    if present.policy.rules != *rules {
        present = change(&client, Edit::Apply { rules: rules.clone(), after: present.policy.version }).await?;
    }
    if present.policy.mode != mode || present.policy.trial_ends.is_some() {
        present = change(&client, Edit::SetMode { mode, trial: None }).await?;
    }
    Ok(present)
}
