//! Retains the version of a snapshot read on every member, because a driver may send the session's
//! next read to any of them.
//!
//! Members retain only the versions that reads have used, so other workloads pay nothing. The read
//! does not wait for the other members. One that misses the request, or whose release does not know
//! it, answers `SnapshotTooOld` once the version has left its window.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use node::Node;
use parking_lot::Mutex;

use crate::{Database, Runtime};

/// The kind of the peer request. Its body is a list of log indexes, each a u64 LE.
pub const LEASE_VERSIONS: u8 = 10;
/// Further indexes for a member are dropped while this much waits to be sent to it.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// The pause between two requests to a member, each of which opens a connection. It must be shorter
/// than the time that a version stays in the window under full load.
const REQUEST_PAUSE: Duration = Duration::from_millis(100);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The body of the next request to each peer address. An entry exists while its task runs, so an
/// unreachable member delays no other.
#[derive(Clone, Default)]
pub(crate) struct LeaseRequests(Arc<Mutex<BTreeMap<String, Vec<u8>>>>);

/// Answers a request of kind [`LEASE_VERSIONS`].
pub fn answer(node: &Node, body: &[u8]) -> Result<Vec<u8>, String> {
    let (indexes, []) = body.as_chunks() else {
        return Err("the list of log indexes is truncated".to_owned());
    };
    let reader = node.reader();
    for index in indexes {
        reader.lease(u64::from_le_bytes(*index));
    }
    Ok(Vec::new())
}

/// Leases the version at `index` on this member, and asks the others to do so.
pub(crate) fn lease(database: &Database, index: u64) {
    if !database.node.reader().lease(index) {
        return;
    }
    let status = database.status();
    let others = status
        .membership
        .members
        .keys()
        .filter(|id| **id != status.id && !status.is_witness(**id));
    for member in others.filter_map(|id| status.member(*id)) {
        let peer = member.addresses.peer;
        if database.lease_requests.push(&peer, index) {
            let requests = database.lease_requests.clone();
            let task = requests.send(database.node.clone(), database.runtime.clone(), peer);
            database.runtime.spawn(Box::pin(task));
        }
    }
}

impl LeaseRequests {
    /// Returns whether the caller must start the peer's task.
    fn push(&self, peer: &str, index: u64) -> bool {
        let mut bodies = self.0.lock();
        let Some(body) = bodies.get_mut(peer) else {
            bodies.insert(peer.to_owned(), index.to_le_bytes().to_vec());
            return true;
        };
        if body.len() < REQUEST_BYTES_MAX {
            body.extend(index.to_le_bytes());
        }
        false
    }

    /// Returns `None` if nothing waits, and the peer's task must end.
    fn take(&self, peer: &str) -> Option<Vec<u8>> {
        let mut bodies = self.0.lock();
        let body = bodies.remove(peer).filter(|body| !body.is_empty())?;
        bodies.insert(peer.to_owned(), Vec::new());
        Some(body)
    }

    async fn send(self, node: Node, runtime: Runtime, peer: String) {
        while let Some(body) = self.take(&peer) {
            let pause = runtime.sleep(REQUEST_PAUSE);
            runtime
                .ask_peer(&node, &peer, LEASE_VERSIONS, body, ANSWER_TIMEOUT)
                .await;
            pause.await;
        }
    }
}
