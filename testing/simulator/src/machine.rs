//! A simulated machine: disk, clocks and engines, which survive the process that runs on it.

use std::sync::Arc;

use consensus::NodeId;
use node::SteppedNode;
use platform::SimulatedDisk;

use crate::clock::{Micros, SimulatedClock};
use crate::engine::SimulatedEngines;

/// A production node on a simulated machine.
pub type SimulatedNode = SteppedNode<SimulatedDisk, SimulatedClock>;

/// A machine of the cluster, up or down.
pub struct Machine {
    /// Its number, from 0 on; also the last part of its addresses.
    pub index: usize,
    /// Its disk.
    pub disk: SimulatedDisk,
    /// Its engines.
    pub engines: Arc<dyn SimulatedEngines>,
    /// Its clocks.
    pub clock: SimulatedClock,
    /// The process, while it runs.
    pub node: Option<SimulatedNode>,
    /// Its processes start as witnesses. This changes only while its disk is empty.
    pub is_witness: bool,
    /// Counts the processes that ran here.
    pub incarnation: u64,
    /// The process stands still.
    pub paused: bool,
    /// When the process entered maintenance mode, while it is in that mode.
    pub maintenance_since: Option<Micros>,
}

impl Machine {
    /// The member that runs here.
    pub fn member(&self) -> Option<NodeId> {
        self.node.as_ref().map(|node| node.replica().id())
    }

    /// The process, if it runs and is no witness.
    pub fn data_node(&self) -> Option<&SimulatedNode> {
        self.node.as_ref().filter(|_| !self.is_witness)
    }
}
