//! The union of several index scans: concatenated, or merged if each is in the requested order.
//! Documents are deduplicated and fetched only when they are returned.

use std::collections::BTreeMap;

use bson::RawDocumentBuf;
use query_language::resources::QueryResources;
use query_language::sort::SortSpec;
use state_machine::{ReadableState, Slice};

use super::entries::Entries;
use super::entry_order::EntryOrder;
use super::range::Entry;
use super::seen::SeenIds;
use super::step::{ScanCounts, ScanStep};
use crate::error::QueryError;
use crate::plan::covering::Covering;
use crate::plan::{IndexScan, UnionScan};

/// A running union.
pub(crate) struct Union {
    branches: Vec<(EntryOrder, Entries)>,
    coverings: Vec<Option<Covering>>,
    /// The first of `coverings`. All rows get its field order, so that equal rows compare as equal.
    pub shape: Option<Covering>,
    /// The branch of the latest item.
    pub last_branch: usize,
    /// A stack of the branches that must be advanced. Exhausted branches are neither here nor in
    /// the merge.
    waiting: Vec<usize>,
    /// The state of the merge sort; `None` if the branches are concatenated.
    merge: Option<Merge>,
    /// Ids of the documents already returned.
    seen: SeenIds,
}

struct Merge {
    order: SortSpec,
    /// The next entry of each branch that is not waiting, by its sort key.
    heads: BTreeMap<(Vec<u8>, usize), Entry>,
}

impl Union {
    pub fn new(scan: UnionScan, sort: Option<&SortSpec>, resources: &QueryResources) -> Union {
        let merged_by = sort.filter(|_| scan.merge);
        let branch = |scan: IndexScan| {
            let order = EntryOrder::new(&scan, sort);
            (order, Entries::new(scan, merged_by.map(|_| resources)))
        };
        Union {
            waiting: (0..scan.branches.len()).rev().collect(),
            shape: scan.coverings.iter().flatten().next().cloned(),
            coverings: scan.coverings,
            last_branch: 0,
            branches: scan.branches.into_iter().map(branch).collect(),
            merge: merged_by.map(|sort| Merge {
                order: sort.clone(),
                heads: BTreeMap::new(),
            }),
            seen: SeenIds::default(),
        }
    }

    /// The row for an entry of the branch at `position`, if it can be built without the document.
    pub fn covered_row(&self, position: usize, (key, value): &Entry) -> Option<RawDocumentBuf> {
        let covering = self.coverings.get(position)?.as_ref()?;
        Some(
            self.shape
                .as_ref()?
                .reordered(covering.of_entry(key, value)?, covering),
        )
    }

    /// Examines at most one key. An item is an entry and the position of its branch.
    pub fn next(
        &mut self,
        state: &dyn ReadableState,
        counts: &mut ScanCounts,
    ) -> Result<ScanStep<(usize, Entry)>, QueryError> {
        let Some(position) = self.waiting.last().copied() else {
            // Every branch has its next entry in `heads`, or is exhausted.
            let least = self.merge.as_mut().and_then(|it| it.heads.pop_first());
            let Some(((_, position), entry)) = least else {
                return Ok(ScanStep::End);
            };
            self.waiting.push(position);
            return Ok(self.give(position, entry));
        };
        let (order, entries) = &mut self.branches[position];
        let step = entries.next(state)?;
        if let ScanStep::End = step {
            self.waiting.pop();
            return Ok(ScanStep::Skipped);
        }
        counts.keys += 1;
        let ScanStep::Item(entry) = step else {
            return Ok(ScanStep::Skipped);
        };
        let Some(merge) = &mut self.merge else {
            return Ok(self.give(position, entry));
        };
        if let Some(key) = order.key(&entry, &merge.order, state, counts)? {
            // Copy the entry, so that it does not pin its block while it waits.
            let entry = (Slice::from(&entry.0[..]), Slice::from(&entry.1[..]));
            merge.heads.insert((key, position), entry);
            self.waiting.pop();
        }
        Ok(ScanStep::Skipped)
    }

    /// The sort key extractor for the branch at `position`.
    pub(super) fn order(&self, position: usize) -> &EntryOrder {
        &self.branches[position].0
    }

    /// See [`crate::Suspend`].
    pub fn suspend(&mut self) -> usize {
        let branches = self.branches.iter_mut();
        let branches: usize = branches.map(|(_, entries)| entries.suspend()).sum();
        let heads = self.merge.iter().flat_map(|merge| merge.heads.values());
        let heads: usize = heads.map(|(key, value)| 2 * key.len() + value.len()).sum();
        size_of_val(&self.branches[..]) + branches + heads + self.seen.uncharged_bytes()
    }

    fn give(&mut self, position: usize, entry: Entry) -> ScanStep<(usize, Entry)> {
        self.last_branch = position;
        let id = self.branches[position].0.id(&entry);
        match id.is_some_and(|id| self.seen.insert(id)) {
            true => ScanStep::Item((position, entry)),
            false => ScanStep::Skipped,
        }
    }
}
