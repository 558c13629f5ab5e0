//! Picks the document of a *claim*, a write that changes the first match in a sort order (such as
//! `findAndModify` with `sort`). The pick must be the first match at the entry's log position.
//!
//! The search's *candidates* were the first matches in its snapshot. Documents that have not been
//! written since keep their order, so the first match is either the first unwritten candidate that
//! still exists, or a document written by an entry in the [`Watch`]. An entry in flight may be
//! applied in part or not at all, so apply may find a document in any of its pending versions. The
//! claim predicts the newest version, and adds that prediction to its entry as a precondition if
//! another version would change the pick.
//!
//! A claim follows other statements in an entry only if none of their documents matches it
//! (`own_writes`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bson::RawDocument;
use document::DocumentError;
use document::key_encoding::Direction;
use query_language::filter::Filter;
use query_language::sort::SortSpec;
use state_machine::{CollectionEntry, IdKey, Layout, ReadableState, Slice, StorageFault, keyspace};

use super::Halt;
use super::request::Targets;
use super::view::{LatestState, Source, View, sequence_id};
use crate::contents::Contents;
use crate::locks::{PendingEntry, Target, Watch};

/// A claim's choice and its preconditions.
pub(super) struct Pick {
    /// The first match and its predicted version; `None` if no document matches.
    pub first: Option<(IdKey, Contents)>,
    /// Documents that were passed over, with their predicted versions, which apply must check.
    pub passed: Vec<(IdKey, Option<Contents>)>,
    /// Detects later writes that invalidate the choice; `None` in a transaction, which is isolated.
    pub guard: Option<Guard>,
}

/// Decides whether writes that were proposed during the evaluation change a claim's choice.
pub(super) struct Guard {
    order: Order,
    /// The rank of the chosen document; `None` if any new match could change the choice.
    first: Option<Rank>,
    /// The documents whose versions are preconditions of the claim's entry.
    checked: BTreeSet<IdKey>,
    /// The number of the watch's entries that have been taken into account.
    pub considered: usize,
}

/// A claim's filter and sort.
pub(super) struct Order {
    pub filter: Filter,
    pub sort: SortSpec,
    pub collection: Arc<CollectionEntry>,
}

/// A matching document's position in the claim's order. Ties in the sort order are broken by the
/// position among the candidates, then by the storage key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    sort_key: Vec<u8>,
    descending_key: Reverse<Vec<u8>>,
    candidate: usize,
    key: Vec<u8>,
}

/// One possible version of a document, with its storage key. `document` is `None` if it does not
/// exist.
#[derive(Clone, Default)]
struct Version {
    key: Vec<u8>,
    document: Option<Contents>,
}

/// The possible versions of each document; the predicted one is last.
type Versions = BTreeMap<IdKey, Vec<Version>>;

/// Chooses the claim's document. `None` if the claim is stale and must be planned again.
pub(super) fn pick(
    view: &mut View<'_>,
    order: Order,
    candidates: &[IdKey],
    targets: &Targets,
) -> Result<Option<Pick>, Halt> {
    let target = view.writes.target;
    let before_entries;
    let (mut written, considered, state): (_, _, &dyn ReadableState) = match &mut view.source {
        Source::Isolated(state) => (Versions::new(), None, *state),
        Source::Leader { watch, state, .. } => {
            // Take the snapshot before listing the watch's entries, so that unwritten candidates
            // are read as the planner sorted them. A later snapshot could show a write that is not
            // in the list, and the first candidate would then be chosen although that write has
            // moved it behind others.
            before_entries = state.get().clone();
            let watch = watch.filter(|watch| watch.target.id == target.id);
            let Some(entries) = watch.and_then(|watch| watch.few_entries(0)) else {
                return Ok(None);
            };
            let versions = order.versions(&entries, 0, target, state);
            (
                versions.map_err(Halt::Fault)?,
                Some(entries.len()),
                &before_entries,
            )
        }
    };
    let (mut first, mut passed) = (None, Vec::new());
    let unwritten = candidates.iter().enumerate();
    for (place, id) in unwritten.filter(|(_, id)| !written.contains_key(id)) {
        let stored = order.collection.find_by_id(id, |key| state.get_key(key));
        let Some(stored) = stored.map_err(Halt::Fault)? else {
            continue;
        };
        let own = view.own(id);
        let version = Version {
            key: stored.key,
            document: own.clone().unwrap_or(Some(stored.bytes.into())),
        };
        if let Some(rank) = order.rank(&version, place)? {
            first = Some((rank, id.clone(), version.document));
            break;
        }
        passed.push((id.clone(), version.document));
    }
    if first.is_none() && targets.is_cut {
        // No unwritten candidate matches, so the first match may be a document that the planner did
        // not list.
        return Ok(None);
    }
    let places: BTreeMap<&IdKey, usize> = candidates.iter().zip(0..).collect();
    let place = |id: &IdKey| places.get(id).copied().unwrap_or(candidates.len());
    for (id, versions) in &mut written {
        if let Some(document) = view.own(id) {
            order.push(versions, id, document, u64::MAX);
        }
        let predicted = versions.last().expect("it has the applied version");
        // A filter error on this document makes the claim stale instead of failing it, because a
        // search through an index might never evaluate the document.
        let Ok(rank) = order.rank(predicted, place(id)) else {
            return Ok(None);
        };
        if let Some(rank) = rank.filter(|it| first.as_ref().is_none_or(|(first, ..)| it < first)) {
            first = Some((rank, id.clone(), predicted.document.clone()));
        }
    }
    let (rank, first) = match first {
        None => (None, None),
        // A hinted index may omit the document.
        Some((_, id, _)) if targets.is_hinted && !places.contains_key(&id) => return Ok(None),
        Some((rank, id, document)) => (Some(rank), document.map(|document| (id, document))),
    };
    let is_natural = order.sort.natural().is_some();
    for (id, mut versions) in written {
        let predicted = versions.pop().expect("it has the applied version");
        // In natural order, a document that is deleted and reinserted in flight has no known
        // position: the applied state may already show the reinsertion, in which case its key does
        // not sort last as predicted.
        let is_stored = |it: &Version| it.document.is_some() && !order.is_provisional(&it.key);
        let is_reinserted = predicted.document.is_some() && !is_stored(&predicted);
        if is_natural && is_reinserted && versions.iter().any(is_stored) {
            return Ok(None);
        }
        let is_first = first.as_ref().is_some_and(|(first, _)| *first == id);
        if !is_first && !order.may_precede(&versions, place(&id), rank.as_ref()) {
            continue;
        }
        // A precondition compares contents, not keys. It cannot distinguish two versions that
        // differ only in their key, and hence in their natural order.
        let is_twin = |it: &Version| it.document == predicted.document && it.key != predicted.key;
        if is_natural && predicted.document.is_some() && versions.iter().any(is_twin) {
            return Ok(None);
        }
        if !is_first {
            passed.push((id, predicted.document));
        }
    }
    // A provisional key (see `new_key`) cannot be compared with the real keys that apply assigns in
    // the meantime, so the guard must treat every new match as a conflict.
    let rank = rank.filter(|rank| !(is_natural && order.is_provisional(&rank.key)));
    let guard = considered.map(|considered| {
        let passed = passed.iter().map(|(id, _)| id);
        let checked = passed.chain(first.iter().map(|(id, _)| id));
        Guard {
            order,
            first: rank,
            checked: checked.cloned().collect(),
            considered,
        }
    });
    Ok(Some(Pick {
        first,
        passed,
        guard,
    }))
}

impl Guard {
    /// Checks the entries that the watch has gained since the last check. Returns false if one of
    /// them may change the choice, so that the claim has to be evaluated again.
    pub(super) fn catch_up(
        &mut self,
        watch: &Watch,
        state: &mut LatestState<'_>,
    ) -> Result<bool, StorageFault> {
        let Some(entries) = watch.few_entries(self.considered) else {
            return Ok(false);
        };
        let written = (self.order).versions(&entries, self.considered, watch.target, state)?;
        self.considered += entries.len();
        Ok(!written.iter().any(|(id, versions)| {
            self.checked.contains(id)
                || (self.order).may_precede(versions, usize::MAX, self.first.as_ref())
        }))
    }
}

impl Order {
    /// The possible versions of each document that `entries` write. `start` is the position of the
    /// first of `entries` in the watch.
    fn versions(
        &self,
        entries: &[Arc<PendingEntry>],
        start: usize,
        target: Target,
        state: &mut LatestState<'_>,
    ) -> Result<Versions, StorageFault> {
        // Read the flags before taking the snapshot, so that the snapshot includes every entry that
        // is treated as settled.
        let settled: Vec<bool> = entries.iter().map(|entry| entry.is_settled()).collect();
        let state = state.get();
        let mut written = Versions::new();
        for ((entry, is_settled), position) in entries.iter().zip(settled).zip(start as u64..) {
            // A rejected entry writes nothing. In particular, the claim's own earlier attempt that
            // was rejected by a lock must not invalidate its candidate.
            if entry.is_rejected() {
                continue;
            }
            let mut arrival = position << 32;
            for writes in entry.writes_to(target) {
                let versions = writes.versions.iter().cloned();
                let versions = versions.filter(|it| it.id != sequence_id());
                let inserted = writes.inserted.iter().filter_map(|document| {
                    let id = IdKey::of_document(document.as_bytes())?;
                    let copy = (!is_settled).then(|| Slice::from(document.as_bytes()).into());
                    Some((id, copy, true))
                });
                let versions = versions.map(|it| (it.id, it.document, it.is_insert));
                for (id, document, is_insert) in versions.chain(inserted) {
                    if !written.contains_key(&id) {
                        let stored = self.collection.find_by_id(&id, |key| state.get_key(key))?;
                        let applied = stored.map(|stored| Version {
                            key: stored.key,
                            document: Some(stored.bytes.into()),
                        });
                        written.insert(id.clone(), vec![applied.unwrap_or_default()]);
                    }
                    if is_settled {
                        continue;
                    }
                    let versions = written.get_mut(&id).expect("inserted above");
                    arrival += 1;
                    if !is_insert {
                        self.push(versions, &id, document, arrival);
                        continue;
                    }
                    let key = self.new_key(&id, arrival);
                    // If the document exists, the insert is most likely a duplicate or already
                    // applied, so it does not become the predicted (last) version.
                    let exists = versions.last().is_some_and(|it| it.document.is_some());
                    let at = if exists { 0 } else { versions.len() };
                    versions.insert(at, Version { key, document });
                }
            }
        }
        Ok(written)
    }

    /// Makes an update or deletion the predicted version.
    fn push(&self, versions: &mut Vec<Version>, id: &IdKey, document: Option<Contents>, at: u64) {
        let stored = versions.iter().rfind(|it| it.document.is_some());
        let key = stored.map_or_else(|| self.new_key(id, at), |it| it.key.clone());
        versions.push(Version { key, document });
    }

    /// The key of a document that is inserted in flight. A record id is not assigned until apply,
    /// so that layout gets a *provisional* key, which sorts after all real keys and in order of
    /// `arrival`.
    fn new_key(&self, id: &IdKey, arrival: u64) -> Vec<u8> {
        match self.collection.layout {
            Layout::RecordId { .. } => {
                let last = keyspace::record_key(self.collection.id, u64::MAX);
                [&last[..], &arrival.to_be_bytes()].concat()
            }
            Layout::Clustered | Layout::TimeSeries => self.collection.lookup_key(id),
        }
    }

    fn is_provisional(&self, key: &[u8]) -> bool {
        let last = keyspace::record_key(self.collection.id, u64::MAX);
        self.collection.id_map().is_some() && key.starts_with(&last)
    }

    /// Whether one of `versions` matches and could come before `first`.
    fn may_precede(&self, versions: &[Version], place: usize, first: Option<&Rank>) -> bool {
        versions
            .iter()
            .any(|version| match self.rank(version, place) {
                Ok(None) => false,
                Ok(Some(rank)) => first.is_none_or(|first| rank < *first),
                Err(_) => true,
            })
    }

    /// The rank of a version; `None` if the document does not exist or does not match the filter.
    fn rank(&self, version: &Version, candidate: usize) -> Result<Option<Rank>, DocumentError> {
        let Some(document) = &version.document else {
            return Ok(None);
        };
        let document = RawDocument::from_bytes(&document[..])?;
        if !self.filter.try_matches(document)? {
            return Ok(None);
        }
        let (sort_key, descending_key) = match self.sort.natural() {
            None => (self.sort.key(document)?, Vec::new()),
            Some(Direction::Ascending) => (version.key.clone(), Vec::new()),
            Some(Direction::Descending) => (Vec::new(), version.key.clone()),
        };
        Ok(Some(Rank {
            sort_key,
            descending_key: Reverse(descending_key),
            candidate,
            key: version.key.clone(),
        }))
    }
}
