//! Operators' mistakes as faults: a copy of a node is started, a node advertises a wrong address, a certificate expires.

use std::{
    fs,
    net::{Ipv4Addr, UdpSocket},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::{Context, ensure};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use wardlock_link::tls::{CLIENT_NAME, node_name};
use wardlock_placement::NodeId;

use super::{Cluster, FaultKind, health, node::Node};

/// How long a restarted node may take to catch up.
const HEALTHY: Duration = Duration::from_secs(60);
/// The lifetime of a certificate that expires. A process needs some of it to notice the file.
const LIFETIME: Duration = Duration::from_secs(4);

/// A mistake that has been made, with what it takes to end it.
#[derive(Debug)]
pub(super) enum Mistake {
    /// The process of a copy, its log, and its data.
    Copy(Box<Node>, PathBuf, tempfile::TempDir),
    /// The advertised socket, which never answers.
    WrongAddress(UdpSocket),
    /// Certificate files with their proper contents.
    Expired(Vec<(PathBuf, Vec<u8>)>),
}

impl Cluster {
    /// Makes a mistake. The cluster must be healthy.
    pub(super) async fn make_mistake(&mut self, kind: FaultKind, node: u32) -> anyhow::Result<Mistake> {
        match kind {
            FaultKind::Copy => {
                let data = self.copy_data(node).await?;
                self.start_copy(node, data)
            }
            FaultKind::WrongAddress => self.advertise_wrong_address(node).await,
            _ => self.shorten_certificates(node),
        }
    }

    /// Stops a node, copies its data directory, and waits until the node serves again.
    async fn copy_data(&mut self, node: u32) -> anyhow::Result<tempfile::TempDir> {
        self.drain(node).await?;
        let copy = tempfile::tempdir_in(self.data.path())?;
        for entry in fs::read_dir(self.data_of(node))? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                fs::copy(entry.path(), copy.path().join(entry.file_name()))?;
            }
        }
        self.restart(node)?;
        health::wait_until_healthy(self.operator()?, HEALTHY).await?;
        Ok(copy)
    }

    /// Starts a second process of a node on another port. It advertises that port, or the original's as a cloned machine
    /// does.
    fn start_copy(&mut self, node: u32, data: tempfile::TempDir) -> anyhow::Result<Mistake> {
        let listen = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let advertised = if self.rng.percent(30.0) { listen } else { self.layout()?.public[&node] };
        let command = self.layout()?.command(self.data.path(), node);
        let dir = super::isolated::quoted(data.path());
        let command = format!("{command} --data-dir {dir} --listen-quic {listen} --advertise-quic {advertised}");
        let log = data.path().join("log");
        let mut copy = Node::to_be_started(node, command, log.clone());
        copy.restart()?;
        Ok(Mistake::Copy(Box::new(copy), log, data))
    }

    /// Restarts a node with an advertised address at which nothing answers.
    async fn advertise_wrong_address(&mut self, node: u32) -> anyhow::Result<Mistake> {
        let silent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        self.restart_with(node, &format!(" --advertise-quic {}", silent.local_addr()?)).await?;
        Ok(Mistake::WrongAddress(silent))
    }

    /// Gives a node, and sometimes all clients, a certificate that expires soon.
    fn shorten_certificates(&mut self, node: u32) -> anyhow::Result<Mistake> {
        let mut holders = vec![(format!("node-{node}"), node_name(NodeId(node)))];
        holders.extend(self.rng.percent(30.0).then(|| ("client".to_owned(), CLIENT_NAME.to_owned())));
        let mut proper = Vec::new();
        for (file, name) in holders {
            let path = self.certs().join(format!("{file}.pem"));
            proper.push((path.clone(), fs::read(&path)?));
            replace(&path, short_lived(&self.certs(), &file, name)?.as_bytes())?;
        }
        Ok(Mistake::Expired(proper))
    }

    /// Ends a mistake. Fails if the cluster has accepted it.
    pub(super) async fn correct(&mut self, node: u32, mistake: Mistake) -> anyhow::Result<()> {
        match mistake {
            Mistake::Copy(mut copy, log, _data) => {
                let ended = copy.wait_with_timeout().await;
                let said = fs::read_to_string(log)?;
                ended.with_context(|| format!("the copy is not refused:\n{said}"))?;
                ensure!(said.contains("runs already") || said.contains("outdated copy"), "the copy has ended:\n{said}");
            }
            Mistake::WrongAddress(silent) => {
                let wrong = silent.local_addr()?.to_string();
                ensure!(self.map()?.nodes.values().all(|known| known.quic != wrong), "the map has the wrong address");
                self.restart_with(node, "").await?;
            }
            Mistake::Expired(proper) => proper.iter().try_for_each(|(path, content)| replace(path, content))?,
        }
        Ok(())
    }

    async fn restart_with(&mut self, node: u32, flags: &str) -> anyhow::Result<()> {
        self.drain(node).await?;
        let command = self.layout()?.command(self.data.path(), node) + flags;
        self.node(node)?.set_command(command);
        self.restart(node)
    }
}

/// Signs a certificate for the existing key `{file}.key` that is valid for [`LIFETIME`].
fn short_lived(certs: &Path, file: &str, name: String) -> anyhow::Result<String> {
    let read = |file: &str| fs::read_to_string(certs.join(file)).with_context(|| format!("cannot read {file}"));
    let issuer = Issuer::from_ca_cert_pem(&read("ca.pem")?, KeyPair::from_pem(&read("ca.key")?)?)?;
    let mut params = CertificateParams::new([name])?;
    let now = SystemTime::now();
    (params.not_before, params.not_after) = ((now - LIFETIME).into(), (now + LIFETIME).into());
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params.signed_by(&KeyPair::from_pem(&read(&format!("{file}.key"))?)?, &issuer)?.pem())
}

/// Replaces a file at once, so that no process reads a part of it.
fn replace(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    let new = path.with_extension("new");
    fs::write(&new, content)?;
    Ok(fs::rename(new, path)?)
}
