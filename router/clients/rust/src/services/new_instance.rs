//! An instance to register, as both kinds of registration describe it.

use wardlock_protocol::{Health, InstanceSpec, Metadata};

#[derive(Clone, Debug)]
pub(super) struct NewInstance {
    pub(super) service: String,
    pub(super) instance: String,
    pub(super) spec: InstanceSpec,
    pub(super) health: Health,
}

impl NewInstance {
    pub(super) fn new(service: String, instance: String) -> NewInstance {
        let spec =
            InstanceSpec { address: String::new(), port: 0, tags: Vec::new(), weight: 1, metadata: Metadata::new() };
        NewInstance { service, instance, spec, health: Health::Passing }
    }
}

/// Defines the setters of a builder that has a [`NewInstance`] in its field `new`.
macro_rules! setters {
    () => {
        /// Sets the host name or IP address. Required.
        pub fn address(mut self, address: impl Into<String>) -> Self {
            self.new.spec.address = address.into();
            self
        }

        /// Sets the port. Required.
        pub fn port(mut self, port: u16) -> Self {
            self.new.spec.port = port;
            self
        }

        /// Adds a tag, by which clients can select instances.
        pub fn tag(mut self, tag: impl Into<String>) -> Self {
            let tag = tag.into();
            if let Err(index) = self.new.spec.tags.binary_search(&tag) {
                self.new.spec.tags.insert(index, tag);
            }
            self
        }

        /// Sets the share of this instance in weighted samples. The default is 1. An instance of weight 0 is sampled only
        /// if no others are left.
        pub fn weight(mut self, weight: u16) -> Self {
            self.new.spec.weight = weight;
            self
        }

        /// Adds an entry to the instance's metadata.
        pub fn metadata(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
            self.new.spec.metadata.insert(key.into(), value.into());
            self
        }

        /// Sets the health. The default is [`Health::Passing`].
        pub fn health(mut self, health: Health) -> Self {
            self.new.health = health;
            self
        }
    };
}

pub(super) use setters;
