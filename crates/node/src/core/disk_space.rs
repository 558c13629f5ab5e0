//! A full disk, as the core sees it: writes are refused, entries are hardly taken, and time and
//! again somebody looks for free space.
//!
//! A leader refuses proposals while its own disk is full and no member with free disk space takes
//! over (`consensus` sees to that), and while so many others are full that nothing could be
//! committed. A follower takes what a change of leader brings, and of other entries no more than a
//! share of what the log has in reserve: enough for reads to go on under a new leader, and votes
//! can still be written.

use consensus::{Entry, EntryKind, Envelope, Input, Message, RoleName};

use crate::core::{Core, Outputs};
use crate::events::{LogWork, ProposeOutcome, StoragePart};

/// Ticks between two looks for free space, at first and at most.
const LOOK_TICKS_MIN: u32 = 10;
const LOOK_TICKS_MAX: u32 = 200;
/// The share of a segment that a follower with a full disk fills with commands.
const TAKEN_SHARE: u64 = 4;

/// What log and engine said of the disk.
#[derive(Default)]
pub(crate) struct DiskSpace {
    /// The data directory, for messages.
    directory: String,
    /// Bytes of commands that may be taken on a full disk.
    takes_bytes_max: usize,
    log: Option<String>,
    segments: Option<String>,
    engine: Option<String>,
    /// Bytes of commands taken since the disk is full.
    taken_bytes: usize,
    ticks_to_look: u32,
    look_ticks: u32,
}

impl DiskSpace {
    /// Nothing is full yet.
    pub fn new(directory: String, log_segment_bytes: u64) -> Self {
        let takes_bytes_max = usize::try_from(log_segment_bytes / TAKEN_SHARE);
        DiskSpace {
            directory,
            takes_bytes_max: takes_bytes_max.unwrap_or(usize::MAX),
            ..DiskSpace::default()
        }
    }

    /// What found the disk full, if it is.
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
            self.look_ticks = LOOK_TICKS_MIN;
            self.ticks_to_look = LOOK_TICKS_MIN;
        }
    }

    /// Whether a look is due.
    fn tick(&mut self, ticks: u32) -> bool {
        if self.full().is_none() {
            return false;
        }
        self.ticks_to_look = self.ticks_to_look.saturating_sub(ticks);
        if self.ticks_to_look > 0 {
            return false;
        }
        self.look_ticks = (self.look_ticks * 2).min(LOOK_TICKS_MAX);
        self.ticks_to_look = self.look_ticks;
        true
    }

    /// Whether this message is let in.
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
    /// Says where the data is, and how long its log's segments are.
    pub fn watch_disk_space(&mut self, directory: String, log_segment_bytes: u64) {
        self.disk_space = DiskSpace::new(directory, log_segment_bytes);
    }

    /// What found this member's disk full, while it is.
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

    /// Why a leader takes no proposal, if it is for a full disk.
    pub(super) fn refusal_for_full_disk(&self) -> Option<ProposeOutcome> {
        if self.replica.role() != RoleName::Leader {
            return None;
        }
        let directory = &self.disk_space.directory;
        let what = match self.disk_space.full() {
            // A member with free disk space takes over in a moment: it is to be asked.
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
