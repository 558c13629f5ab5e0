//! Invariants of the tree, checked in production before a change takes effect, so that a violation
//! stops the engine with its manifest and tables intact.
//!
//! | Invariant | Checked by |
//! |---|---|
//! | Versions never decrease from one write to the next. | the writer |
//! | Nor from the durable version through the sealed memtables. | [`View::check_invariants`] |
//! | A flush writes the marker, and only versions of its memtable. | [`check_flush`] |
//! | Keys ascend in a table, and their versions descend. Every entry is in a block. | `TableBuilder` |
//! | The tables of a run are disjoint. | `Run::new` |
//! | Runs are ordered by age, and no table is listed twice. | [`TableList::check_transition`] |
//! | Compaction moves no entry below an older one. | [`check_compaction`] |
//! | Each entry that compaction reads is written, or dropped by a rule. | `Job::finish` |
//! | A version that compaction may have dropped is never readable again. | [`check_readers`] |
//!
//! No check reads a file. An invalid manifest or table is an error where it is read.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::Readers;
use crate::engine::Version;
use crate::lsm::MARKER_KEY;
use crate::lsm::compaction::picker::Compaction;
use crate::lsm::list::{RunId, TableList, Tier};
use crate::lsm::table::Table;
use crate::lsm::view::View;

impl View {
    /// Panics if a flush would move the durable version back.
    pub(super) fn check_invariants(&self) {
        let sealed = self.sealed.iter().rev().map(|sealed| sealed.version);
        let versions = || self.durable.into_iter().chain(sealed.clone());
        assert!(
            versions().is_sorted(),
            "the durable version and those of the sealed memtables are out of order: {:?}",
            Vec::from_iter(versions())
        );
    }
}

impl TableList {
    /// Panics unless this list may replace `before` in the manifest.
    pub(super) fn check_transition(&self, before: &TableList) {
        assert!(
            self.format >= before.format,
            "the manifest would be downgraded to {:?}",
            self.format
        );
        // A read stops at the first run that has its key, so newer runs must come first.
        let order = || self.runs.iter().map(|run| (run.id, run.tier));
        assert!(
            order().is_sorted_by(|newer, older| newer.0 > older.0 && newer.1 <= older.1)
                && order().all(|(id, tier)| (id == RunId::LAST) == (tier == Tier::Last)),
            "runs are not ordered by age: {:?}",
            Vec::from_iter(order())
        );
        let mut listed = BTreeSet::new();
        for id in self.tables().map(Table::id) {
            assert!(listed.insert(id), "SSTable {id} would be listed twice");
        }
    }
}

/// Panics unless flushing `table`, whose entries span `versions`, correctly advances the durable
/// version from `durable` to `sealed`.
pub(super) fn check_flush(
    table: &Table,
    versions: &RangeInclusive<Version>,
    durable: Option<Version>,
    sealed: Version,
) {
    assert!(
        table.first()[..] == MARKER_KEY,
        "the flush of version {sealed} has no durable-version marker"
    );
    // Replay starts after the marker's version, so a later entry would be applied twice.
    assert_eq!(
        *versions.end(),
        sealed,
        "the newest flushed entry is not at the version of its memtable"
    );
    assert!(
        Some(*versions.start()) >= durable,
        "a flush has versions {versions:?}, but older runs reach {durable:?}"
    );
}

/// Panics unless `plan` may start on `list` while the `running` compactions are in progress.
pub(super) fn check_compaction<'a>(
    plan: &Compaction,
    list: &TableList,
    running: impl Iterator<Item = &'a Compaction>,
) {
    for other in running {
        assert!(
            other.inputs.is_disjoint(&plan.inputs),
            "two compactions share an SSTable: {plan:?} and {other:?}"
        );
    }
    let is_input = |table: &&Table| plan.inputs.contains(&table.id());
    let mut found = 0;
    for run in list.runs.iter().filter(|run| plan.runs.contains(&run.id)) {
        // Overlaps within the target run are checked later, when the outputs are added to it.
        let older = list.older_than(run.id);
        let passed = &older[..older.partition_point(|older| older.id > plan.target())];
        for table in run.tables.iter().filter(is_input) {
            found += 1;
            let mut overlaps = passed
                .iter()
                .flat_map(|older| older.holders(table.first(), table.last()));
            assert!(
                overlaps.all(|older| is_input(&older)),
                "SSTable {} would move below older versions of its keys: {plan:?}",
                table.id()
            );
        }
    }
    assert_eq!(
        found,
        plan.inputs.len(),
        "a compaction has inputs that are not in its runs: {plan:?}"
    );
}

/// Panics if `next` makes a version readable that `declared` has already released. The caller
/// ensures that `next.since()` is not below `declared.since()`.
pub(super) fn check_readers(declared: &Readers, next: &Readers) {
    for version in next.older() {
        assert!(
            declared.contains(*version),
            "version {version} is declared readable after its release"
        );
    }
}
