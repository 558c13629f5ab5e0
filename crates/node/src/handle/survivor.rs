//! What a member without a leader offers to a forced reconfiguration: its durable log, and requests
//! that distinguish an unreachable member from one that refuses.

use std::time::Duration;

use consensus::{LogIndex, LogPosition};
use peer_transport::{PeerAddress, PeerState, TransportError};

use crate::config::GROUP;
use crate::directory::entry_codec::position_of;
use crate::error::StartError;
use crate::handle::Node;
use crate::recovery::newer_log::{holds, last_position, position_at};

/// The positions of a member's WAL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogExtent {
    /// The position before the first entry.
    pub start: LogPosition,
    /// The last applied entry, which is known to be committed.
    pub applied: LogPosition,
    /// The last durable entry.
    pub last: LogPosition,
}

impl Node {
    /// The positions of this member's WAL; `None` for a moment while a snapshot is installed.
    pub fn log_extent(&self) -> Result<Option<LogExtent>, StartError> {
        let parts = self.parts();
        let applied = LogIndex(self.reader().applied_index());
        if !parts.gauges.matches_log(&parts.log) {
            return Ok(None);
        }
        let start = position_of(parts.log.start(GROUP.0));
        let applied = position_at(&parts.log, applied)?;
        let last = last_position(&parts.log)?;
        Ok(applied.map(|applied| LogExtent {
            start,
            applied,
            last,
        }))
    }

    /// The encoded durable entries after `position`, committed or not, up to `bytes_max` but at
    /// least one if there is any. `None` if the WAL does not hold `position`.
    pub fn log_after(
        &self,
        position: LogPosition,
        bytes_max: usize,
    ) -> Result<Option<Vec<Vec<u8>>>, StartError> {
        let log = &self.parts().log;
        let records = log.read(GROUP.0, position.index.0.saturating_add(1), bytes_max)?;
        // Checked afterwards, because a leader may have replaced the entries during the read.
        let is_held = holds(log, position)?;
        Ok(is_held.then(|| records.into_iter().map(|record| record.payload).collect()))
    }

    /// Whether this member is the leader, or is connected to the member that it follows.
    pub fn has_live_leader(&self) -> bool {
        let status = self.status();
        status.leader.is_some_and(|leader| {
            let health = self.peer_health().remove(&leader);
            leader == status.id || health.is_some_and(|it| it.state == PeerState::Connected)
        })
    }

    /// Like [`Node::ask_peer`], but `None` if nothing answers at `peer`.
    pub fn ask_peer_if_up(
        &self,
        peer: &str,
        kind: u8,
        body: &[u8],
        timeout: Duration,
    ) -> Result<Option<Vec<u8>>, String> {
        let (security, peer) = (&self.parts().security, PeerAddress(peer.to_owned()));
        match peer_transport::peer_request(security, &peer, kind, body, timeout) {
            Ok(reply) => Ok(Some(reply)),
            Err(TransportError::Unreachable { .. }) => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }
}
