//! Searches ahead for the later statements of an entry whose first statement needs a scan. Their
//! searches are probably scans too, and during the evaluation they would keep the latches of earlier
//! statements from other writers.

use document::work::value_bytes;
use query::QueryError;
use query_language::resources::MemoryPool;
use state_machine::ReadableState;

use super::prepared::Scanned;
use super::{COMMAND_EXAMINED_MAX, WritePlanner};
use crate::bulk::KEPT_BYTES_MAX;
use crate::evaluate::Targets;
use crate::statement::Work;

/// A search that examines this many index entries and documents counts as a scan.
pub(super) const SCAN_EXAMINED_MIN: u64 = 64;
/// The size of the statements that are kept parsed. Parsed forms are up to 30 times as large, and no
/// budget accounts for them.
const SOURCE_BYTES_MAX: usize = 16 << 10;

impl WritePlanner {
    /// `examined_before` is the count from before the first statement's search. An error of a statement
    /// only ends the list; the statement meets it again in its turn.
    pub(super) fn scan_ahead(
        &mut self,
        state: &dyn ReadableState,
        examined_before: u64,
    ) -> Result<Scanned, QueryError> {
        let (mut scanned, mut bytes, collection) = (Scanned::new(), 0, self.collection.clone());
        let mut id_bytes = 0;
        for place in (self.bulk.first_open + 1..self.bulk.work.len()).take(self.scans_max) {
            let needs_search = |work: &Work| matches!(work, Work::Change(it) if !it.is_direct());
            if self.bulk.outcomes[place].is_some() || !needs_search(&self.bulk.work[place]) {
                continue;
            }
            // A parsed statement may keep the values of the variables that it uses.
            bytes +=
                self.bulk.work[place].bytes() + self.bulk.options.terms.variables.as_bytes().len();
            if bytes > SOURCE_BYTES_MAX
                || id_bytes > KEPT_BYTES_MAX
                || self.bulk.examined() - examined_before > COMMAND_EXAMINED_MAX
            {
                break;
            }
            // Patterns that hold query memory must not be kept during a wait for a lock.
            let (Ok(parsed), ..=0) = MemoryPool::measure(|| self.parse(place, collection.as_ref()))
            else {
                break;
            };
            if !needs_search(&self.bulk.work[place]) {
                continue;
            }
            match self.find_targets(place, &parsed, state, self.bulk.counted_interrupt()) {
                Ok(Some(targets)) => {
                    let ids = targets
                        .ids
                        .iter()
                        .map(|id| value_bytes(id.as_raw_bson_ref()));
                    id_bytes += ids.sum::<usize>();
                    let documents = Vec::new();
                    scanned.insert(
                        place,
                        (
                            parsed,
                            Targets {
                                documents,
                                ..targets
                            },
                        ),
                    );
                }
                Ok(None) | Err(QueryError::Command(_)) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(scanned)
    }
}
