//! What startup needs from the environment, whether the node runs on threads or is stepped by its
//! caller, as in the simulator.

use std::sync::Arc;
use std::time::Duration;

use peer_transport::{JoinReply, JoinRequest, PeerAddress, TransportError};
use platform::Entropy;
use storage_engine::Engines;

/// Sends a join request to the members at these addresses, with a timeout.
pub type Joiner = Box<
    dyn Fn(&[PeerAddress], &JoinRequest, Duration) -> Result<JoinReply, TransportError>
        + Send
        + Sync,
>;

/// The environment that a node runs in.
pub(crate) struct Machine<D, C> {
    pub disk: D,
    pub clock: C,
    pub entropy: Arc<dyn Entropy + Send + Sync>,
    pub engines: Arc<dyn Engines>,
    pub joiner: Joiner,
    /// True for an embedded node: no other member can repair its directory, and it writes nothing
    /// while idle.
    pub is_embedded: bool,
}
