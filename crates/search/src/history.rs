//! The interface to the member that hosts the indexes, and the decoding of its change history into
//! the `_id`s of changed documents.

use std::sync::Arc;
use std::time::Duration;

use state_machine::{ChangeDecoder, ChangeKind, IdKey, ReadableState};

/// The member that the indexes belong to.
pub trait Host: Send + Sync {
    /// The state at the applied index.
    fn snapshot(&self) -> Arc<dyn ReadableState>;

    /// Returns the next batch of change records after the log index `index`. The history may
    /// briefly lag behind the applied index, or be unreadable; the batch then ends at `index`.
    fn changes_after(&self, index: u64) -> Result<Records, HistoryLost>;

    /// A monotonic time.
    fn now(&self) -> Duration;

    /// Calls `work` until it returns false, on this thread and perhaps on others. Returns once all
    /// calls have.
    fn repeat_on_idle_cores(&self, work: &(dyn Fn() -> bool + Sync));

    /// Sleeps for some tens of microseconds.
    fn pause(&self);

    /// Logs a normal event.
    fn inform(&self, message: String);

    /// Logs a problem.
    fn warn(&self, message: String);
}

/// A contiguous batch of the change history.
pub struct Records {
    /// Log indexes and their records, ascending.
    pub records: Vec<(u64, Vec<u8>)>,
    /// The last log index that the batch covers: no record up to it is missing.
    pub until: u64,
}

/// The requested changes are not available.
pub struct HistoryLost {
    /// The history is complete after this log index.
    pub since: u64,
}

/// A write to one document.
pub(crate) struct DocumentChange {
    pub log_index: u64,
    pub collection: [u8; 16],
    pub id: IdKey,
}

/// Calls `report` for each document write in the next batch of history after the log index `after`.
/// Returns the last log index covered, which is `after` if there is nothing new.
pub(crate) fn read_changes(
    host: &dyn Host,
    after: u64,
    mut report: impl FnMut(DocumentChange),
) -> Result<u64, HistoryLost> {
    let Records { records, until } = host.changes_after(after)?;
    for (log_index, record) in records {
        // A record that cannot be decoded may have changed anything.
        let unreadable = |_| HistoryLost { since: log_index };
        let mut rest = &record[..];
        let mut decoder = ChangeDecoder::new(&mut rest).map_err(unreadable)?;
        while !rest.is_empty() {
            let change = decoder.next_change(&mut rest).map_err(unreadable)?;
            if let Some(id) = written_id(&change.kind) {
                report(DocumentChange {
                    log_index,
                    collection: change.uuid,
                    id,
                });
            }
        }
    }
    Ok(until.max(after))
}

fn written_id(change: &ChangeKind) -> Option<IdKey> {
    match change {
        ChangeKind::Insert { document } | ChangeKind::Replace { document, .. } => {
            IdKey::of_document(document.as_bytes())
        }
        ChangeKind::Update { id, .. } | ChangeKind::Delete { id, .. } => {
            Some(IdKey::of(id.as_raw_bson_ref()))
        }
        ChangeKind::Create { .. }
        | ChangeKind::Modify { .. }
        | ChangeKind::Drop
        | ChangeKind::DropDatabase
        | ChangeKind::Rename { .. }
        | ChangeKind::CreateIndexes { .. }
        | ChangeKind::DropIndexes { .. } => None,
    }
}
