//! A feature with its inputs. Both systems get the same paths, and values of the same size.

use std::time::Duration;

use anyhow::{Result, ensure};
use rand::distr::{Alphanumeric, SampleString};
use serde::Deserialize;

/// The address of every instance of a service.
pub(crate) const INSTANCE_HOST: &str = "10.0.0.7";
pub(crate) const INSTANCE_PORT: u16 = 8080;

#[derive(Clone, Copy, Deserialize, PartialEq)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Feature {
    Lock,
    Contend,
    LockSet,
    Campaign,
    Session,
    Register,
    Get,
    Put,
    TxnPut,
    TxnGet,
    List,
    Cache,
    Watch,
    Lookup,
}

pub(crate) struct Workload {
    pub(crate) feature: Feature,
    pub(crate) callers: usize,
    /// The number of locks, paths, watchers or instances of one operation.
    pub(crate) count: usize,
    pub(crate) duration: Duration,
    /// Text that does not compress well.
    pub(crate) value: Vec<u8>,
    /// It is the same in each run, so that the stored data does not grow with the runs.
    pub(crate) prefix: String,
    /// It is new for each line.
    id: u32,
}

impl Workload {
    pub(crate) fn parse(line: &str) -> Result<Workload> {
        let words: Vec<_> = line.split_whitespace().collect();
        let [feature, callers, count, bytes, seconds] = words.as_slice().try_into()?;
        let workload = Workload {
            feature: serde_json::from_value(feature.into())?,
            callers: callers.parse()?,
            count: count.parse()?,
            duration: Duration::try_from_secs_f64(seconds.parse()?)?,
            value: Alphanumeric.sample_string(&mut rand::rng(), bytes.parse()?).into_bytes(),
            prefix: format!("bench/{feature}-{count}-{bytes}/"),
            id: rand::random(),
        };
        ensure!(workload.callers > 0 && workload.count > 0, "the callers and the count must be above 0");
        Ok(workload)
    }

    /// Returns one of a caller's paths.
    pub(crate) fn path(&self, caller: usize, index: usize) -> String {
        format!("{}{caller}/{index}", self.prefix)
    }

    pub(crate) fn paths(&self, caller: usize) -> impl Iterator<Item = String> {
        (0..self.count).map(move |index| self.path(caller, index))
    }

    /// Returns a name of a lock or a service that no earlier line can have left in use.
    pub(crate) fn name(&self, caller: usize, index: usize) -> String {
        format!("bench-{:08x}-{caller}-{index}", self.id)
    }

    pub(crate) fn names(&self, caller: usize) -> impl Iterator<Item = String> {
        (0..self.count).map(move |index| self.name(caller, index))
    }

    /// Checks that a call has returned all items.
    pub(crate) fn expect_items(&self, count: usize) -> Result<()> {
        ensure!(count == self.count, "got {count} items instead of {}", self.count);
        Ok(())
    }

    /// Checks that a call has returned a whole value.
    pub(crate) fn expect_value(&self, value: Option<&[u8]>) -> Result<()> {
        let bytes = value.map(<[u8]>::len);
        ensure!(bytes == Some(self.value.len()), "got {bytes:?} bytes instead of {}", self.value.len());
        Ok(())
    }
}
