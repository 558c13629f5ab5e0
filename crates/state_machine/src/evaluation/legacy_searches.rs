//! Keeps the statements of an ordered write sequential below feature level 9.
//!
//! As in `early_searches`, a command must end before a statement that may miss another client's
//! write. Here the written documents are not known, so a search stays valid only while it has a
//! *witness*: an equality or range condition of its filter such that every concurrent statement either
//! stores another value at that path, or changes no field that the filter reads. A filter without such a
//! condition has one witness without a path, for which only the latter counts.
//!
//! The planner names only conditions by which it has also ruled out the command's own earlier
//! statements. So the two sets of writes cannot make a match together either.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bson::RawDocument;
use document::Collation;
use query_language::filter::{Filter, may_read_any};
use xxhash_rust::xxh3::xxh3_64;

use super::CATCH_UPS_MAX;
use super::early_searches::documents;
use super::key_hashes::KeyPath;
use super::key_ranges::{KeyRange, KeySpan, KeySpans, RANGE_PATHS_MAX, range_conditions};
use super::legacy::effects::Effects;
use super::pending::{InFlight, Watch};

/// The searches of one command whose results depend on the absence of other matches.
#[derive(Debug, Default)]
pub struct LegacySearches {
    paths: Vec<PathWitnesses>,
    witnesses: Witnesses,
    /// The number of the watch's entries that have been tested.
    considered: usize,
}

/// The witnesses at one path, by what refutes them. A list is removed when it is used, so the total
/// cost is linear.
#[derive(Debug, Default)]
struct PathWitnesses {
    path: Option<KeyPath>,
    all: Vec<usize>,
    by_hash: BTreeMap<u64, Vec<usize>>,
    by_field: BTreeMap<String, Vec<usize>>,
    by_any_field: Vec<usize>,
    by_range: Vec<(KeyRange, usize)>,
    /// The spans that `by_range` has not been compared with yet.
    spans: Vec<KeySpan>,
}

#[derive(Debug, Default)]
struct Witnesses {
    /// The position of each witness's statement, in ascending order.
    positions: Vec<usize>,
    is_refuted: Vec<bool>,
    /// The positions of the statements that have no witness left.
    stale: BTreeSet<usize>,
}

impl LegacySearches {
    /// Whether there is nothing to guard.
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Adds a witness for the statement at `position`, which must not precede an earlier call's. Only
    /// the encoded `keys` satisfy the filter at `path`. `text` is that filter, or `None` if a change of
    /// any field can make a match.
    pub fn add_equality(
        &mut self,
        position: usize,
        text: Option<&RawDocument>,
        (path, keys): (&str, &[Vec<u8>]),
        collation: Option<&Collation>,
    ) {
        let known = self
            .paths
            .iter()
            .position(|it| it.path.as_ref().is_some_and(|it| it.is(path, collation)));
        let place = known.unwrap_or_else(|| self.place_of(Some(KeyPath::new(path, collation))));
        let witness = self.witnesses.add(position);
        let at_path = &mut self.paths[place];
        at_path.add(witness, text);
        for key in keys {
            at_path
                .by_hash
                .entry(xxh3_64(key))
                .or_default()
                .push(witness);
        }
    }

    /// Like [`LegacySearches::add_equality`] for a filter without one. `filter` is `None` unless its
    /// matches depend neither on generated fields nor on the command's earlier statements.
    pub fn add_filter(
        &mut self,
        position: usize,
        text: Option<&RawDocument>,
        filter: Option<&Filter>,
        collation: Option<&Collation>,
    ) {
        let filter = filter.filter(|_| self.paths.len() < RANGE_PATHS_MAX);
        for condition in filter
            .into_iter()
            .flat_map(|it| range_conditions(it, collation))
        {
            let witness = self.witnesses.add(position);
            for (path, range) in condition {
                let place = self.place_of(Some(path));
                self.paths[place].add(witness, text);
                self.paths[place].by_range.push((range, witness));
            }
        }
        if self.witnesses.positions.last() != Some(&position) {
            let place = self.place_of(None);
            self.paths[place].add(self.witnesses.add(position), text);
        }
    }

    /// The first of `positions` whose statement must be searched again. `watch` must have begun before
    /// the command's snapshot; without one, no search is valid.
    pub fn first_stale(&mut self, watch: Option<&Watch>, positions: Range<usize>) -> Option<usize> {
        let first = self.witnesses.first_in(&positions)?;
        let Some((watch, entries)) = watch.and_then(|it| Some((it, it.entries(self.considered)?)))
        else {
            return Some(first);
        };
        self.considered += entries.len();
        let entries = entries.iter().filter(|entry| !entry.is_rejected());
        let all = Vec::from_iter(entries.flat_map(|entry| entry.writes_to(watch.target)));
        for at_path in &mut self.paths {
            let path = at_path.path.take();
            for writes in &all {
                if at_path.all.is_empty() {
                    break;
                }
                let mut refute = |it: Option<&Effects>| at_path.refute(it, &mut self.witnesses);
                match &writes.statements {
                    Some(statements) => statements.read_effects(path.as_ref(), refute),
                    None => {
                        refute(Effects::of_documents(documents(writes), path.as_ref()).as_ref())
                    }
                }
            }
            at_path.path = path;
            at_path.refute_ranges(&mut self.witnesses);
        }
        self.witnesses.stale.range(positions).next().copied()
    }

    /// Registers the `encoded` command, unless a search at `positions` is stale by then; that position
    /// is the error. `enqueue` runs under a lock, and must only queue the proposal.
    pub fn submit(
        &mut self,
        watch: &Watch,
        positions: Range<usize>,
        encoded: &Arc<[u8]>,
        mut enqueue: impl FnOnce(InFlight),
    ) -> Result<(), usize> {
        let first = self.witnesses.first_in(&positions);
        for _ in 0..CATCH_UPS_MAX {
            match watch.submit_statements(first.map(|_| self.considered), encoded, enqueue) {
                Ok(()) => {
                    // The next entry is this command, which the planner has allowed for.
                    self.considered += usize::from(first.is_some());
                    return Ok(());
                }
                Err(unused) => enqueue = unused,
            }
            if let Some(stale) = self.first_stale(Some(watch), positions.clone()) {
                return Err(stale);
            }
        }
        // Other writers are faster than the tests, so give up the statements that need them.
        Err(first.expect("a command without early searches is never behind"))
    }

    fn place_of(&mut self, path: Option<KeyPath>) -> usize {
        let known = self.paths.iter().position(|it| it.path == path);
        known.unwrap_or_else(|| {
            self.paths.push(PathWitnesses {
                path,
                ..PathWitnesses::default()
            });
            self.paths.len() - 1
        })
    }
}

impl PathWitnesses {
    /// Adds a witness that a change of the fields of the filter `text` refutes.
    fn add(&mut self, witness: usize, text: Option<&RawDocument>) {
        self.all.push(witness);
        let by_field = RefCell::new(&mut self.by_field);
        let note = |name: &str| {
            let mut by_field = by_field.borrow_mut();
            by_field.entry(name.to_owned()).or_default().push(witness);
            false
        };
        if text.is_none_or(|it| may_read_any(it, &note)) {
            self.by_any_field.push(witness);
        }
    }

    fn refute(&mut self, effects: Option<&Effects>, witnesses: &mut Witnesses) {
        let Some(Effects {
            hashes,
            spans,
            fields,
        }) = effects
        else {
            return witnesses.refute(self.all.drain(..));
        };
        witnesses.refute(
            hashes
                .iter()
                .filter_map(|it| self.by_hash.remove(it))
                .flatten(),
        );
        witnesses.refute(
            fields
                .iter()
                .filter_map(|it| self.by_field.remove(it))
                .flatten(),
        );
        if !fields.is_empty() {
            witnesses.refute(self.by_any_field.drain(..));
        }
        if !self.by_range.is_empty() {
            self.spans.extend_from_slice(spans);
        }
    }

    fn refute_ranges(&mut self, witnesses: &mut Witnesses) {
        if !self.spans.is_empty() {
            let spans = KeySpans::new(std::mem::take(&mut self.spans));
            let entered = self.by_range.extract_if(.., |it| spans.overlap(&it.0));
            witnesses.refute(entered.map(|it| it.1));
        }
    }
}

impl Witnesses {
    fn add(&mut self, position: usize) -> usize {
        assert!(self.positions.last() <= Some(&position));
        self.positions.push(position);
        self.is_refuted.push(false);
        self.positions.len() - 1
    }

    /// The first of `positions` that has an early search.
    fn first_in(&self, positions: &Range<usize>) -> Option<usize> {
        let first = self.positions.get(self.before(positions.start));
        first.copied().filter(|it| positions.contains(it))
    }

    /// The number of witnesses of the statements before `position`.
    fn before(&self, position: usize) -> usize {
        self.positions.partition_point(|it| *it < position)
    }

    fn refute(&mut self, witnesses: impl Iterator<Item = usize>) {
        for witness in witnesses {
            self.is_refuted[witness] = true;
            let position = self.positions[witness];
            if !self.is_refuted[self.before(position)..self.before(position + 1)].contains(&false) {
                self.stale.insert(position);
            }
        }
    }
}
