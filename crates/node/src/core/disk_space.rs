//! The core's handling of a full disk: it rejects writes, accepts few entries, and periodically
//! checks for free space.
//!
//! A leader rejects proposals in two cases: its own disk is full and no member with free space can
//! take over (`consensus` arranges that transfer), or too many other members have a full disk to
//! form a quorum. A follower with a full disk still accepts the entries of a leader change, but
//! accepts commands only up to a fraction of the WAL's reserved space. That is enough for reads to
//! continue under a new leader, and leaves room to persist votes.
//!
//! A member that has only its reserve left counts as full too, but still accepts every entry. As the
//! leader, it admits the commands that free space. It does so even after a flush has failed, as long as
//! the WAL can take them.
//!
//! The free space is measured periodically. Entries that the last measurement does not include are
//! charged against it, and further proposals wait once they have taken a share of it.

use consensus::{Entry, EntryKind, Envelope, Input, LogIndex, Message, RoleName};
use state_machine::{Command, Edition};

use crate::core::{Core, Outputs};
use crate::events::{LogWork, ProposeOutcome, Shortage, SpaceMeasurement, StoragePart};
use crate::flow_control::memory::SEALED_MEMTABLES_MAX;

/// Ticks between checks for free space: the initial and the maximum interval.
const SPACE_CHECK_TICKS_MIN: u32 = 10;
const SPACE_CHECK_TICKS_MAX: u32 = 200;
/// A follower with a full disk accepts commands up to the WAL segment size divided by this.
const FULL_DISK_SEGMENT_DIVISOR: u64 = 4;
/// Ticks without a commit after which full followers are taken to have no reserve left.
const STALLED_TICKS: u32 = 100;
/// A longer command does not use the reserve, because decoding it would delay heartbeats.
const REMOVAL_BYTES_MAX: usize = 8 << 20;
/// While flushes fail, deletes continue up to this many sealed memtables, however small. One joint
/// flush must cover them and those of later drops.
const SEALED_FOR_DELETES_MAX: usize = 128;
/// An entry is stored in the WAL, in the tables and in the change history.
const COPIES: u64 = 3;
/// Proposals wait while the unmeasured entries take more than the free space divided by this.
const UNMEASURED_DIVISOR: u64 = 4;
/// Fewer bytes of entries are not charged: the WAL's preallocated space and one memtable hold them.
const CHARGED_BYTES_MIN: u64 = 2 << 20;

/// The disk-full conditions that the WAL and the storage engine have reported.
#[derive(Default)]
pub(crate) struct DiskSpace {
    /// The data directory, for messages.
    directory: String,
    /// Bytes of commands that may be accepted on a full disk.
    takes_bytes_max: usize,
    log: Option<String>,
    segments: Option<String>,
    engine: Option<String>,
    shortage: Shortage,
    /// Bytes of commands accepted since the disk became full.
    taken_bytes: usize,
    ticks_to_look: u32,
    look_ticks: u32,
    /// The commit index, and the ticks for which later entries have waited at it.
    stalled: (LogIndex, u32),
    /// The ticks for which every quorum of reachable members has had one with a full disk.
    reachable_full_ticks: u32,
    /// The last measurement of the free space, and the bytes of the entries that it does not include.
    free_bytes: Option<u64>,
    unmeasured_bytes: u64,
    /// While flushes fail: the sealed bytes at the first measurement, and their growth since.
    blocked_bytes: Option<u64>,
    blocked_growth_bytes: u64,
    /// Set when a memtable was sealed, because small entries can write much.
    pub is_measurement_due: bool,
}

impl DiskSpace {
    /// Starts with no disk-full condition.
    pub fn new(directory: String, log_segment_bytes: u64) -> Self {
        let takes_bytes_max = usize::try_from(log_segment_bytes / FULL_DISK_SEGMENT_DIVISOR);
        DiskSpace {
            directory,
            takes_bytes_max: takes_bytes_max.unwrap_or(usize::MAX),
            ..DiskSpace::default()
        }
    }

    /// Why the disk counts as full, if it does.
    pub fn full(&self) -> Option<&str> {
        let on_reserve = self.shortage == Shortage::Reserve;
        self.failure()
            .or(on_reserve.then_some("only the reserve for deletes, drops and compact is left"))
    }

    /// Whether nothing should be kept as a precaution.
    pub fn is_tight(&self) -> bool {
        self.shortage >= Shortage::Tight || self.failure().is_some()
    }

    /// The error of a write that found no space, if any.
    pub(super) fn failure(&self) -> Option<&str> {
        let parts = [&self.log, &self.segments, &self.engine];
        parts.into_iter().find_map(Option::as_deref)
    }

    fn reported(&mut self, part: StoragePart, what: Option<String>) {
        let was_full = self.failure().is_some();
        match part {
            StoragePart::Log => self.log = what,
            StoragePart::Segments => self.segments = what,
            StoragePart::Engine => self.engine = what,
        }
        if !was_full {
            self.taken_bytes = 0;
            self.look_ticks = SPACE_CHECK_TICKS_MIN;
            self.ticks_to_look = SPACE_CHECK_TICKS_MIN;
        }
    }

    /// Returns whether a check for free space is due.
    fn tick(&mut self, ticks: u32) -> bool {
        if !self.is_tight() {
            return false;
        }
        self.ticks_to_look = self.ticks_to_look.saturating_sub(ticks);
        if self.ticks_to_look > 0 {
            return false;
        }
        self.look_ticks = (self.look_ticks * 2).clamp(SPACE_CHECK_TICKS_MIN, SPACE_CHECK_TICKS_MAX);
        self.ticks_to_look = self.look_ticks;
        true
    }

    /// Charges a command that the leader has admitted.
    pub fn charge(&mut self, bytes: usize) {
        self.unmeasured_bytes += bytes as u64;
        self.take(bytes);
    }

    fn take(&mut self, bytes: usize) {
        if self.failure().is_some() {
            self.taken_bytes += bytes;
        }
    }

    /// Whether proposals must wait for the next measurement.
    pub fn awaits_measurement(&self) -> bool {
        self.unmeasured_bytes > CHARGED_BYTES_MIN
            && (self.free_bytes)
                .is_some_and(|free| self.unmeasured_bytes * COPIES > free / UNMEASURED_DIVISOR)
    }

    /// Whether the sealed memtables wait for free space, so that removals must not wait for them.
    pub fn blocks_flushes(&self) -> bool {
        self.engine.is_some()
    }

    /// Whether the WAL can take removals of this size. Other commands leave them a share of it.
    fn has_log_space_for_removals(&self, bytes: usize) -> bool {
        self.log.is_none()
            && bytes <= REMOVAL_BYTES_MAX
            && (self.segments.is_none() || self.taken_bytes + bytes <= 2 * self.takes_bytes_max)
    }
}

impl Core {
    /// Sets the data directory and the WAL segment size.
    pub fn watch_disk_space(&mut self, directory: String, log_segment_bytes: u64) {
        self.disk_space = DiskSpace::new(directory, log_segment_bytes);
    }

    /// The error that reported this member's disk as full, while it is full.
    pub fn disk_full(&self) -> Option<&str> {
        if self.is_witness() && self.disk_space.failure().is_none() {
            return (self.disk_space.full()).map(|_| "the witness has no room for more of the log");
        }
        self.disk_space.full()
    }

    /// Whether this member leads, and admits only removals.
    pub fn lacks_disk_space(&self) -> bool {
        self.replica.role() == RoleName::Leader
            && (self.disk_space.full().is_some()
                || self.is_blocked_by_full_witness()
                || !self.replica.quorum_has_disk_space()
                || self.has_needed_full_follower_for(STALLED_TICKS))
    }

    fn has_needed_full_follower_for(&self, ticks: u32) -> bool {
        // A follower may have reported free space since the last tick.
        self.disk_space.reachable_full_ticks >= ticks
            && self.replica.reachable_quorum_lacks_disk_space()
    }

    /// Whether this member has the memory and the disk space for a message.
    pub(super) fn has_room_for(&mut self, envelope: &Envelope) -> bool {
        let entries = match &envelope.message {
            Message::AppendRequest { entries, .. } if !entries.is_empty() => entries,
            Message::LogReply(batch) => &batch.entries,
            _ => return true,
        };
        let space = &self.disk_space;
        if space.failure().is_none() {
            return !self.backlog.is_full();
        }
        let bytes = entries.iter().map(Entry::bytes).sum();
        let mut commands = entries.iter().filter_map(|entry| match &entry.kind {
            EntryKind::Command(command) => Some(command),
            EntryKind::Noop | EntryKind::Membership(_) => None,
        });
        let fits = commands.clone().count() < entries.len()
            || space.taken_bytes + bytes <= space.takes_bytes_max;
        let has_room = (fits && !self.backlog.is_full())
            || (!self.backlog.has_full_queue()
                && space.has_log_space_for_removals(bytes)
                && commands.all(|command| self.is_possible_removal(command)));
        if has_room {
            self.disk_space.take(bytes);
        }
        has_room
    }

    /// Whether the command only removes data, and this member has the memory to apply it.
    fn is_possible_removal(&self, encoded: &[u8]) -> bool {
        let Ok(command) = Command::decode(encoded) else {
            return false;
        };
        let sealed = self.backlog.sealed_count();
        let lacks_memory = sealed >= SEALED_FOR_DELETES_MAX
            || (sealed > SEALED_MEMTABLES_MAX
                && self.disk_space.blocked_growth_bytes
                    >= self.backlog.unflushed_deletes_bytes_max());
        if self.disk_space.blocks_flushes() && lacks_memory {
            // Earlier editions reclaim key by key.
            let deletes_prefixes = matches!(command, Command::Reclaim { .. })
                && Command::edition(encoded) >= Edition::Fourth;
            return command.only_drops() || deletes_prefixes;
        }
        command.only_removes() && !Command::is_time_mark(encoded)
    }

    pub(super) fn space_measured(&mut self, measurement: SpaceMeasurement) {
        let held = self
            .waiting_proposals
            .iter()
            .map(|it| it.payload.len() as u64);
        let logged = if measurement.applied < self.replica.last().index {
            self.retention.sizes.after(measurement.applied)
        } else {
            0
        };
        let space = &mut self.disk_space;
        space.unmeasured_bytes = logged + held.sum::<u64>();
        space.free_bytes = measurement.free_bytes;
        let before = space.blocked_bytes.unwrap_or(measurement.sealed_bytes);
        space.blocked_bytes = space.blocks_flushes().then_some(before);
        space.blocked_growth_bytes = measurement.sealed_bytes.saturating_sub(before);
    }

    pub(super) fn disk_reported(
        &mut self,
        part: StoragePart,
        what: Option<String>,
        inputs: &mut Vec<Input>,
        out: &mut Outputs,
    ) {
        let was_full = self.disk_space.full().is_some();
        self.disk_space.reported(part, what);
        self.disk_space_changed(was_full, inputs, out);
    }

    pub(super) fn shortage_reported(
        &mut self,
        shortage: Shortage,
        inputs: &mut Vec<Input>,
        out: &mut Outputs,
    ) {
        let was_full = self.disk_space.full().is_some();
        self.disk_space.shortage = shortage;
        self.disk_space_changed(was_full, inputs, out);
    }

    fn disk_space_changed(&mut self, was_full: bool, inputs: &mut Vec<Input>, out: &mut Outputs) {
        if self.disk_space.is_tight() {
            self.remove_log_prefix(out);
        }
        let full = self.disk_space.full().is_some();
        if full != was_full {
            inputs.push(Input::DiskFull(full));
            out.status_changed = true;
        }
    }

    pub(super) fn tick_disk_space(&mut self, ticks: u32, out: &mut Outputs) {
        let (commit, (before, waited)) = (self.replica.commit(), self.disk_space.stalled);
        let is_stalled = commit == before && commit < self.replica.last().index;
        self.disk_space.stalled = (
            commit,
            if is_stalled {
                waited.saturating_add(ticks)
            } else {
                0
            },
        );
        let full_ticks = &mut self.disk_space.reachable_full_ticks;
        *full_ticks = if self.replica.reachable_quorum_lacks_disk_space() {
            full_ticks.saturating_add(ticks)
        } else {
            0
        };
        if self.disk_space.tick(ticks) {
            out.log.push(LogWork::LookForSpace);
        }
    }

    /// The rejection for a proposal, if a full disk prevents this leader from accepting it.
    pub(super) fn refusal_for_full_disk(&self, command: &[u8]) -> Option<ProposeOutcome> {
        if self.replica.role() != RoleName::Leader {
            return None;
        }
        if let Some(refusal) = self.refusal_for_full_witness() {
            return Some(refusal);
        }
        let directory = &self.disk_space.directory;
        let what = match self.disk_space.full() {
            // A member with free space is about to take over, so the client should retry there.
            Some(_) if self.replica.successor_with_disk_space().is_some() => {
                return Some(ProposeOutcome::NotLeader { leader: None });
            }
            Some(what) => format!(
                "the disk of {directory} is full ({what}) and no other member can take over; \
                 writes resume automatically when space is freed"
            ),
            None if !self.lacks_disk_space() => return self.refusal_for_size(command),
            None => {
                "too many members have a full disk to commit writes (see `cstore status`); writes \
             resume automatically when space is freed"
                    .to_owned()
            }
        };
        (!self.may_use_reserve(command)).then_some(ProposeOutcome::DiskFull { what })
    }

    fn may_use_reserve(&self, command: &[u8]) -> bool {
        self.disk_space.stalled.1 < STALLED_TICKS
            && self.disk_space.has_log_space_for_removals(command.len())
            && self.is_possible_removal(command)
    }

    /// The rejection for a proposal that could fill a disk that is not full yet.
    fn refusal_for_size(&self, command: &[u8]) -> Option<ProposeOutcome> {
        let space = &self.disk_space;
        // A member with free space may be silent only briefly, so a write first waits for it.
        if space.awaits_measurement() || self.has_needed_full_follower_for(1) {
            return Some(ProposeOutcome::Overloaded);
        }
        // The change history can be given up, so its copy need not fit.
        let (bytes, free) = (command.len() as u64, space.free_bytes?);
        let needed = bytes * (COPIES - 1);
        if bytes <= CHARGED_BYTES_MIN || needed <= free || self.may_use_reserve(command) {
            return None;
        }
        let what = format!(
            "the write needs {} MiB, but the disk of {} has only {} MiB left; retry when space is freed",
            needed.div_ceil(1 << 20),
            space.directory,
            free >> 20
        );
        Some(ProposeOutcome::DiskFull { what })
    }
}

#[cfg(test)]
mod tests;
