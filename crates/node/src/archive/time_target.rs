//! Decides which entries a restore to a point in time replays, for archives and repositories.
//!
//! An entry's own time is never later than its append, so the replay stops at the first own time
//! after the target. From feature level 10 on that is the whole rule for clients' commands, because
//! each has the time of its append.
//!
//! Any other entry has only the time at which a member noticed it. If that is after the target, the
//! entry is replayed only together with a later one. In older logs this includes drops, and a later
//! write proves nothing about a drop, because it may have been planned long before. So a destructive
//! command needs better evidence, and the replay stops before it if there is none.

use state_machine::Command;

use super::format::{ArchivedEntry, command_of};

/// Below feature level 10, the leader logs a time mark before a catalog change unless the latest
/// time in the log is younger than this.
const UNMARKED_MS_MAX: i64 = 1_000;

/// What a restore does with an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplayDecision {
    /// Replay the entry, and the deferred ones before it.
    Replay,
    /// Replay the entry only if a later one is replayed.
    Defer,
    /// Replay neither this entry, nor the deferred ones, nor any later one.
    Stop,
}

/// A target time, and what the entries so far have shown.
#[derive(Debug)]
pub struct TimeTarget {
    target_ms: i64,
    /// The latest own time so far, or the backup's.
    latest_ms: i64,
    /// The number of entries so far.
    count: u64,
    /// Set while a deferred entry is destructive and may have been appended after the target.
    in_doubt: Option<u64>,
}

impl TimeTarget {
    /// A replay up to `target_ms` onto a backup that was taken at `backup_ms`.
    pub fn new(target_ms: i64, backup_ms: i64) -> Self {
        TimeTarget {
            target_ms,
            latest_ms: backup_ms,
            count: 0,
            in_doubt: None,
        }
    }

    /// Decides on the next entry. Call for each entry after the backup, in log order.
    pub fn decide(&mut self, entry: &ArchivedEntry) -> ReplayDecision {
        self.count += 1;
        let command = command_of(&entry.payload);
        if entry.time_ms > self.target_ms {
            if entry.own_time {
                return ReplayDecision::Stop;
            }
            let may_be_later = self.latest_ms.saturating_add(UNMARKED_MS_MAX) > self.target_ms;
            if may_be_later && command.is_some_and(is_destructive) {
                self.in_doubt.get_or_insert(self.count);
            }
            return ReplayDecision::Defer;
        }
        if entry.own_time {
            self.latest_ms = self.latest_ms.max(entry.time_ms);
            // Unlike a write, a time mark is appended as soon as its time is read.
            if self.in_doubt.is_some() && !command.is_some_and(Command::is_time_mark) {
                self.in_doubt = Some(self.count);
                return ReplayDecision::Defer;
            }
        }
        self.in_doubt = None;
        ReplayDecision::Replay
    }

    /// If a destructive command that may precede the target is withheld: the index up to which a
    /// replay would go if it did. `backup` is the index of the backup.
    pub fn doubtful_through(&self, backup: u64) -> Option<u64> {
        self.in_doubt.map(|count| backup + count)
    }
}

/// Whether a catalog change can remove documents or definitions, at once or through a TTL.
fn is_destructive(command: &[u8]) -> bool {
    Command::decode(command).is_ok_and(|command| match command {
        Command::DropCollection { .. }
        | Command::DropDatabase { .. }
        | Command::DropIndexes { .. }
        | Command::RenameCollection { .. }
        | Command::PublishCollection { .. }
        | Command::ModifyCollection { .. }
        | Command::ChangeSearchIndexes { .. } => true,
        Command::CreateIndexes { specs, .. } | Command::StartIndexBuild { specs, .. } => specs
            .iter()
            .any(|it| matches!(it.get("expireAfterSeconds"), Ok(Some(_)))),
        _ => false,
    })
}
