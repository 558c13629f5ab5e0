//! The state machine: a single writer, driven by the log. It opens at the engine's durable version,
//! applies entries one at a time, and writes the metadata that must become durable with the
//! memtable.
//!
//! The host must apply entries in log order without gaps, from `applied().index + 1` on; call
//! `before_rotate` between entries, directly before `Engine::rotate` or `Engine::flush_all`; and
//! stop using the machine after an [`ApplyError`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use document::Edition;
use storage_engine::{Engine, MemoryEngine, StorageFault};

use crate::applied_position::{AppliedPosition, encode_applied};
use crate::apply::{
    self, Differences, Effect, KeyCeilings, SessionCache, ValidationWarning, Workers,
};
use crate::catalog::{encode_counts, load};
use crate::changes::ChangeCounts;
use crate::checksum::Checksum;
use crate::cluster_time::{ChangeTimes, Clock, PlannedTime};
use crate::command::{Command, Timing};
use crate::error::{ApplyError, CommandError};
use crate::fields::DecodeError;
use crate::keyspace;
use crate::prepared_commit;
use crate::reader::{PublishedState, Reader, Shared};
use crate::reply::Reply;
use crate::transaction::WriteSet;

/// How often, in log entries, the engine is allowed to discard old versions.
const RELEASE_INTERVAL: u64 = 256;

/// The replicated state of one Raft group.
pub struct StateMachine {
    engine: Arc<dyn Engine>,
    shared: Arc<Shared>,
    applied: PublishedState,
    sessions: SessionCache,
    ceilings: KeyCeilings,
    differences: Differences,
    workers: Workers,
    validation_warning: Option<ValidationWarning>,
    /// Collections whose counters changed since they were last written.
    dirty_counters: BTreeSet<u32>,
    /// The log index at which the applied record was last written.
    meta_written_at: u64,
    /// The change record of the last entry.
    changes: Vec<u8>,
    change_counts: ChangeCounts,
    /// The most recent planning time (the leader's clock, carried by a command) in the applied log.
    planned_ms: i64,
    /// The write set of the last entry, if [`StateMachine::track_writes`] requested it.
    written: Option<WriteSet>,
}

/// What the machine must know about a command besides its effect.
#[derive(Default)]
struct CommandTraits {
    sets_clock: bool,
    is_about_access: bool,
    is_about_settings: bool,
    is_build_step: bool,
}

impl StateMachine {
    /// Opens at the engine's durable version. The next entry to apply is `applied().index + 1`.
    pub fn open(engine: Arc<dyn Engine>) -> Result<StateMachine, StorageFault> {
        let durable = engine.durable_version().unwrap_or(0);
        let record = engine.get(&keyspace::applied_key(), durable)?;
        let position = AppliedPosition::of_record(record.as_deref(), durable)?;
        if position.checksum.is_some() {
            engine.upgrade_format();
        }
        let applied = PublishedState {
            index: position.index,
            term: position.term,
            membership: position.membership.into(),
            checksum: position.checksum,
            catalog: Arc::new(load(&*engine, durable)?),
            catalog_since: durable,
            clock: Clock::load(&*engine, durable)?,
            reclaim_pending: apply::reclaim_pending(&*engine, durable)?,
        };
        let shared = Arc::new(Shared::new(engine.clone(), applied.clone()));
        Ok(StateMachine {
            differences: Differences::new(Reader::new(shared.clone())),
            shared,
            engine,
            meta_written_at: applied.index,
            applied,
            sessions: SessionCache::default(),
            ceilings: KeyCeilings::default(),
            workers: apply::on_this_thread,
            validation_warning: None,
            dirty_counters: BTreeSet::new(),
            changes: Vec::new(),
            change_counts: ChangeCounts::default(),
            planned_ms: 0,
            written: None,
        })
    }

    /// An empty state that is never persisted, for checking commands without a cluster.
    pub fn in_memory() -> StateMachine {
        StateMachine::open(Arc::new(MemoryEngine::default())).expect("an empty engine opens")
    }

    /// Lets index builds use other threads. That changes no result.
    pub fn use_workers(&mut self, workers: Workers) {
        self.workers = workers;
    }

    /// See [`StateMachine::use_workers`].
    pub fn workers(&self) -> Workers {
        self.workers
    }

    /// The documents of the last applied entry that failed a validator in `warn` mode.
    pub fn validation_warning(&self) -> Option<&ValidationWarning> {
        self.validation_warning.as_ref()
    }

    /// The applied position.
    pub fn applied(&self) -> AppliedPosition {
        AppliedPosition {
            index: self.applied.index,
            term: self.applied.term,
            membership: self.applied.membership.to_vec(),
            checksum: self.applied.checksum,
        }
    }

    /// [`AppliedPosition::checksum`], without copying the membership.
    pub fn checksum(&self) -> Option<Checksum> {
        self.applied.checksum
    }

    /// The last term whose leader computed a write from a document that differs in this state.
    pub fn diverged_term(&self) -> Result<Option<u64>, StorageFault> {
        let key = keyspace::MetaKey::Differences.key();
        let record = self.engine.get(&key, self.applied.index)?;
        Ok(record.map(|it| apply::KnownDifferences::decode(&it).term))
    }

    /// Applies a command of the log. Panics unless `index` is the next one.
    pub fn apply(&mut self, index: u64, term: u64, command: &[u8]) -> Result<Reply, ApplyError> {
        self.advance(index, term);
        let edition = Command::edition(command);
        let format_level = Command::format_level(command);
        let (timing, _) = Timing::split(command);
        let planned_ms = Command::time_ms(command);
        self.planned_ms = planned_ms.unwrap_or(self.planned_ms);
        let preparations = &self.shared.preparations;
        let prepared =
            prepared_commit::take(preparations, &self.applied, &mut self.sessions, command);
        let (effect, traits) = match prepared {
            Some(effect) => (effect, CommandTraits::default()),
            None => match Command::decode(command) {
                Ok(command) => self.evaluate(command, edition, format_level)?,
                // Releases logged requests for features that they lacked, such as a geospatial
                // index, and rejected them in apply.
                Err(error @ DecodeError::NewerContent(_)) => {
                    self.finish_empty_entry();
                    return Ok(Reply::Failed(CommandError::Malformed(error)));
                }
                Err(error) => return Err(ApplyError::Undecodable(error)),
            },
        };
        let planned = planned_ms.map(|ms| PlannedTime {
            ms,
            may_start: edition >= Edition::Third,
            may_jump: traits.sets_clock,
            last_timestamp: timing.and_then(|it| it.last_timestamp),
        });
        let Effect {
            reply,
            validation_warning,
            batch,
            built,
            catalog,
            counts,
            reclaim_pending,
            reclaimed,
            changes,
        } = effect;
        self.ceilings.cover(&batch);
        self.ceilings.cover_built(&built);
        self.change_counts = changes.counts;
        let times = self.tick(planned);
        self.changes = changes.finish(self.planned_ms, times);
        let start = (edition >= Edition::Fourth).then(Checksum::default);
        let checksum = self.applied.checksum.or(start);
        let checksum = checksum.map(|sum| sum.after(index, &batch, &built).with_findings(&reply));
        if !built.is_empty() {
            self.engine.write_sorted(index, built);
        }
        self.shared.write_stamps.stamp(index, &batch);
        self.shared.scans.lock().record(&batch);
        if !batch.is_empty() {
            self.engine.write(index, &batch);
        }
        for space in &reclaimed {
            self.engine.delete_prefix(index, &space.prefix());
        }
        // The engine may now use its newer file format: a committed command of format 7 proves that
        // the cluster can no longer be downgraded.
        if edition >= Edition::Fourth && self.applied.checksum.is_none() {
            self.engine.upgrade_format();
        }
        self.applied.checksum = checksum;
        if let Some(written) = &mut self.written {
            let before = &*self.applied.catalog;
            *written = WriteSet::of_applied(&batch, before, catalog.as_ref().unwrap_or(before));
        }
        self.validation_warning = validation_warning;
        if let Some(catalog) = catalog {
            if traits.is_build_step
                && let Reply::Failed(error) = &reply
            {
                let mut failed = self.shared.failed_builds.lock();
                failed.record(&self.applied.catalog, &catalog, error);
            }
            self.engine.expect_sorted(catalog.builds_without_lookups());
            self.applied.catalog = Arc::new(catalog);
            self.applied.catalog_since = index;
        }
        if let Some(pending) = reclaim_pending {
            self.applied.reclaim_pending = pending;
        }
        self.publish(counts);
        self.shared.preparations.record(&batch);
        if !reclaimed.is_empty() {
            self.shared.versions.lock().note_deletion(index);
        }
        if traits.is_about_access {
            self.shared.access_since.store(index, Ordering::Release);
        }
        if traits.is_about_settings {
            self.shared.settings_since.store(index, Ordering::Release);
        }
        Ok(reply)
    }

    /// Applies an entry that holds no command.
    pub fn apply_noop(&mut self, index: u64, term: u64) {
        self.advance(index, term);
        self.finish_empty_entry();
    }

    /// Applies a membership entry; [`StateMachine::applied`] returns its bytes from then on.
    pub fn apply_membership(&mut self, index: u64, term: u64, membership: &[u8]) {
        self.advance(index, term);
        self.applied.membership = membership.into();
        self.finish_empty_entry();
    }

    /// Moves a state without data, as a witness has, forward to a later entry and its membership.
    pub fn skip_to(&mut self, index: u64, term: u64, membership: &[u8]) {
        assert!(index > self.applied.index, "the state only moves forward");
        assert!(
            self.applied.catalog.collections().next().is_none(),
            "a state with data would miss the entries before {index}"
        );
        self.applied.index = index - 1;
        self.apply_membership(index, term, membership);
    }

    /// The change record of the last applied entry, which [`crate::ChangedEntry`] decodes; empty if
    /// the entry has no change events. Identical on every member.
    pub fn changes(&self) -> &[u8] {
        &self.changes
    }

    /// Tracks the write set of the next entry, for [`StateMachine::take_written`].
    pub fn track_writes(&mut self) {
        self.written = Some(WriteSet::default());
    }

    /// The write set of the last entry, if it was tracked. Stops tracking.
    pub fn take_written(&mut self) -> Option<WriteSet> {
        self.written.take()
    }

    /// How many changes the last entry made.
    pub fn change_counts(&self) -> ChangeCounts {
        self.change_counts
    }

    /// The planning time of the last command that had one, in milliseconds since the epoch. It is 0
    /// after opening, unless [`StateMachine::planned_before`] has restored it.
    pub fn planned_ms(&self) -> i64 {
        self.planned_ms
    }

    /// Restores the last planning time from before a restart, which is in the log but not in the
    /// engine. Commands without a planning time inherit it.
    pub fn planned_before(&mut self, planned_ms: i64) {
        self.planned_ms = planned_ms;
    }

    /// Writes the applied position and the changed counters at the applied index, so that they
    /// become durable with the memtable. The engine's `rotate` or `flush_all` must follow before
    /// the next entry.
    pub fn before_rotate(&mut self) {
        let index = self.applied.index;
        if index == self.meta_written_at {
            return;
        }
        let mut batch: Vec<(Vec<u8>, Option<Vec<u8>>)> = Vec::new();
        for id in std::mem::take(&mut self.dirty_counters) {
            let counts = self
                .applied
                .catalog
                .collection_by_id(id)
                .map(|collection| encode_counts(collection.counters.get()));
            batch.push((keyspace::counters_key(id), counts));
        }
        batch.push((
            keyspace::applied_key(),
            Some(encode_applied(&self.applied())),
        ));
        self.engine.write(index, &batch);
        self.meta_written_at = index;
    }

    /// Whether it is time for `before_rotate` and the engine's `rotate`.
    pub fn wants_rotate(&self) -> bool {
        self.applied.index != self.meta_written_at && self.engine.wants_rotation()
    }

    /// A handle for concurrent reads.
    pub fn reader(&self) -> Reader {
        Reader::new(self.shared.clone())
    }

    /// Computes the effect of the entry that is being applied.
    fn evaluate(
        &mut self,
        mut command: Command,
        edition: Edition,
        format_level: u32,
    ) -> Result<(Effect, CommandTraits), StorageFault> {
        let index = self.applied.index;
        let base = apply::AppliedEntries {
            engine: &*self.engine,
            ceilings: &self.ceilings,
            differences: &self.differences,
            workers: self.workers,
            as_of: index - 1,
        };
        if let Command::CommitParts(joined) = &command
            && let Some(commit) = apply::join_commit_parts(&base, joined)?
        {
            command = commit;
        }
        let traits = CommandTraits {
            sets_clock: matches!(command, Command::SetClock { .. }),
            is_about_access: command.is_about_access(),
            is_about_settings: command.is_about_settings(),
            is_build_step: matches!(command, Command::IndexBuildChunk { .. }),
        };
        let effect = apply::run(
            &base,
            &self.applied.catalog,
            &mut self.sessions,
            (index, self.applied.term),
            edition,
            format_level,
            command,
        )?;
        Ok((effect, traits))
    }

    fn advance(&mut self, index: u64, term: u64) {
        assert_eq!(
            index,
            self.applied.index + 1,
            "log entries are applied in order, without gaps"
        );
        assert!(term >= self.applied.term, "terms never go back in the log");
        self.applied.index = index;
        self.applied.term = term;
        self.changes = Vec::new();
        self.validation_warning = None;
        self.change_counts = ChangeCounts::default();
    }

    /// Completes an entry whose only effect is to advance the cluster time.
    fn finish_empty_entry(&mut self) {
        self.tick(None);
        self.publish(BTreeMap::new());
    }

    fn tick(&mut self, planned: Option<PlannedTime>) -> Option<ChangeTimes> {
        let (index, changes) = (self.applied.index, self.change_counts.total());
        let clock = &mut self.applied.clock;
        let times = clock.tick(&*self.engine, index, planned, changes)?;
        if planned.is_some_and(|it| it.last_timestamp.is_some()) {
            let mut versions = self.shared.versions.lock();
            versions.note_first_time(index, times.at(0));
        }
        Some(times)
    }

    fn publish(&mut self, counts: BTreeMap<u32, crate::catalog::CountsChange>) {
        {
            let mut published = self.shared.published.write();
            for (id, change) in counts {
                if let Some(collection) = self.applied.catalog.collection_by_id(id) {
                    collection.counters.change(change);
                }
                self.dirty_counters.insert(id);
            }
            *published = self.applied.clone();
        }
        if self.applied.index.is_multiple_of(RELEASE_INTERVAL) {
            self.shared.slide_window(self.applied.index);
        }
    }
}
