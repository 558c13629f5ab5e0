//! Fetches the documents that the entries of an index scan point to.
//!
//! Consecutive entries often point to nearby documents: equal keys are ordered by record id, and
//! many fields grow with insertion order. A [`Lookup`] finds those in the block that it already
//! holds. No document is read before its row is needed, so a limit costs only what it returns.

use state_machine::{Lookup, ReadableState, Slice, keyspace};

use crate::error::QueryError;

/// The number of documents fetched by plain point reads before a `Lookup` is opened, so that short
/// scans avoid its setup cost.
const SINGLE_FETCHES: u32 = 2;

/// Fetches the documents of one index scan.
#[derive(Default)]
pub(crate) struct Fetcher {
    single_fetches: u32,
    /// `None` during the first fetches, while suspended, and if the state does not support lookups.
    lookup: Option<Lookup>,
    key: Vec<u8>,
}

impl Fetcher {
    /// Fetches the document whose storage key has the id part `id`. `state` must be the same in
    /// every call.
    pub fn fetch(
        &mut self,
        state: &dyn ReadableState,
        collection_id: u32,
        id: &[u8],
    ) -> Result<Option<Slice>, QueryError> {
        self.key.clear();
        self.key.extend(keyspace::documents_prefix(collection_id));
        self.key.extend_from_slice(id);
        if self.single_fetches < SINGLE_FETCHES {
            self.single_fetches += 1;
        } else if self.lookup.is_none() {
            self.lookup = state.lookup();
        }
        Ok(match &mut self.lookup {
            Some(lookup) => lookup(&self.key)?,
            None => state.get_key(&self.key)?,
        })
    }

    /// Releases the engine's resources.
    pub fn suspend(&mut self) {
        self.lookup = None;
    }
}
