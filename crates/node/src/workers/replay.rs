//! Logs the progress of a long WAL replay after a start.

use consensus::LogIndex;

use crate::notices::{Notices, Part};

/// Entries between two log lines; a shorter replay logs nothing.
const STEP_ENTRIES: u64 = 100_000;

/// Tracks the replay of the entries that were in the WAL, but not in the engine, when the node
/// started.
pub(crate) struct Replay {
    from: u64,
    until: u64,
    next: u64,
    notices: Notices,
}

impl Replay {
    /// Tracks the entries after `applied` up to `last`.
    pub fn new(applied: LogIndex, last: LogIndex, notices: Notices) -> Self {
        Replay {
            from: applied.0,
            until: last.0,
            next: applied.0 + STEP_ENTRIES,
            notices,
        }
    }

    /// Records that `index` has been applied, and logs the progress if a line is due.
    pub fn applied(&mut self, index: u64) {
        if index < self.next || self.until - self.from < STEP_ENTRIES || index > self.until {
            return;
        }
        self.next = (index + STEP_ENTRIES).min(self.until);
        let (done, all) = (index - self.from, self.until - self.from);
        let percent = done * 100 / all;
        self.notices.say(
            Part::Storage,
            format!("WAL replay: applied {done} of {all} entries ({percent}%)"),
        );
        if index == self.until {
            self.next = u64::MAX;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;

    fn said(entries: u64) -> Vec<String> {
        let said: Arc<Mutex<Vec<String>>> = Arc::default();
        let hears = said.clone();
        let notices = Notices::new(move |what| hears.lock().push(what.sentence.clone()));
        let mut replay = Replay::new(LogIndex(10), LogIndex(10 + entries), notices);
        for index in 11..10 + entries + 500_000 {
            replay.applied(index);
        }
        let said = said.lock();
        said.clone()
    }

    #[test]
    fn a_long_replay_logs_its_progress_and_completion() {
        assert_eq!(said(0), [""; 0]);
        assert_eq!(said(STEP_ENTRIES - 1), [""; 0]);
        let said = said(2 * STEP_ENTRIES + 1);
        assert_eq!(said.len(), 3, "{said:?}");
        assert!(said[0].contains("100000 of 200001") && said[2].contains("(100%)"));
    }
}
