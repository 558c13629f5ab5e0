//! The log thread's work: append what consensus wants kept, sync once for all of it, then send what
//! had to wait.
//!
//! Promises: nothing handed over as `then_send` leaves before everything handed over with it, or
//! earlier, is on disk. After a failed write or sync it reports the fault and refuses everything.
//! It never tries again: the operating system may have dropped what it could not write, and a
//! second sync that succeeds would prove nothing. A full disk is no failure: the core is told of
//! it, and what was to be written is held and done once there is free space.

use std::sync::Arc;

use consensus::{EntryKind, Envelope, GroupId, LogIndex, LogPosition, Persist, PersistPosition};
use platform::Disk;
use write_ahead_log::{WalError, WriteAheadLog};

use crate::cluster::peers::Peers;
use crate::directory::entry_codec::{encode_hard_state, encode_membership, entry_header};
use crate::error::Fault;
use crate::events::{Event, LogWork, SegmentWork, StoragePart};
use crate::monitoring::status::Gauges;
use crate::startup::recovery::start_of;
use crate::workers::mailbox::Mailbox;

/// Most messages that are held back while the disk is full; the oldest are dropped, as a network
/// may.
const HELD_MESSAGES_MAX: usize = 1_024;

/// Owns the write-ahead log.
pub(crate) struct LogWorker<D: Disk> {
    pub log: WriteAheadLog<D>,
    pub group: GroupId,
    pub core: Arc<Mailbox<Event>>,
    pub peers: Arc<dyn Peers>,
    pub gauges: Arc<Gauges>,
    /// What waits for the sync of what the log has buffered.
    pub pending: PendingSync,
    /// Of syncs.
    pub sync_report: FullDiskReporter,
    /// Of the next segment, or a reserve.
    pub segments_report: FullDiskReporter,
    /// Told when the log has been reset, durably, to a snapshot that was installed.
    pub installed: Box<dyn Fn(LogIndex) -> Result<(), Fault> + Send>,
}

/// What a sync is for.
#[derive(Default)]
pub(crate) struct PendingSync {
    entries: u64,
    reset_to: Option<LogPosition>,
    synced_up_to: Option<PersistPosition>,
    last_index: Option<LogIndex>,
    then_send: Vec<Envelope>,
    removals: Vec<LogPosition>,
}

impl PendingSync {
    fn persisting(&mut self, persist: &Persist) {
        self.entries += persist.entries.len() as u64;
        self.synced_up_to = Some(persist.position);
        self.reset_to = persist.reset_to.or(self.reset_to);
        self.last_index = persist
            .entries
            .last()
            .map(|entry| entry.index)
            .or(persist.reset_to.map(|position| position.index))
            .or(self.last_index);
    }
}

/// Tells the core when a part of the storage finds the disk full, and when it finds free space
/// again.
pub(crate) struct FullDiskReporter {
    part: StoragePart,
    core: Arc<Mailbox<Event>>,
    full: bool,
}

impl FullDiskReporter {
    pub fn new(part: StoragePart, core: &Arc<Mailbox<Event>>) -> Self {
        FullDiskReporter {
            part,
            core: core.clone(),
            full: false,
        }
    }

    /// Looks at how something ended; `None` where it found the disk full.
    pub fn checked<T>(&mut self, outcome: Result<T, WalError>) -> Result<Option<T>, Fault> {
        let (done, what) = match outcome {
            Ok(done) => (Some(done), None),
            Err(error) if error.is_disk_full() => (None, Some(error.to_string())),
            Err(error) => return Err(error.into()),
        };
        if std::mem::replace(&mut self.full, what.is_some()) != what.is_some() {
            let part = self.part;
            self.core.push(Event::DiskFull { part, what });
        }
        Ok(done)
    }
}

impl<D: Disk> LogWorker<D> {
    /// Carries out everything in `work`, in order, with one sync. Where the disk is full it stays
    /// to be done. Returns whether free disk space was to be looked for.
    pub fn process(&mut self, work: &mut Vec<LogWork>) -> Result<bool, Fault> {
        let mut looks = false;
        for item in work.drain(..) {
            match item {
                LogWork::Persist { persist, then_send } => {
                    if let Some(persist) = persist {
                        self.append(&persist)?;
                        self.pending.persisting(&persist);
                    }
                    self.pending.then_send.extend(then_send);
                }
                LogWork::RemovePrefix(through) => self.pending.removals.push(through),
                LogWork::LookForSpace => looks = true,
            }
        }
        if looks {
            self.log.give_back_spares()?;
        }
        if self.pending.synced_up_to.is_some() && !self.sync()? {
            let excess = self
                .pending
                .then_send
                .len()
                .saturating_sub(HELD_MESSAGES_MAX);
            self.pending.then_send.drain(..excess);
            return Ok(looks);
        }
        self.synced()?;
        // Elsewise the next sync does it; but there may be none before segments are freed.
        if looks && self.log.is_dirty() {
            self.sync()?;
        }
        Ok(looks)
    }

    /// Does what waited for the sync.
    fn synced(&mut self) -> Result<(), Fault> {
        let done = std::mem::take(&mut self.pending);
        if done.synced_up_to.is_some() {
            self.gauges.log.synced(done.entries);
            self.gauges.log.set(self.log.stats());
            // Before anything that builds on the snapshot is acknowledged.
            if let Some(snapshot) = done.reset_to {
                (self.installed)(snapshot.index)?;
            }
            if let Some(index) = done.last_index {
                Gauges::set(&self.gauges.durable, index);
            }
        }
        if !done.then_send.is_empty() {
            self.peers.send(done.then_send);
        }
        // After the acknowledgements, because the core may run on this thread.
        if let Some(position) = done.synced_up_to {
            self.core.report(Event::Durable(position));
        }
        for through in done.removals {
            self.log.remove_prefix(self.group.0, start_of(through))?;
            self.core.push(Event::LogRemoved(through));
        }
        Ok(())
    }

    /// [`LogWorker::process`]; what segments need is left to their own thread, so that nothing but
    /// a sync holds up another.
    pub fn round_beside(
        &mut self,
        work: &mut Vec<LogWork>,
        segments: &Mailbox<SegmentWork>,
    ) -> Result<(), Fault> {
        let looks = self.process(work)?;
        if (self.log.tidy()? || looks) && segments.is_empty() {
            segments.push(SegmentWork);
        }
        Ok(())
    }

    /// [`LogWorker::process`]; then segments are made ready and freed a step, and on while nothing
    /// waits: for a node without threads.
    pub fn round(
        &mut self,
        work: &mut Vec<LogWork>,
        inbox: &Mailbox<LogWork>,
    ) -> Result<(), Fault> {
        self.process(work)?;
        loop {
            let stepped = self.log.housekeep();
            let more = self.segments_report.checked(stepped)?;
            if more != Some(true) || !inbox.is_empty() {
                return Ok(());
            }
        }
    }

    /// Whether what is buffered is durable now; it is not while the disk is full.
    fn sync(&mut self) -> Result<bool, Fault> {
        let synced = self.log.sync();
        Ok(self.sync_report.checked(synced)?.is_some())
    }

    fn append(&mut self, persist: &Persist) -> Result<(), WalError> {
        let group = self.group.0;
        if let Some(position) = persist.reset_to {
            self.log.reset(group, start_of(position))?;
        }
        for entry in &persist.entries {
            let header = entry_header(entry);
            match &entry.kind {
                EntryKind::Noop => self.log.append(group, entry.index.0, &[&header])?,
                EntryKind::Command(payload) => {
                    self.log.append(group, entry.index.0, &[&header, payload])?
                }
                EntryKind::Membership(membership) => {
                    self.log.append(
                        group,
                        entry.index.0,
                        &[&header, &encode_membership(membership)],
                    )?;
                }
            }
        }
        if let Some(state) = &persist.hard_state {
            self.log.set_state(group, &encode_hard_state(state))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
