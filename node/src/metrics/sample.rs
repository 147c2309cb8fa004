//! Gauges that are read from their sources at a scrape.
//!
//! Several sources can report the same gauge: the shards of a node, and the nodes of `wardlock dev`, which share a
//! process. So a source does not set a gauge. It says how its value combines with the others.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::{Duration, Instant},
};

use metrics::{Label, describe_gauge, gauge, with_local_recorder};
use metrics_exporter_prometheus::PrometheusBuilder;
use wardlock_link::tls::Identity;

use super::help;

/// For how long a sample serves further scrapes. A shard applies nothing while it is read, and the listener for probes
/// answers every caller.
const FRESH: Duration = Duration::from_millis(500);

type Read = dyn Fn(&mut Sample) + Send + Sync;
type Labels<'a> = &'a [(&'static str, &'a str)];

/// The values of the gauges at one moment.
#[derive(Default)]
pub struct Sample(BTreeMap<(&'static str, Vec<Label>), f64>);

impl Sample {
    /// The gauge is the sum of its values.
    pub fn add(&mut self, name: &'static str, labels: Labels<'_>, value: f64) {
        self.combine(name, labels, value, |a, b| a + b);
    }

    /// The gauge is the greatest of its values.
    pub fn max(&mut self, name: &'static str, labels: Labels<'_>, value: f64) {
        self.combine(name, labels, value, f64::max);
    }

    /// The gauge is the least of its values.
    pub fn min(&mut self, name: &'static str, labels: Labels<'_>, value: f64) {
        self.combine(name, labels, value, f64::min);
    }

    /// Reports the part of a hard limit that is in use.
    pub fn limit(&mut self, limit: &str, used: f64) {
        self.max("wardlock_limit_used_ratio", &[("limit", limit)], used);
    }

    /// Reports when the certificate of this process expires, and when it or that of a client is due for renewal.
    pub fn certificate(&mut self, identity: &Identity) {
        if let Ok(ends) = identity.expires() {
            self.min("wardlock_cert_expiry_timestamp_seconds", &[], ends as f64);
        }
        self.min("wardlock_cert_renewal_timestamp_seconds", &[], identity.renewal_due() as f64);
        // Infinity without clients, so that an alert that compares it with the time stays silent.
        let clients = identity.clients_renewal_due().map_or(f64::INFINITY, |due| due as f64);
        self.min("wardlock_client_cert_renewal_timestamp_seconds", &[], clients);
    }

    fn combine(&mut self, name: &'static str, labels: Labels<'_>, value: f64, by: fn(f64, f64) -> f64) {
        let labels = labels.iter().map(|&(key, value)| Label::new(key, value.to_owned())).collect();
        self.0.entry((name, labels)).and_modify(|known| *known = by(*known, value)).or_insert(value);
    }
}

/// A source of gauges. It is read until this value is dropped.
#[must_use]
pub struct Source(Arc<Read>);

/// The sources of a process.
#[derive(Default)]
pub(super) struct Sources(Mutex<Registered>);

#[derive(Default)]
struct Registered {
    sources: Vec<Weak<Read>>,
    read_at: Option<Instant>,
    /// The text of the last sample's [transient](help::TRANSIENT) gauges.
    transient: String,
}

impl Sources {
    pub(super) fn add(&self, read: impl Fn(&mut Sample) + Send + Sync + 'static) -> Source {
        let source = Source(Arc::new(read));
        let mut registered = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        registered.sources.retain(|source| source.strong_count() > 0);
        registered.sources.push(Arc::downgrade(&source.0));
        source
    }

    /// Reads the sources and sets the gauges. Returns the text of those whose series come and go, because the process's
    /// recorder would keep every series for ever.
    pub(super) fn set_gauges(&self) -> String {
        let mut registered = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if registered.read_at.is_some_and(|at| at.elapsed() < FRESH) {
            return registered.transient.clone();
        }
        let mut sample = Sample::default();
        registered.sources.iter().filter_map(Weak::upgrade).for_each(|read| read(&mut sample));
        let recorder = PrometheusBuilder::new().build_recorder();
        for ((name, labels), value) in sample.0 {
            match help::TRANSIENT.iter().find(|(known, _)| *known == name) {
                None => gauge!(name, labels).set(value),
                Some(&(_, help)) => with_local_recorder(&recorder, || {
                    describe_gauge!(name, help);
                    gauge!(name, labels).set(value);
                }),
            }
        }
        registered.read_at = Some(Instant::now());
        registered.transient = recorder.handle().render();
        registered.transient.clone()
    }
}
