//! Reports the certificates of a process and of its clients to `wardlock doctor` and the metrics.

use std::{net::SocketAddr, sync::Arc};

use wardlock_wire::Finding;

use super::{
    Identity,
    credentials::Credentials,
    peers::Peer,
    trust::{Authority, now, time_text},
};

/// The maximum number of clients that a finding names.
const NAMED: usize = 10;

type Clients = [(SocketAddr, Arc<Peer>)];

impl Identity {
    /// Returns the time from which this identity is due for renewal, in seconds since the Unix epoch. That is when its
    /// certificate, an intermediate CA or the CA enters the last fifth of its lifetime, at most 90 days before it expires.
    pub fn renewal_due(&self) -> i64 {
        self.credentials().lifetime.due()
    }

    /// Returns the earliest such time of the clients that are connected over QUIC or HTTPS.
    pub fn clients_renewal_due(&self) -> Option<i64> {
        self.0.clients.latest().iter().map(|(_, client)| client.trust().lifetime.due()).min()
    }

    /// Returns the problems with the certificates of this identity and of its connected clients.
    pub fn findings(&self) -> Vec<Finding> {
        let (credentials, clients, now) = (self.credentials(), self.0.clients.latest(), now());
        let own = credentials.lifetime.urgent(now).map(|urgent| {
            Finding::new(
                "certificate-ends",
                urgent.notice(None, now),
                "its connections end with it, and no new ones can be made",
                "issue a new certificate and copy it over the old files; it is loaded without a restart",
            )
        });
        let unusable = self.0.files.as_ref().and_then(|files| files.complaint().clone()).map(|why| {
            Finding::new(
                "certificate-unusable",
                format!("the renewed certificate files are not in use: {why}"),
                "the old certificates stay in use until they expire, and a restart would fail",
                "provide a CA file, a certificate and a key that belong together and that the process's user can read",
            )
        });
        let old = old_authorities(&credentials).filter_map(|old| dependents(old, &credentials, &clients));
        own.into_iter().chain(unusable).chain(expiring(&clients, now)).chain(old).collect()
    }
}

fn expiring(clients: &Clients, now: i64) -> Option<Finding> {
    let urgent = clients.iter().filter_map(|(from, client)| Some((client.trust().lifetime.urgent(now)?, from, client)));
    let mut urgent: Vec<_> = urgent.collect();
    urgent.sort_by_key(|(period, ..)| period.ends);
    let notices = urgent.iter().map(|(period, from, client)| period.notice(Some(&client.name(**from)), now));
    Some(Finding::new(
        "client-certificate-ends",
        list(notices)?,
        "a client's connections end with its certificate, and then it loses its locks",
        "replace the files of these clients and routers, which load them without a restart; programs that pass the \
         certificate as bytes must connect again",
    ))
}

/// Returns all but the newest CA of each file.
fn old_authorities(credentials: &Credentials) -> impl Iterator<Item = &Arc<Authority>> {
    [&credentials.authorities, &credentials.client_authorities].into_iter().flat_map(|file| {
        let newest = file.iter().max_by_key(|authority| authority.period.begins);
        file.iter().filter(move |authority| newest.is_some_and(|newest| !newest.can_replace(authority)))
    })
}

fn dependents(old: &Authority, credentials: &Credentials, clients: &Clients) -> Option<Finding> {
    let is_old = |authority: &Authority| authority.certificate == old.certificate;
    let own = credentials.signer.as_deref().filter(|signer| is_old(signer)).map(|_| "its own certificate".to_owned());
    let clients: Vec<_> = clients.iter().filter(|(_, client)| is_old(&client.trust().authority)).collect();
    let names = clients.iter().map(|(from, client)| client.name(*from));
    let names = own.into_iter().chain(list(names)).reduce(|own, clients| format!("{own}, {clients}"))?;
    Some(Finding::new(
        "old-ca-in-use",
        format!("the old CA \"{}\" of {} is still needed for {names}", old.subject, time_text(old.period.begins)),
        "their connections end when that CA is removed from the CA file",
        "give them certificates of the new CA before you remove the old one",
    ))
}

/// Joins the first items, and counts the others. Returns `None` without items.
fn list(items: impl ExactSizeIterator<Item = String>) -> Option<String> {
    let others = items.len().saturating_sub(NAMED);
    let named = items.take(NAMED).reduce(|list, item| format!("{list}, {item}"))?;
    Some(if others == 0 { named } else { format!("{named}, and {others} more") })
}
