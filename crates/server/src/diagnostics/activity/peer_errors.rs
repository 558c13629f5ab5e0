//! Decides when to log the cause of failing polls.
//!
//! The node logs a peer's loss once, with the first cause. A member that then returns with a wrong
//! key or certificate stays unreachable, and only the polls reveal why.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// Each failing peer's latest error, and the number of consecutive polls that had it.
#[derive(Default)]
pub(super) struct PeerErrors(Mutex<BTreeMap<u64, (String, u64)>>);

impl PeerErrors {
    /// Records a poll's error, and returns it at its second occurrence in a row, so that neither a
    /// quick restart nor a long outage fills the log.
    pub(super) fn note<'a>(&self, peer: u64, error: Option<&'a str>) -> Option<&'a str> {
        let mut all = self.0.lock();
        let (previous, error) = (all.remove(&peer), error?);
        let count = 1 + previous.filter(|it| it.0 == error).map_or(0, |it| it.1);
        all.insert(peer, (error.to_owned(), count));
        (count == 2).then_some(error)
    }
}
