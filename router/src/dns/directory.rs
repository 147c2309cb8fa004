//! The cluster as a source of services. All queries for a service share one read in each [`REFRESH_INTERVAL`].

use std::{net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use wardlock_client::{Client, Error};
use wardlock_protocol::{Answer, Name, Query, limits};

use super::{
    Directory, REFRESH_INTERVAL, Service, TIMEOUT,
    hosts::Hosts,
    labels::Aliases,
    recent::Recent,
    source::{Source, read_recent, unexpected},
};

/// The time without a query after which a service is forgotten.
const MAX_IDLE: Duration = Duration::from_secs(60);

/// A directory whose cost to the cluster depends neither on the number of queries for a service nor on its size.
pub struct CachingDirectory {
    client: Client,
    /// The labels that stand for a service. One query updates an entry while the others wait.
    labels: Mutex<Recent<Arc<tokio::sync::Mutex<Entry>>>>,
    /// The aliases of all services, with the time of their expiry.
    aliases: tokio::sync::Mutex<Option<(Aliases, Instant)>>,
    hosts: Hosts,
}

/// The directory keeps one entry for each label, so that the label's queries share their reads.
struct Entry {
    /// The service whose name is the label.
    own: Source,
    /// Whether the rules hide that service. Asking again and again would fill the audit log.
    is_own_denied: bool,
    /// The service that has the label as an alias.
    aliased: Option<Source>,
    /// The last service that was found, and the time at which its read began.
    found: Option<(Arc<Service>, Instant)>,
}

impl CachingDirectory {
    /// Creates a directory that reads through `client`.
    pub fn new(client: Client) -> CachingDirectory {
        let labels = Mutex::new(Recent::new(MAX_IDLE));
        CachingDirectory { client, labels, aliases: tokio::sync::Mutex::default(), hosts: Hosts::new() }
    }

    async fn look_up(&self, label: &Name) -> Result<Option<Arc<Service>>, Error> {
        let asked = Instant::now();
        let new = || {
            let own = Source::new(label.clone(), label.clone());
            Arc::new(Entry { own, is_own_denied: false, aliased: None, found: None }.into())
        };
        let shared = Arc::clone(self.labels.lock().entry(label.as_str(), asked, new));
        let mut entry = shared.lock().await;
        if let Some((service, _)) = entry.found.as_ref().filter(|(_, began)| asked <= *began + REFRESH_INTERVAL) {
            return Ok(Some(Arc::clone(service)));
        }
        // Queries for names that do not exist must not fill the memory, so a label stays only once it has been found.
        let began = Instant::now();
        let read = timeout(TIMEOUT.saturating_sub(began - asked), self.read(label, &mut entry, asked)).await;
        let found = read.unwrap_or(Err(Error::TooStale));
        if let Ok(service) = &found {
            entry.found = service.clone().map(|service| (service, began));
        }
        if entry.found.is_none() {
            self.labels.lock().remove(label.as_str());
        }
        found
    }

    async fn read(&self, label: &Name, entry: &mut Entry, asked: Instant) -> Result<Option<Arc<Service>>, Error> {
        let mut absent = Ok(None);
        if entry.aliased.is_none() || !entry.is_own_denied {
            match entry.own.read(&self.client).await {
                Ok(None) => {}
                // The rules may allow `search/*` and nothing else.
                Err(error) if error.is_access_error() => (entry.is_own_denied, absent) = (true, Err(error)),
                found => return found,
            }
        }
        if let Some(aliased) = &mut entry.aliased
            && let Some(service) = aliased.read(&self.client).await?
        {
            return Ok(Some(service));
        }
        entry.aliased = self.find_alias(label, asked).await?.map(|name| Source::new(name, label.clone()));
        match &mut entry.aliased {
            Some(aliased) => aliased.read(&self.client).await,
            None => absent,
        }
    }

    /// Returns the service that has a label as its alias.
    async fn find_alias(&self, label: &Name, asked: Instant) -> Result<Option<Name>, Error> {
        let mut slot = self.aliases.lock().await;
        let (aliases, _) = match &mut *slot {
            Some(listed) if asked <= listed.1 => listed,
            slot => slot.insert(self.list_aliases().await?),
        };
        Ok(aliases.find(label.as_str()).and_then(|name| Name::new(name).ok()))
    }

    /// Reads the names of all services. The more pages they take, the longer they last, which bounds the load.
    async fn list_aliases(&self) -> Result<(Aliases, Instant), Error> {
        let (mut aliases, mut expires, mut after) = (Aliases::default(), Instant::now(), None);
        loop {
            let query = Query::Services { prefix: String::new(), after, limit: limits::PAGE as u32 };
            let Answer::Services(page) = read_recent(&self.client, query).await? else { return Err(unexpected()) };
            page.iter().for_each(|view| aliases.add(view.service.as_str()));
            expires += REFRESH_INTERVAL;
            let Some(last) = page.get(limits::PAGE - 1) else { return Ok((aliases, expires)) };
            after = Some(last.service.to_string());
        }
    }
}

impl Directory for CachingDirectory {
    async fn service(&self, label: &str) -> Result<Option<Arc<Service>>, Error> {
        let Ok(label) = Name::new(label) else { return Ok(None) };
        self.look_up(&label).await
    }

    async fn host(&self, name: &str) -> Vec<IpAddr> {
        self.hosts.addresses(name).await
    }
}
