//! What operators do with a member's files: have them written, left alone, and made smaller.

use crate::events::{ApplyWork, Event};
use crate::handle::Node;

impl Node {
    /// Has the engine write all that is applied here, for which a restart would need the log. `done`
    /// hears up to which index that is as soon as it has begun; it has ended when the engine's
    /// `durable_version` ([`Node::metrics`]) has come there. Never called if the node stops.
    pub fn flush(&self, done: Box<dyn FnOnce(u64) + Send>) {
        let inbox = &self.parts().inboxes.apply;
        inbox.push(ApplyWork::Seal { done });
    }

    /// Leaves the engine's files as they are until [`Node::release_files`], and removes nothing from
    /// the log: for whoever copies them. Blocks until no flush or compaction changes any.
    ///
    /// The log goes on at its end, for this member goes on to vote and to acknowledge. What is
    /// applied stays in memory; when that is full, the member takes no more entries and falls
    /// behind. A snapshot from the leader replaces the files all the same.
    pub fn hold_files(&self) {
        self.parts().inboxes.core.push(Event::HoldLog(true));
        self.reader().engine().hold_files();
    }

    /// Goes on after [`Node::hold_files`].
    pub fn release_files(&self) {
        self.reader().engine().release_files();
        self.parts().inboxes.core.push(Event::HoldLog(false));
    }

    /// Asks for a compaction of everything, in the background. It is done when `full_compactions`
    /// of the engine's metrics has come to the number returned.
    pub fn request_full_compaction(&self) -> u64 {
        self.reader().engine().request_full_compaction()
    }
}
