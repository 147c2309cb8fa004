//! Keeps a cluster's certificates in a Secret, and its CA in the namespaces of its clients.

use std::{path::PathBuf, process::ExitCode, time::SystemTime};

use base64::{Engine, prelude::BASE64_STANDARD};
use clap::Args;
use serde_json::{Value, json};
use wardlock_link::tls::read_certificates;
use wardlock_node::certs::{Authority, Bundle, Holder, Wanted, make_ca};
use wardlock_placement::NodeId;

use super::api::{self, Api, DATA_BYTES, Object};
use crate::{
    cli::text_file,
    common::{
        certs::{AUTHORITY_LIFE, LIFE},
        failure::Failure,
        output::say,
    },
};

/// Create or renew the certificates of a cluster in a Secret.
///
/// The first run creates a CA. Later runs add missing certificates, and renew those in the last third of their
/// lifetime. A renewal keeps the private key. Certificates that exist without the CA's Secret are left as they are.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  wardlock kubernetes certs --secret certs --ca-secret ca --nodes 3")]
pub(super) struct CertsArgs {
    /// Secret for `ca.pem`, and for the certificates and keys of the nodes and the client.
    #[arg(long, value_name = "NAME", value_parser = api::name)]
    secret: String,
    /// Secret for `ca.pem` and `ca.key`.
    #[arg(long, value_name = "NAME", value_parser = api::name)]
    ca_secret: String,
    /// Number of nodes.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=99))]
    nodes: u32,
    /// Host names and addresses that clients use for nodes and routers.
    #[arg(long, value_name = "HOST,…", value_delimiter = ',')]
    hosts: Vec<String>,
    /// Also create `router.pem` and `router.key`, for the identity `router`.
    #[arg(long)]
    router: bool,
}

#[derive(Args, Debug)]
pub(super) struct PublishArgs {
    /// Also copy the CA's certificate into a ConfigMap in these namespaces.
    #[arg(long = "publish-ca", value_name = "NAMESPACE,…", value_delimiter = ',', value_parser = api::name)]
    namespaces: Vec<String>,
    /// CA file (PEM) for `--publish-ca`.
    #[arg(long, value_name = "FILE", default_value = "/certs/ca.pem")]
    ca_file: PathBuf,
    /// ConfigMap that gets the file as its entry `ca.pem`.
    #[arg(long = "ca-config-map", value_name = "NAME", default_value = "wardlock-ca", value_parser = api::name)]
    config_map: String,
    /// Another ConfigMap for the file, whose name no other cluster uses. With it, --ca-config-map is left alone where
    /// it has another cluster's CA.
    #[arg(long = "own-ca-config-map", value_name = "NAME", value_parser = api::name)]
    own_config_map: Option<String>,
}

pub(super) async fn renew(api: &Api, args: CertsArgs) -> Result<ExitCode, Failure> {
    let CertsArgs { secret: name, ca_secret: ca_name, nodes, hosts, router } = args;
    let mut wanted: Vec<_> = (1..=nodes).map(|node| Wanted::new(Holder::Node(NodeId(node)), &hosts)).collect();
    wanted.push(Wanted::new(Holder::Client, &[]));
    wanted.extend(router.then(|| Wanted::named("router", &hosts)));

    let secret = api.read("Secret", &api.namespace, &name).await?;
    let ca_secret = api.read("Secret", &api.namespace, &ca_name).await?;
    let (bundle, ca_files) = (decode(&secret)?, decode(&ca_secret)?);
    let authority = match (ca_files.get("ca.pem"), ca_files.get("ca.key")) {
        (Some(certificate), Some(key)) => {
            Authority::from_pem(&String::from_utf8_lossy(certificate), &String::from_utf8_lossy(key))
                .map_err(|error| Failure::error(format!("the Secret {ca_name}: {error}")))?
        }
        _ if !ca_files.is_empty() => {
            return Err(Failure::error(format!("the Secret {ca_name} needs ca.pem and ca.key")));
        }
        // A new CA would split a cluster that runs with these certificates.
        _ if bundle.contains_key("ca.pem") => {
            let remedy = format!("put their ca.pem and ca.key into the Secret {ca_name}");
            if let Some(file) = wanted.iter().flat_map(Wanted::files).find(|file| !bundle.contains_key(file)) {
                return Err(Failure::error(format!("the certificates in {name} lack {file}: add it, or {remedy}")));
            }
            say(&format!("kept the certificates in {name}; to have them renewed, {remedy}"))?;
            return Ok(ExitCode::SUCCESS);
        }
        _ => {
            let authority = make_ca("Wardlock", AUTHORITY_LIFE).map_err(Failure::error)?;
            let files = [("ca.pem", authority.issued().certificate.as_str()), ("ca.key", authority.issued().key())];
            api.write(&ca_secret, encode(files)).await?;
            say(&format!("created a CA in {ca_name}"))?;
            authority
        }
    };
    let changes = authority.renewals(&bundle, &wanted, LIFE, SystemTime::now());
    let changes = changes.map_err(|error| Failure::error(format!("the Secret {name}: {error}")))?;
    if changes.is_empty() {
        say(&format!("the certificates in {name} are up to date"))?;
    } else {
        api.write(&secret, encode(&changes)).await?;
        say(&format!("wrote {} to {name}", Vec::from_iter(changes.into_keys()).join(", ")))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Reports each failure and goes on, so that a namespace that was deleted holds up nothing else.
pub(super) async fn publish(api: &Api, args: &PublishArgs) -> ExitCode {
    let mut status = ExitCode::SUCCESS;
    for namespace in &args.namespaces {
        if let Err(failure) = publish_in(api, namespace, args).await {
            status = failure.report();
        }
    }
    status
}

async fn publish_in(api: &Api, namespace: &str, args: &PublishArgs) -> Result<(), Failure> {
    let text = text_file::read(&args.ca_file, DATA_BYTES)?;
    if !text.contains("BEGIN CERTIFICATE") || text.contains("PRIVATE KEY") {
        return Err(Failure::usage(format!("{} must have PEM certificates, and no key", args.ca_file.display())));
    }
    let update = async |map: &Object, name: &str| {
        if ca_in(map) != Some(&text) {
            api.write(map, json!({ "ca.pem": text })).await?;
            tracing::info!("copied the CA to {namespace}/{name}");
        }
        Ok::<_, Failure>(())
    };
    let name = &args.config_map;
    let shared = api.read("ConfigMap", namespace, name).await?;
    let Some(own_name) = &args.own_config_map else { return update(&shared, name).await };
    let own = api.read("ConfigMap", namespace, own_name).await?;
    // After a change of the CA, only the own ConfigMap shows whose the shared one is. So it is written last.
    if ca_in(&shared).is_none_or(|found| Some(found) == ca_in(&own) || share_a_certificate(found, &text)) {
        update(&shared, name).await?;
    } else {
        tracing::warn!(
            "{namespace}/{name} has another cluster's CA: mount {own_name}, or delete {name} if it is outdated"
        );
    }
    update(&own, own_name).await
}

fn ca_in(map: &Object) -> Option<&str> {
    map.data().find_map(|(file, text)| (file == "ca.pem").then_some(text))
}

fn share_a_certificate(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|text| read_certificates("ca.pem", text.as_bytes()).unwrap_or_default());
    one.iter().any(|certificate| other.contains(certificate))
}

fn decode(secret: &Object) -> Result<Bundle, Failure> {
    secret
        .data()
        .map(|(file, text)| Ok((file.to_owned(), BASE64_STANDARD.decode(text).map_err(Failure::error)?)))
        .collect()
}

fn encode(files: impl IntoIterator<Item = (impl Into<String>, impl AsRef<[u8]>)>) -> Value {
    files.into_iter().map(|(file, content)| (file, BASE64_STANDARD.encode(content))).collect()
}
