//! The cluster on which a load ran, as reports and ramps record it.

use serde::{Deserialize, Serialize};

use super::layout::Shape;
use crate::{cluster::Delays, monitor::Snapshot};

/// The cluster that was measured, as far as it is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) shape: Option<Shape>,
    pub(crate) cores_per_node: Option<f64>,
    /// The number of routers whose metrics were read.
    pub(crate) routers: u32,
    /// The emulated delays.
    pub(crate) delays: Delays,
}

impl Setup {
    pub(crate) fn of(snapshot: &Snapshot) -> Setup {
        Setup {
            shape: snapshot.shape,
            cores_per_node: snapshot.nodes().filter_map(|node| node.get("cpu_cores")).reduce(f64::min),
            routers: (snapshot.processes.len() - snapshot.nodes().count()) as u32,
            delays: Delays::default(),
        }
    }

    /// Combines what two generators have seen of one cluster.
    pub(crate) fn with(self, other: Setup) -> Setup {
        Setup {
            shape: self.shape.or(other.shape),
            cores_per_node: self.cores_per_node.or(other.cores_per_node),
            routers: self.routers.max(other.routers),
            delays: self.delays,
        }
    }
}
