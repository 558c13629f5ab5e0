//! The core's handling of a full disk: it rejects writes, accepts few entries, and periodically
//! checks for free space.
//!
//! A leader rejects proposals in two cases: its own disk is full and no member with free space can
//! take over (`consensus` arranges that transfer), or too many other members have a full disk to
//! form a quorum. A follower with a full disk still accepts the entries of a leader change, but
//! accepts commands only up to a fraction of the WAL's reserved space. That is enough for reads to
//! continue under a new leader, and leaves room to persist votes.

use consensus::{Entry, EntryKind, Envelope, Input, Message, RoleName};

use crate::core::{Core, Outputs};
use crate::events::{LogWork, ProposeOutcome, StoragePart};

/// Ticks between checks for free space: the initial and the maximum interval.
const SPACE_CHECK_TICKS_MIN: u32 = 10;
const SPACE_CHECK_TICKS_MAX: u32 = 200;
/// A follower with a full disk accepts commands up to the WAL segment size divided by this.
const FULL_DISK_SEGMENT_DIVISOR: u64 = 4;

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
    /// Bytes of commands accepted since the disk became full.
    taken_bytes: usize,
    ticks_to_look: u32,
    look_ticks: u32,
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

    /// The error that reported the full disk, if any.
    pub fn full(&self) -> Option<&str> {
        let parts = [&self.log, &self.segments, &self.engine];
        parts.into_iter().find_map(Option::as_deref)
    }

    fn reported(&mut self, part: StoragePart, what: Option<String>) {
        let was_full = self.full().is_some();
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
        if self.full().is_none() {
            return false;
        }
        self.ticks_to_look = self.ticks_to_look.saturating_sub(ticks);
        if self.ticks_to_look > 0 {
            return false;
        }
        self.look_ticks = (self.look_ticks * 2).min(SPACE_CHECK_TICKS_MAX);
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
        if self.full().is_none() || !entries.iter().all(is_command) {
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
        let full = self.disk_space.full().is_some();
        if full != was_full {
            inputs.push(Input::DiskFull(full));
            out.status_changed = true;
        }
    }

    pub(super) fn tick_disk_space(&mut self, ticks: u32, out: &mut Outputs) {
        if self.disk_space.tick(ticks) {
            out.log.push(LogWork::LookForSpace);
        }
    }

    /// The rejection for a proposal, if a full disk prevents this leader from accepting it.
    pub(super) fn refusal_for_full_disk(&self) -> Option<ProposeOutcome> {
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
        Some(ProposeOutcome::DiskFull { what })
    }
}

#[cfg(test)]
mod tests;
