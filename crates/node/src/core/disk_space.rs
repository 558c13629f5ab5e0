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
//! leader, it admits the commands that free space.

use consensus::{Entry, EntryKind, Envelope, Input, LogIndex, Message, RoleName};
use state_machine::Command;

use crate::core::{Core, Outputs};
use crate::events::{LogWork, ProposeOutcome, Shortage, StoragePart};

/// Ticks between checks for free space: the initial and the maximum interval.
const SPACE_CHECK_TICKS_MIN: u32 = 10;
const SPACE_CHECK_TICKS_MAX: u32 = 200;
/// A follower with a full disk accepts commands up to the WAL segment size divided by this.
const FULL_DISK_SEGMENT_DIVISOR: u64 = 4;
/// Ticks without a commit after which full followers are taken to have no reserve left.
const STALLED_TICKS: u32 = 100;
/// A longer command does not use the reserve, because decoding it would delay heartbeats.
const REMOVAL_BYTES_MAX: usize = 8 << 20;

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
    fn failure(&self) -> Option<&str> {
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

    /// Whether to accept a message. On a full disk, an append request that holds only commands is
    /// rejected if it would exceed `takes_bytes_max`.
    pub fn takes(&mut self, envelope: &Envelope) -> bool {
        let Message::AppendRequest { entries, .. } = &envelope.message else {
            return true;
        };
        let is_command = |entry: &Entry| matches!(entry.kind, EntryKind::Command(_));
        if self.failure().is_none() || !entries.iter().all(is_command) {
            return true;
        }
        let bytes = self.taken_bytes + entries.iter().map(Entry::bytes).sum::<usize>();
        if bytes > self.takes_bytes_max {
            return false;
        }
        self.taken_bytes = bytes;
        true
    }
}

impl Core {
    /// Sets the data directory and the WAL segment size.
    pub fn watch_disk_space(&mut self, directory: String, log_segment_bytes: u64) {
        self.disk_space = DiskSpace::new(directory, log_segment_bytes);
    }

    /// The error that reported this member's disk as full, while it is full.
    pub fn disk_full(&self) -> Option<&str> {
        self.disk_space.full()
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
        if self.disk_space.tick(ticks) {
            out.log.push(LogWork::LookForSpace);
        }
    }

    /// The rejection for a proposal, if a full disk prevents this leader from accepting it.
    pub(super) fn refusal_for_full_disk(&self, command: &[u8]) -> Option<ProposeOutcome> {
        if self.replica.role() != RoleName::Leader {
            return None;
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
            None if self.replica.quorum_has_disk_space() => return None,
            None => {
                "too many members have a full disk to commit writes (see `cstore status`); writes \
             resume automatically when space is freed"
                    .to_owned()
            }
        };
        let is_admitted = self.disk_space.failure().is_none()
            && self.disk_space.stalled.1 < STALLED_TICKS
            && command.len() <= REMOVAL_BYTES_MAX
            && !Command::is_time_mark(command)
            && Command::decode(command).is_ok_and(|it| it.only_removes());
        (!is_admitted).then_some(ProposeOutcome::DiskFull { what })
    }
}

#[cfg(test)]
mod tests;
