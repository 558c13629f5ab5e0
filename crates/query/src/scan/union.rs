//! Several index scans as one: one after the other, or merged where each is in the wanted order. A
//! document that more than one of them leads to comes once.

use std::collections::{BTreeMap, BTreeSet};

use bson::RawDocument;
use document::DocumentError;
use query_language::resources::QueryResources;
use query_language::sort::SortSpec;
use state_machine::ReadableState;
use state_machine::Slice;

use super::entries::{Entries, FetchedDocument, id_set_bytes};
use super::step::{ScanCounts, ScanStep};
use crate::planner::plan::UnionScan;
use crate::request::QueryError;

/// A running union.
pub(crate) struct Union {
    branches: Vec<Entries>,
    /// Branches that are to be asked for their next document, the next one last; those that ended
    /// are in none of the lists.
    waiting: Vec<usize>,
    /// `None` takes the branches one after the other.
    merge: Option<Merge>,
    /// Ids of documents that were given already.
    seen: BTreeSet<Vec<u8>>,
}

struct Merge {
    order: SortSpec,
    /// The next document of each branch that is not waiting, by its sort key.
    heads: BTreeMap<(Vec<u8>, usize), FetchedDocument>,
}

impl Union {
    pub fn new(scan: UnionScan, sort: Option<&SortSpec>, resources: &QueryResources) -> Union {
        let merge = sort.filter(|_| scan.merge).map(|sort| Merge {
            order: sort.clone(),
            heads: BTreeMap::new(),
        });
        let entries = |branch| Entries::new(branch, merge.is_some().then_some(resources));
        Union {
            waiting: (0..scan.branches.len()).rev().collect(),
            branches: scan.branches.into_iter().map(entries).collect(),
            merge,
            seen: BTreeSet::new(),
        }
    }

    /// Looks at one key at most.
    pub fn step(
        &mut self,
        state: &dyn ReadableState,
        collection_id: u32,
        counts: &mut ScanCounts,
    ) -> Result<ScanStep<Slice>, QueryError> {
        if let Some(position) = self.waiting.last().copied() {
            let entries = &mut self.branches[position];
            let fetched = match entries.next(state)? {
                ScanStep::End => {
                    self.waiting.pop();
                    return Ok(ScanStep::Skipped);
                }
                ScanStep::Skipped => None,
                ScanStep::Item(entry) => entries.document(entry, state, collection_id)?,
            };
            counts.keys += 1;
            let Some(fetched) = fetched else {
                return Ok(ScanStep::Skipped);
            };
            counts.documents += 1;
            let Some(merge) = &mut self.merge else {
                return Ok(self.give(fetched));
            };
            let document =
                RawDocument::from_bytes(&fetched.document).map_err(DocumentError::from)?;
            let key = merge.order.key(document)?;
            merge.heads.insert((key, position), fetched);
            self.waiting.pop();
            return Ok(ScanStep::Skipped);
        }
        // Every branch shows its next document, or has none.
        let least = self
            .merge
            .as_mut()
            .and_then(|merge| merge.heads.pop_first());
        match least {
            Some(((_, position), fetched)) => {
                self.waiting.push(position);
                Ok(self.give(fetched))
            }
            None => Ok(ScanStep::End),
        }
    }

    /// See [`crate::Suspend`].
    pub fn suspend(&mut self) -> usize {
        let branches: usize = self.branches.iter_mut().map(Entries::suspend).sum();
        let heads = self.merge.iter().flat_map(|merge| merge.heads.values());
        let heads: usize = heads.map(|head| head.document.len()).sum();
        size_of_val(&self.branches[..]) + branches + heads + id_set_bytes(&self.seen)
    }

    fn give(&mut self, fetched: FetchedDocument) -> ScanStep<Slice> {
        match self.seen.insert(fetched.id) {
            true => ScanStep::Item(fetched.document),
            false => ScanStep::Skipped,
        }
    }
}
