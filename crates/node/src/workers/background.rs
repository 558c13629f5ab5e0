//! The background thread: slow tasks that must not delay consensus, the WAL or apply.
//!
//! It indexes the part of the WAL that startup did not read, reads entries for followers that are
//! behind the leader's entry cache, starts snapshot transfers, and removes obsolete data from the
//! engine's directory.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use consensus::{Entry, LogIndex, NodeId};
use parking_lot::RwLock;
use platform::Disk;
use state_machine::Reader;
use write_ahead_log::WalReader;

use crate::change_history::ChangeHistory;
use crate::cluster::peers::Peers;
use crate::cluster::pins::Pins;
use crate::cluster::staging::Staging;
use crate::config::GROUP;
use crate::directory::engine_dirs;
use crate::directory::entry_codec::decode_entry;
use crate::directory::layout::{engine_root, log_dir};
use crate::error::Fault;
use crate::events::{ApplyWork, BackgroundWork, Event, RetiredEngine, Shortage, SpaceMeasurement};
use crate::mailbox::Mailbox;
use crate::monitoring::status::Gauges;
use crate::monitoring::transfers::Transfers;
use crate::monitoring::witness_report::WitnessStatus;
use crate::notices::{Notices, Part};
use crate::recovery::older_log;
use crate::workers::space_keeper::{HistoryCut, SpaceKeeper, free_bytes};
use crate::workers::witness_meter::{WitnessMeter, space_after_preallocation};

mod snapshots;

pub(crate) struct BackgroundWorker<D: Disk> {
    pub id: NodeId,
    pub log: WalReader,
    pub reader: Arc<RwLock<Reader>>,
    pub peers: Arc<dyn Peers>,
    pub core: Arc<Mailbox<Event>>,
    pub apply: Arc<Mailbox<ApplyWork>>,
    /// This worker's own inbox, in which it queues the next step of long tasks.
    pub inbox: Arc<Mailbox<BackgroundWork>>,
    pub disk: D,
    pub data_dir: PathBuf,
    pub notices: Notices,
    pub staging: Arc<Staging<D>>,
    pub transfers: Arc<Transfers>,
    pub gauges: Arc<Gauges>,
    pub pins: Pins<D>,
    pub history: Arc<ChangeHistory<D>>,
    pub space: SpaceKeeper,
    /// Present on a witness.
    pub witness: Option<WitnessMeter>,
    pub retired: Vec<RetiredEngine>,
    /// Set while cleanup is pending.
    pub upkeep: Arc<AtomicBool>,
    /// Writes the peers file.
    pub record_peers: Box<dyn Fn(&str) + Send>,
    /// Stores the feature floor, if it has risen.
    pub raise_feature_floor: Box<dyn FnMut(u32) + Send>,
}

impl<D: Disk> BackgroundWorker<D> {
    /// Processes everything in `work`; `Err` is a local storage fault.
    pub fn round(&mut self, work: &mut Vec<BackgroundWork>) -> Result<(), Fault> {
        work.drain(..).try_for_each(|item| self.process(item))
    }

    /// Processes one item; `Err` is a local storage fault.
    fn process(&mut self, work: BackgroundWork) -> Result<(), Fault> {
        match work {
            BackgroundWork::Fetch(fetch) => {
                let mut entries = self.fetch(fetch.from, fetch.bytes_max)?;
                if fetch.from == LogIndex(1) && self.are_unsafe_to_replay(&entries) {
                    // Consensus then sends a snapshot.
                    entries.clear();
                }
                let to = fetch.to;
                self.core.push(Event::Fetched { to, entries });
            }
            BackgroundWork::SendSnapshot { to, term } => self.send_snapshot(to, term)?,
            BackgroundWork::ReportFailure(transfer) => {
                let health = self.peers.health().remove(&transfer.peer());
                let cause = health.and_then(|health| health.last_error);
                transfer.finish(Err(
                    cause.unwrap_or_else(|| "the member is unreachable".to_owned())
                ));
            }
            BackgroundWork::PostponeSnapshot { to } => self.not_sent(to),
            BackgroundWork::IndexOlderLog(through) => self.index_older_log(through)?,
            BackgroundWork::MeasureLogDisk => {
                let space = self.disk.space(&log_dir(&self.data_dir)).ok();
                self.core.push(Event::LogDiskMeasured(space));
            }
            BackgroundWork::Unpin { to } => {
                let given_up = self.pins.give_up(to);
                given_up.map_err(|error| error.to_string())?;
            }
            BackgroundWork::Retire(retired) => {
                self.retired.push(retired);
                self.upkeep.store(true, Ordering::Release);
            }
            BackgroundWork::Tidy { now } => self.tidy(now)?,
            BackgroundWork::KeepSpace { now } => self.keep_space(now),
            BackgroundWork::MeasureWitness {
                now,
                report,
                unsynced_bytes,
            } => self.measure_witness(now, report, unsynced_bytes),
            BackgroundWork::ReleaseVersions => self.reader.read().close_window(),
            BackgroundWork::PlanComparison(from) => {
                let reader = self.reader.read().clone();
                let scope = self.gauges.checksums.lock().data.scope();
                let scope =
                    scope.unwrap_or_else(|| state_machine::ComparisonScope::current(&reader));
                let command = state_machine::plan_comparison(&reader, scope, from.clone())?;
                let mut checksums = self.gauges.checksums.lock();
                checksums.data.planned(&from, scope, command);
            }
            // If the file stays, the copy is confirmed again after the next start.
            BackgroundWork::ForgetSnapshotSource => {
                engine_dirs::forget_source(&self.disk, &engine_root(&self.data_dir)).ok();
            }
            BackgroundWork::RecordPeers(text) => (self.record_peers)(&text),
            BackgroundWork::RaiseFeatureFloor(level) => (self.raise_feature_floor)(level),
        }
        Ok(())
    }

    fn keep_space(&mut self, now: Duration) {
        let (reader, before) = (self.reader.read().clone(), self.space.shortage());
        // In this order, a concurrent write or flush is counted twice rather than not at all.
        let applied = LogIndex(reader.applied_index());
        let engine = reader.engine_stats();
        let space = self.disk.space(&engine_root(&self.data_dir)).ok();
        let claimed_bytes = self.gauges.claimed_bytes.load(Ordering::Relaxed);
        match self.space.check(now, space, claimed_bytes, &reader) {
            Some(HistoryCut::Toward(bytes)) => self.history.shrink_toward(bytes),
            Some(HistoryCut::Below(bytes)) => self.history.shrink_below(bytes),
            None => {}
        }
        if self.space.shortage() != before {
            self.core.push(Event::Shortage(self.space.shortage()));
        }
        let free_bytes = space.and_then(|it| free_bytes(it, &engine));
        self.core
            .push_patiently(Event::SpaceMeasured(SpaceMeasurement {
                free_bytes,
                sealed_bytes: engine.sealed_bytes,
                applied,
            }));
        if self.space.shortage() > before && before == Shortage::None {
            let sentence = "the disk is nearly full: this member gives up old WAL, old versions and \
                            change history as needed; see docs/operations/resources.md";
            self.notices.warn(Part::Storage, sentence.to_owned());
        }
    }

    fn measure_witness(&mut self, now: Duration, mut report: WitnessStatus, unsynced_bytes: u64) {
        let meter = self.witness.as_mut().expect("only a witness asks");
        let (log, was_full) = (self.gauges.log.read(), meter.is_full());
        let space = space_after_preallocation(&self.disk, &log_dir(&self.data_dir), &self.log);
        let room_bytes = meter
            .measure_room(space, &log)
            .saturating_sub(unsynced_bytes);
        report.is_full |= meter.is_full();
        report.room_bytes = if report.is_full { 0 } else { room_bytes };
        report.fill_bytes_per_second = meter.measure_rate(now, &log);
        let state_of = |it: &WitnessStatus| (it.is_full, it.room_bytes == 0);
        let state = state_of(&report);
        let last = self.gauges.own_witness_report.lock().replace(report);
        // Writes wait for this report.
        if last.as_ref().map(state_of) != Some(state) {
            self.peers.ping();
        }
        if meter.is_full() != was_full {
            let shortage = if was_full {
                Shortage::None
            } else {
                Shortage::Reserve
            };
            self.core.push(Event::Shortage(shortage));
        }
    }

    /// Indexes one segment, so that other work can run in between.
    fn index_older_log(&self, through: LogIndex) -> Result<(), Fault> {
        let older = match self.log.index_older_segment() {
            Ok(true) => {
                self.inbox.push(BackgroundWork::IndexOlderLog(through));
                return Ok(());
            }
            Ok(false) => older_log(&self.data_dir, &self.log, through),
            Err(error) => Err(error.into()),
        };
        // A snapshot that has replaced the log also makes these entries unreadable.
        let is_needed = self.log.start(GROUP.0).index < through.0;
        let older = match older {
            // A witness has these entries nowhere else, and a data member may rely on them.
            Err(error) if is_needed && self.witness.is_some() => return Err(error.into()),
            Err(error) if is_needed => {
                let sentence = format!(
                    "{error}; the affected entries are already in the storage engine, so the WAL \
                     now starts after entry {}",
                    through.0
                );
                self.notices.warn(Part::Storage, sentence);
                None
            }
            older => older.ok(),
        };
        self.core.push(Event::OlderLogIndexed(older));
        Ok(())
    }

    /// Whether an empty member must get a snapshot instead of `entries`. Statements that another
    /// release or platform has applied may replay with a different result. Two new members could
    /// then outvote the correct copy when state checksums are compared.
    fn are_unsafe_to_replay(&self, entries: &[Entry]) -> bool {
        let has_statements = |entry: &Entry| matches!(&entry.kind, consensus::EntryKind::Command(command) if state_machine::Command::has_statements(command));
        self.reader.read().checksum().is_some() && entries.iter().any(has_statements)
    }

    fn fetch(&self, from: LogIndex, bytes_max: usize) -> Result<Vec<Entry>, Fault> {
        let records = self.log.read(GROUP.0, from.0, bytes_max)?;
        records
            .into_iter()
            .map(|record| {
                decode_entry(record.index, &record.payload)
                    .map_err(|error| format!("log entry {}: {error}", record.index).into())
            })
            .collect()
    }

    /// Removes obsolete staged snapshots, engine generations and pins.
    fn tidy(&mut self, now: Duration) -> Result<(), String> {
        // Cleared first, so that cleanup that is requested meanwhile is not lost.
        self.upkeep.store(false, Ordering::Release);
        self.staging.tidy(self.reader.read().applied_index())?;
        self.remove_retired();
        if self.space.is_full() {
            let released = self.pins.release_idle_versions();
            released.map_err(|error| error.to_string())?;
        }
        let given_up = self.pins.give_up_idle(now);
        for to in given_up.map_err(|error| error.to_string())? {
            self.core.push(Event::SnapshotUnpinned { to });
        }
        if !self.pins.is_empty() || !self.retired.is_empty() {
            self.upkeep.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Removes the engine generations that have no readers. If a removal fails, the next start
    /// retries it.
    fn remove_retired(&mut self) {
        let disk = &self.disk;
        self.retired.retain_mut(|retired| {
            if retired.engine.strong_count() > 0 {
                return true;
            }
            if !retired.seen_closed {
                // The thread that dropped the last reference may still be closing the engine, so
                // remove the directory on the next pass.
                retired.seen_closed = true;
                return true;
            }
            // The key retirement can add a file during the removal, and then waits for the rest.
            let discarded = engine_dirs::discard(disk, &retired.directory);
            discarded.is_err_and(|error| error.kind() == std::io::ErrorKind::DirectoryNotEmpty)
        });
    }
}
