//! Collects the change events of a transaction's statements, and converts them for its commit
//! entry.
//!
//! An event shares its document with the view and, in the commit, refers to the committed document.
//! Only versions that a later statement superseded take extra space.

use std::collections::{BTreeMap, BTreeSet};

use storage_engine::Slice;

use super::{LARGE_DOCUMENT_BYTES, Transaction, document};
use crate::changes::{PendingEvent, PendingEvents};
use crate::command::{DocumentVersion, EventOrder, StatementEvent};

/// The id of each collection in a commit, and the keys of its changes.
pub(super) type CommittedKeys<'t> = Vec<(u32, Vec<&'t [u8]>)>;

impl Transaction {
    /// Appends the events of a command whose writes the view has absorbed.
    pub(super) fn keep_events(&mut self, mut pending: PendingEvents) {
        let mut written_later = BTreeSet::new();
        for PendingEvent { key, event, .. } in pending.events.iter_mut().rev() {
            let is_last = written_later.insert(&**key);
            let Some(document) = event.document_mut() else {
                let stored = || self.view.writes().get(&**key)?.as_ref();
                if is_last
                    && !self.has_savepoint()
                    && stored().is_some_and(|it| it.len() >= LARGE_DOCUMENT_BYTES)
                {
                    self.unshared.insert(key.clone());
                }
                continue;
            };
            match self.view.writes().get(&**key) {
                Some(Some(stored)) if is_last => *document = stored.clone(),
                // A later write of the same command replaced this version before it reached the
                // view, so the transaction's `bytes` does not include it.
                _ => pending.bytes += document.len(),
            }
        }
        self.event_bytes += pending.bytes;
        self.pre_image_bytes += pending.pre_image_bytes;
        self.events.append(&mut pending.events);
    }

    pub(super) fn event_order(&self, committed: &CommittedKeys<'_>) -> EventOrder {
        if !self.reports_statements {
            return EventOrder::Documents(self.by_first_write(committed));
        }
        let ids = committed.iter().map(|(id, _)| *id);
        let positions: BTreeMap<u32, u32> = ids.zip(0..).collect();
        let places = committed
            .iter()
            .flat_map(|(_, keys)| keys.iter().copied().zip(0..));
        let places: BTreeMap<&[u8], u32> = places.collect();
        let events = self.events.iter().filter_map(|pending| {
            let collection = *positions.get(&pending.collection)?;
            let version = |bytes: &Slice| self.version(&places, &pending.key, bytes);
            Some((collection, pending.event.map(version)))
        });
        EventOrder::Statements(events.collect())
    }

    /// For each key of a new collection, the position of the event that reports its insert.
    pub(super) fn insert_positions(&self, collection_id: u32) -> BTreeMap<&[u8], usize> {
        let mut positions = BTreeMap::new();
        for (position, pending) in self.events.iter().enumerate() {
            if pending.collection == collection_id
                && matches!(pending.event, StatementEvent::Insert(_))
            {
                let known = positions.entry(&*pending.key).or_insert(position);
                // A document that was deleted and reinserted has several insert events. Use the
                // last if every statement is reported, and the first if only net changes are.
                if self.reports_statements {
                    *known = position;
                }
            }
        }
        positions
    }

    fn version(&self, places: &BTreeMap<&[u8], u32>, key: &[u8], bytes: &Slice) -> DocumentVersion {
        let stored = self.view.writes().get(key).and_then(Option::as_ref);
        match places.get(key).copied() {
            Some(position) if stored.is_some_and(|it| it[..] == bytes[..]) => {
                DocumentVersion::Final(position)
            }
            _ => DocumentVersion::Superseded(document(bytes).unwrap_or_default()),
        }
    }

    /// The positions of the committed documents, in the order of their first writes.
    fn by_first_write(&self, committed: &CommittedKeys<'_>) -> Vec<u32> {
        let keys = committed.iter().flat_map(|(_, keys)| keys).copied();
        let mut positions: BTreeMap<&[u8], u32> = keys.zip(0..).collect();
        let events = self.events.iter();
        events.filter_map(|it| positions.remove(&*it.key)).collect()
    }
}
