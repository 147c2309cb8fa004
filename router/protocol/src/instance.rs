//! An instance of a service: its address, tags and health.

use serde::{Deserialize, Serialize};

use crate::{ids::Name, limits, terms::Metadata};

/// The health of an instance, as its client or a health check reports it. The cluster probes no instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Health {
    /// The instance works.
    #[default]
    Passing,
    /// The instance works, but needs attention.
    Warning,
    /// The instance must not be used.
    Critical,
}

impl Health {
    /// Every value.
    pub const ALL: [Health; 3] = [Health::Passing, Health::Warning, Health::Critical];

    /// Whether clients may use the instance.
    pub fn is_healthy(self) -> bool {
        self != Health::Critical
    }

    /// The name in answers and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Health::Passing => "passing",
            Health::Warning => "warning",
            Health::Critical => "critical",
        }
    }
}

/// The description of an instance by its client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceSpec {
    /// The host name or IP address, at most [`limits::ADDRESS_BYTES`](crate::limits::ADDRESS_BYTES).
    pub address: String,
    /// The port; not 0.
    pub port: u16,
    /// Tags by which clients select instances: in order, each once, at most [`limits::TAGS`](crate::limits::TAGS).
    pub tags: Vec<String>,
    /// The instance's share of a sample, relative to the other weights. 0: only if no other instance is left.
    pub weight: u16,
    /// Metadata for people.
    pub metadata: Metadata,
}

/// The number of instances by their health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ByHealth {
    /// [`Health::Passing`].
    pub passing: u64,
    /// [`Health::Warning`].
    pub warning: u64,
    /// [`Health::Critical`].
    pub critical: u64,
}

impl ByHealth {
    /// The number of all instances.
    pub fn total(&self) -> u64 {
        self.passing + self.warning + self.critical
    }

    /// The number of instances that clients may use.
    pub fn healthy(&self) -> u64 {
        self.passing + self.warning
    }

    /// The number of instances with this health.
    pub fn of(&self, health: Health) -> u64 {
        match health {
            Health::Passing => self.passing,
            Health::Warning => self.warning,
            Health::Critical => self.critical,
        }
    }

    /// The number of instances with this health.
    pub fn of_mut(&mut self, health: Health) -> &mut u64 {
        match health {
            Health::Passing => &mut self.passing,
            Health::Warning => &mut self.warning,
            Health::Critical => &mut self.critical,
        }
    }
}

/// Whether a shard can store an address. A new registration also needs an [`InstanceHost`](crate::InstanceHost).
pub(crate) fn address(text: &str) -> bool {
    let part = |part: &str| {
        (1..=63).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
    };
    let name = text.strip_suffix('.').unwrap_or(text);
    text.len() <= limits::ADDRESS_BYTES && (text.parse::<std::net::IpAddr>().is_ok() || name.split('.').all(part))
}

impl InstanceSpec {
    /// The bytes of its texts.
    pub fn texts(&self) -> usize {
        let tags: usize = self.tags.iter().map(String::len).sum();
        let metadata: usize = self.metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
        self.address.len() + tags + metadata
    }

    /// The size of an instance, which counts towards the bounds.
    pub fn bytes(&self, service: &Name, id: &Name) -> usize {
        limits::INSTANCE_FIXED_BYTES + service.as_str().len() + id.as_str().len() + self.texts()
    }
}
