//! Read indexes, and how much of the log a linearizable read needs applied.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use state_machine::{Namespace, Snapshot, WriteTarget};

use super::Node;
use crate::events::{Event, ReadDone, ReadError};
use crate::mailbox::Urgency;

impl Node {
    /// Asks for an index at which a read is linearizable; `done` is called exactly once, after that
    /// index is applied here. Works on every member (Raft §8, read index).
    pub fn read_index(&self, done: ReadDone) {
        self.read_index_for(None, done);
    }

    /// Like [`Node::read_index`], but with a `collection` it waits only for the entries that name it
    /// or affect every collection. The caller must then check its snapshot with [`Node::is_current`].
    pub fn read_index_for(&self, collection: Option<&Namespace>, done: ReadDone) {
        if let Some(index) = self.read_index_alone() {
            done(Ok(index));
            return;
        }
        let targets = collection.map(|name| [WriteTarget::ALL, WriteTarget::of(name)]);
        let waiters = Arc::clone(&self.parts.waiters);
        let scope = targets.map(|targets| (targets, Arc::clone(&self.parts.committed_writes)));
        let done: ReadDone = Box::new(move |confirmed| match (confirmed, scope) {
            (Ok(index), Some((targets, writes))) => waiters.wait(
                writes.required_index(&targets, index),
                Box::new(move |applied| done(applied.map(|_| index))),
            ),
            (Ok(index), None) => waiters.wait(index, done),
            (Err(error), _) => done(Err(error)),
        });
        self.confirm_leader(done);
    }

    /// Like [`Node::read_index`], without waiting for apply.
    pub fn confirm_leader(&self, done: ReadDone) {
        let urgency = match self.parts.gauges.gathers_reads.load(Ordering::Relaxed) {
            true => Urgency::Patient,
            false => Urgency::Urgent,
        };
        if let Err(Event::Read { done }) = self.submit(Event::Read { done }, urgency) {
            done(Err(self.refusal(ReadError::Overloaded, ReadError::Stopping)));
        }
    }

    /// Whether `snapshot` is known to include every entry up to `read_index` that a query of
    /// `collection` could see, or with `None` every entry.
    pub fn is_current(
        &self,
        snapshot: &Snapshot,
        collection: Option<&Namespace>,
        read_index: u64,
    ) -> bool {
        if snapshot.as_of() >= read_index {
            return true;
        }
        // The snapshot's catalog suffices, because a later change of it is itself a required entry.
        let targets = collection.and_then(|name| WriteTarget::visible_in(snapshot.catalog(), name));
        let writes = &self.parts.committed_writes;
        targets.is_some_and(|it| writes.required_index(&it, read_index) <= snapshot.as_of())
    }

    /// The fast path of [`Node::read_index`]: returns the applied index if this member is the
    /// leader and the only voter, and has applied every committed entry. A sole voter thus need not
    /// wake its core for every read.
    pub fn read_index_alone(&self) -> Option<u64> {
        if !self.parts.board.latest().decides_alone() {
            return None;
        }
        let indices = self.parts.gauges.read();
        // Return the reader's applied index. The gauge is updated shortly after writes are
        // acknowledged, so it could miss an acknowledged write.
        let applied = || self.parts.reader.read().applied_index();
        (indices.applied >= indices.commit).then(applied)
    }
}
