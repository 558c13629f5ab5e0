//! A node on the operating system's disk, clock and entropy.

use std::sync::Arc;

use node::{Node, NodeConfig, Platform, StartError};
use platform::{OsClock, OsDisk, OsEntropy};

/// Calls [`Node::start`]. That function is generic, so the node's threads and the WAL are compiled
/// here rather than in `subcommands`, which is not optimized.
#[inline(never)]
pub fn start_node(config: NodeConfig) -> Result<Node, StartError> {
    let platform = Platform {
        disk: OsDisk,
        clock: OsClock::new(),
        entropy: Arc::new(OsEntropy),
    };
    Node::start(config, platform)
}
