//! Deletes the files of obsolete tables at a limited rate.
//!
//! A file system that is mounted with `discard` trims freed blocks within the call that deletes a
//! file, which delays the WAL's next sync. So a file is opened, unlinked, and then truncated
//! incrementally. A crash leaks nothing, because the file system frees unlinked files. A file that
//! has another hard link, such as in a copy of the directory, is only closed.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use platform::OpenOptions;

use crate::engine::Reclaim;
use crate::files::{File, Files};
use crate::lsm::Shared;

/// The minimum number of bytes freed per step.
const PIECE_BYTES: u64 = 1 << 20;
/// With a large backlog, each step frees the backlog divided by this, so that it shrinks
/// exponentially.
const PIECES: u64 = 256;
/// The pause between steps.
const PAUSE: Duration = Duration::from_millis(10);

/// Unlinked files whose space has yet to be freed.
pub(crate) struct Deletions {
    /// The maximum queue length, because each queued file holds a descriptor. Files beyond it are
    /// freed immediately.
    files_max: usize,
    state: Mutex<State>,
    changed: Condvar,
    /// Held during a step, whose file is neither queued nor freed yet.
    step: Mutex<()>,
}

#[derive(Default)]
struct State {
    /// The queued files, each with its remaining size.
    files: VecDeque<(File, u64)>,
    stopping: bool,
}

impl Deletions {
    pub fn new(files_max: usize) -> Self {
        Self {
            files_max,
            state: Mutex::default(),
            changed: Condvar::new(),
            step: Mutex::default(),
        }
    }

    /// Unlinks a file that has no readers left. If that fails, the next start removes it.
    pub fn delete(&self, files: &dyn Files, path: &Path) {
        let state = self.state.lock();
        // After the engine has closed, another engine may own the directory and reuse the file
        // name.
        if state.stopping {
            return;
        }
        let has_room = state.files.len() < self.files_max;
        drop(state);
        let options = OpenOptions {
            write: true,
            ..OpenOptions::default()
        };
        let file = has_room
            .then(|| files.open_file(path, options).ok())
            .flatten();
        let _ = files.remove(path);
        // A file without links cannot gain one, so this cannot race with `cp -al`.
        if let Some(file) = file.filter(|file| file.is_unlinked())
            && let Ok(bytes) = file.len()
        {
            self.state.lock().files.push_back((file, bytes));
            self.changed.notify_all();
        }
    }

    /// Stops the thread and further deletions. Queued files are freed as they are closed.
    pub fn stop(&self) {
        let mut state = self.state.lock();
        state.stopping = true;
        state.files.clear();
        self.changed.notify_all();
    }

    /// Returns once the space of every file deleted so far is free.
    pub fn free_all(&self) {
        self.free_piece(true);
    }

    /// Frees one step's worth of space, or all of it if `at_once`.
    fn free_piece(&self, at_once: bool) {
        let _step = self.step.lock();
        let waiting: u64 = self.state.lock().files.iter().map(|(_, bytes)| bytes).sum();
        let mut piece = if at_once {
            waiting
        } else {
            PIECE_BYTES.max(waiting / PIECES)
        };
        loop {
            let Some((file, bytes)) = self.state.lock().files.pop_front() else {
                return;
            };
            if bytes <= piece {
                piece -= bytes;
                let _ = file.set_len(0);
                continue;
            }
            // If truncation fails, closing the file frees its space.
            if file.set_len(bytes - piece).is_ok() {
                self.state.lock().files.push_front((file, bytes - piece));
            }
            return;
        }
    }

    /// Sleeps for `PAUSE`, then waits until a file is queued; false if the engine is closing.
    fn wait(&self) -> bool {
        let mut state = self.state.lock();
        self.changed
            .wait_while_for(&mut state, |state| !state.stopping, PAUSE);
        self.changed.wait_while(&mut state, |state| {
            state.files.is_empty() && !state.stopping
        });
        !state.stopping
    }
}

/// The body of the deletion thread.
pub(crate) fn run_deletions(shared: &Shared) {
    let Some(deletions) = &shared.store.deletions else {
        return;
    };
    while deletions.wait() {
        let is_urgent = shared.maintenance.reclaim() == Reclaim::Urgent;
        deletions.free_piece(is_urgent || shared.maintenance.is_full());
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use platform::OsDisk;

    use super::*;

    /// Creates a file of 3.5 times `PIECE_BYTES` and returns a descriptor for it.
    fn file(path: &Path) -> File {
        std::fs::write(path, vec![1; 7 * PIECE_BYTES as usize / 2]).unwrap();
        File::open(path).unwrap()
    }

    fn halves(file: &File) -> u64 {
        file.metadata().unwrap().len() * 2 / PIECE_BYTES
    }

    #[test]
    fn a_file_is_unlinked_immediately_and_truncated_incrementally() {
        let directory = tempfile::tempdir().unwrap();
        let paths = ["1", "2"].map(|name| directory.path().join(name));
        let (kept, deletions) = (paths.each_ref().map(|path| file(path)), Deletions::new(2));
        paths
            .iter()
            .for_each(|path| deletions.delete(&OsDisk, path));
        assert!(!paths.iter().any(|path| path.exists()));
        for expected in [[5, 7], [3, 7], [1, 7], [0, 6]] {
            deletions.free_piece(false);
            assert_eq!(kept.each_ref().map(halves), expected);
        }
        deletions.free_all();
        assert_eq!(kept.each_ref().map(halves), [0, 0]);
    }

    #[test]
    fn a_file_with_another_link_keeps_its_contents() {
        let directory = tempfile::tempdir().unwrap();
        let (table, link) = (directory.path().join("1"), directory.path().join("copy"));
        let (kept, deletions) = (file(&table), Deletions::new(1));
        std::fs::hard_link(&table, link).unwrap();
        deletions.delete(&OsDisk, &table);
        deletions.free_piece(true);
        assert_eq!((table.exists(), halves(&kept)), (false, 7));
    }

    #[test]
    fn descriptors_are_limited_and_a_closed_engine_deletes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let paths = ["1", "2", "3"].map(|name| directory.path().join(name));
        let (_kept, deletions) = (paths.each_ref().map(|path| file(path)), Deletions::new(1));
        paths[..2]
            .iter()
            .for_each(|path| deletions.delete(&OsDisk, path));
        assert_eq!(deletions.state.lock().files.len(), 1);
        deletions.stop();
        deletions.delete(&OsDisk, &paths[2]);
        assert_eq!(paths.map(|path| path.exists()), [false, false, true]);
        assert!(!deletions.wait());
    }
}
