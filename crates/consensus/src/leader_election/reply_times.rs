//! How long the other voters take to reply in the current election, in ticks.
//!
//! Unlike a ping's round trip, a reply time includes the voter's disk sync. A candidate that timed
//! out before slow disks had written the votes would only start another term. A reply is timed from
//! the first unanswered request, so a repeated request makes the measured time too long, never too
//! short. The times are reset when a leader is found.

use std::collections::BTreeMap;

use crate::position::NodeId;

/// An unanswered request counts as lost after this many maximum election timeouts.
const LOST_ELECTION_TIMEOUTS: u32 = 2;

/// The reply times of the current election.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplyTimes {
    /// Ticks since the first unanswered request to each member.
    asked: BTreeMap<NodeId, u32>,
    longest: u32,
}

impl ReplyTimes {
    pub(crate) fn asked(&mut self, peer: NodeId) {
        self.asked.entry(peer).or_insert(0);
    }

    /// Records a reply, granted or not.
    pub(crate) fn answered(&mut self, peer: NodeId) {
        if let Some(ticks) = self.asked.remove(&peer) {
            self.longest = self.longest.max(ticks);
        }
    }

    /// Forgets the pending request to `peer`, which was lost with the connection.
    pub(crate) fn disconnected(&mut self, peer: NodeId) {
        self.asked.remove(&peer);
    }

    pub(crate) fn tick(&mut self, election_ticks_max: u32) {
        let lost = election_ticks_max.saturating_mul(LOST_ELECTION_TIMEOUTS);
        self.asked.retain(|_, ticks| {
            *ticks += 1;
            *ticks < lost
        });
    }

    /// The longest reply time so far, plus a margin of a quarter.
    pub(crate) fn longest(&self) -> u32 {
        self.longest + self.longest / 4
    }

    /// Resets the times when the election ends.
    pub(crate) fn forget(&mut self) {
        *self = ReplyTimes::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTION_TICKS_MAX: u32 = 30;

    fn pass(times: &mut ReplyTimes, ticks: u32) {
        (0..ticks).for_each(|_| times.tick(ELECTION_TICKS_MAX));
    }

    #[test]
    fn a_reply_is_timed_from_the_first_unanswered_request() {
        let (near, far) = (NodeId(2), NodeId(3));
        let mut times = ReplyTimes::default();
        times.asked(near);
        times.asked(far);
        times.answered(near);
        assert_eq!(times.longest(), 0);
        pass(&mut times, 10);
        times.asked(far);
        pass(&mut times, 6);
        times.answered(far);
        assert_eq!(times.longest(), 16 + 4);
        times.asked(far);
        times.answered(far);
        assert_eq!(times.longest(), 20, "that was the answer to the second");
        times.forget();
        assert_eq!(times.longest(), 0);
    }

    #[test]
    fn lost_requests_are_not_timed() {
        let mut times = ReplyTimes::default();
        times.asked(NodeId(2));
        pass(&mut times, 2 * ELECTION_TICKS_MAX);
        times.answered(NodeId(2));
        times.asked(NodeId(2));
        pass(&mut times, 5);
        times.disconnected(NodeId(2));
        times.answered(NodeId(2));
        assert_eq!(times.longest(), 0);
    }
}
