//! The instances of a service at one time, and their records. The records are encoded once, for all queries.

use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::join_all;
use hickory_proto::rr::{Name, RData, RecordType, rdata::SRV};
use tokio::{sync::Mutex, time::Instant};
use wardlock_protocol::InstanceHost;

use super::{
    Directory, InstanceRecord, Zone,
    answer::TCP_BYTES,
    labels::Aliases,
    records::{Answer, RecordSet},
};

/// The room for records in a TCP answer, beside its header, the longest question and EDNS.
const TCP_RECORD_BYTES: usize = TCP_BYTES - 300;
/// How long queries share address records that come from host names.
const HOST_RECORDS_AGE: Duration = Duration::from_millis(500);

/// A service under one of its labels.
pub struct Service {
    label: String,
    /// In the order of their ids.
    instances: Vec<InstanceRecord>,
    aliases: OnceLock<Aliases>,
    srv: OnceLock<Arc<RecordSet>>,
    /// One query builds them while the others wait.
    addresses: Mutex<Option<AddressRecords>>,
}

/// An instance whose address clients can connect to.
type Reachable<'a> = (&'a InstanceRecord, InstanceHost<'a>);

struct AddressRecords {
    v4: Arc<RecordSet>,
    v6: Arc<RecordSet>,
    /// `None` if no instance has a host name.
    expires: Option<Instant>,
}

impl Service {
    /// Creates the service that `label` stands for.
    pub fn new(label: &str, mut instances: Vec<InstanceRecord>) -> Service {
        instances.sort_by(|a, b| a.instance.cmp(&b.instance));
        let (aliases, srv, addresses) = Default::default();
        Service { label: label.to_owned(), instances, aliases, srv, addresses }
    }

    pub(super) fn instances(&self) -> &[InstanceRecord] {
        &self.instances
    }

    /// Returns the records of the instances that get the service's traffic.
    pub(super) async fn records(&self, kind: RecordType, zone: &Zone, directory: &impl Directory) -> Arc<RecordSet> {
        match kind {
            RecordType::SRV => Arc::clone(self.srv.get_or_init(|| self.srv_records(&self.serving(), zone))),
            RecordType::A | RecordType::AAAA => {
                let mut slot = self.addresses.lock().await;
                let records = match &mut *slot {
                    Some(records) if records.expires.is_none_or(|expires| Instant::now() < expires) => records,
                    slot => slot.insert(self.address_records(&self.serving(), zone, directory).await),
                };
                records.of(kind)
            }
            _ => Arc::default(),
        }
    }

    /// Returns the records of the instance that `label` stands for, healthy or not.
    pub(super) async fn instance_records(
        &self,
        label: &str,
        kind: RecordType,
        zone: &Zone,
        directory: &impl Directory,
    ) -> Option<Arc<RecordSet>> {
        let instance = self.instance(label).or_else(|| self.instance(self.aliases().find(label)?))?;
        let reachable = Vec::from_iter(reachable(instance));
        Some(match kind {
            RecordType::SRV => self.srv_records(&reachable, zone),
            RecordType::A | RecordType::AAAA => self.address_records(&reachable, zone, directory).await.of(kind),
            _ => Arc::default(),
        })
    }

    fn instance(&self, id: &str) -> Option<&InstanceRecord> {
        let index = self.instances.binary_search_by_key(&id, |instance| &instance.instance).ok()?;
        Some(&self.instances[index])
    }

    fn aliases(&self) -> &Aliases {
        self.aliases.get_or_init(|| {
            let mut aliases = Aliases::default();
            self.instances.iter().for_each(|instance| aliases.add(&instance.instance));
            aliases
        })
    }

    /// Returns the healthy instances. Those of weight 0 count only if there is no other.
    fn serving(&self) -> Vec<Reachable<'_>> {
        let healthy = self.instances.iter().filter(|instance| instance.is_healthy).filter_map(reachable);
        let (spare, weighted): (Vec<_>, Vec<_>) = healthy.partition(|(instance, _)| instance.weight == 0);
        if weighted.is_empty() { spare } else { weighted }
    }

    fn srv_records(&self, instances: &[Reachable<'_>], zone: &Zone) -> Arc<RecordSet> {
        let build = |wants_short_targets| -> RecordSet {
            let record = |&(instance, host): &Reachable<'_>| {
                let (target, address) = match host {
                    InstanceHost::Name(host) => (absolute(host)?, None),
                    InstanceHost::Ip(ip) => (self.target(instance, ip, wants_short_targets, zone)?, Some(ip)),
                };
                let data = RData::SRV(SRV::new(0, instance.weight, instance.port, target));
                Answer::new(zone.ttl(), data, instance.weight, address)
            };
            instances.iter().filter_map(record).collect()
        };
        // RFC 2782 forbids compressing targets, so their length decides how many instances an answer holds.
        let records = build(false);
        Arc::new(if records.size() <= TCP_RECORD_BYTES { records } else { build(true) })
    }

    /// Returns the instance's own name, or the name of its address.
    fn target(&self, instance: &InstanceRecord, ip: IpAddr, wants_short: bool, zone: &Zone) -> Option<Name> {
        match zone.instance_name(&self.label, &instance.instance) {
            Some(own) if !wants_short => Some(own),
            own => own.into_iter().chain(zone.address_name(ip)).min_by_key(Name::len),
        }
    }

    /// A name with SRV records cannot have a CNAME (RFC 1034, section 3.6.2), so this server resolves host names itself.
    async fn address_records(
        &self,
        instances: &[Reachable<'_>],
        zone: &Zone,
        directory: &impl Directory,
    ) -> AddressRecords {
        let (mut addresses, mut hosts) = (Vec::new(), Vec::new());
        for &(instance, host) in instances {
            match host {
                InstanceHost::Ip(ip) => addresses.push((ip, instance.weight)),
                // The service's own name would keep each address in it for ever.
                InstanceHost::Name(host)
                    if absolute(host).is_some_and(|name| zone.is_in_service(&name, &self.label)) => {}
                InstanceHost::Name(host) => hosts.push((host, instance.weight)),
            }
        }
        let lookups = Vec::from_iter(hosts.iter().map(|(host, _)| directory.host(host)));
        for (ips, (_, weight)) in join_all(lookups).await.into_iter().zip(&hosts) {
            addresses.extend(ips.into_iter().filter(|ip| !ip.is_unspecified()).map(|ip| (ip, *weight)));
        }
        let family = |is_v4| {
            let addresses = addresses.iter().filter(|(ip, _)| ip.is_ipv4() == is_v4);
            Arc::new(addresses.filter_map(|&(ip, weight)| Answer::new(zone.ttl(), ip.into(), weight, None)).collect())
        };
        let expires = (!hosts.is_empty()).then(|| Instant::now() + HOST_RECORDS_AGE);
        AddressRecords { v4: family(true), v6: family(false), expires }
    }
}

impl AddressRecords {
    fn of(&self, kind: RecordType) -> Arc<RecordSet> {
        Arc::clone(if kind == RecordType::A { &self.v4 } else { &self.v6 })
    }
}

/// Returns `None` for an address that only 0.6.0 accepts, such as `0.0.0.0`.
fn reachable(instance: &InstanceRecord) -> Option<Reachable<'_>> {
    Some((instance, InstanceHost::parse(&instance.address).ok()?))
}

fn absolute(host: &str) -> Option<Name> {
    Name::from_labels(host.split_terminator('.').map(str::as_bytes)).ok()
}
