//! Deletes the files of replaced tables at a limited rate.
//!
//! A file system that tells the disk of freed blocks at once (mounted with `discard`) does so
//! within the call that deletes a file, and the log's next sync waits behind it: compactions
//! replace hundreds of megabytes. So a table's file is opened here before the last to let go of the
//! table deletes it: its name goes then, its space piece by piece afterwards. After a crash nothing
//! is left over: a file without a name is the file system's to free. A file that still has
//! a name elsewhere, a hard link of a copy, is only closed.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::lsm::Shared;

/// How much is given back at a time, if little waits.
const PIECE_BYTES: u64 = 1 << 20;
/// If much waits, a piece is this part of it: what waits is bounded by what compactions replace
/// in the time of so many pieces.
const PIECES: u64 = 512;
/// The pause after a piece.
const PAUSE: Duration = Duration::from_millis(10);
/// How soon it is looked again whether a file has lost its name.
const NAMED_PAUSE: Duration = Duration::from_millis(100);

/// Files whose names go and whose space is to follow.
pub(crate) struct Deletions {
    /// Each takes a descriptor. Further files are freed at once when their names go.
    files_max: usize,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    files: VecDeque<DeletedFile>,
    stopping: bool,
}

struct DeletedFile {
    path: PathBuf,
    file: File,
    /// What it still takes.
    bytes: u64,
}

impl Deletions {
    pub fn new(files_max: usize) -> Self {
        Self {
            files_max,
            state: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    /// The file is about to be deleted: whoever uses it last removes its name.
    pub fn add(&self, path: &Path) {
        let mut state = self.state.lock();
        if state.stopping || state.files.len() >= self.files_max {
            return;
        }
        // If it cannot be opened, its space goes with its name.
        if let Ok(deleted) = DeletedFile::open(path) {
            state.files.push_back(deleted);
            self.changed.notify_all();
        }
    }

    /// Ends the thread; what is left is freed as the files are closed.
    pub fn stop(&self) {
        self.state.lock().stopping = true;
        self.changed.notify_all();
    }

    /// Gives one piece back, or all of a file if `at_once`. How long to wait for the next one;
    /// `None` if nothing is left.
    fn free_piece(&self, at_once: bool) -> Option<Duration> {
        let mut state = self.state.lock();
        let waiting: u64 = state.files.iter().map(|deleted| deleted.bytes).sum();
        let nameless = state
            .files
            .iter()
            .position(|deleted| !deleted.path.exists());
        let Some(mut deleted) = nameless.and_then(|at| state.files.remove(at)) else {
            return (!state.files.is_empty()).then_some(NAMED_PAUSE);
        };
        drop(state);
        // A file without links cannot gain one, so this cannot race with `cp -al`.
        if !deleted.file.metadata().is_ok_and(|file| file.nlink() == 0) {
            return Some(Duration::ZERO);
        }
        let piece = match at_once {
            true => deleted.bytes,
            false => PIECE_BYTES.max(waiting / PIECES),
        };
        deleted.bytes = deleted.bytes.saturating_sub(piece);
        // What cannot be cut off goes when the file is closed.
        if deleted.file.set_len(deleted.bytes).is_ok() && deleted.bytes > 0 {
            self.state.lock().files.push_front(deleted);
        }
        Some(PAUSE)
    }

    /// Waits for the time, or until there is a file, without one; false when the engine is closing.
    fn wait(&self, time: Option<Duration>) -> bool {
        let mut state = self.state.lock();
        match time {
            Some(_) if state.stopping => {}
            Some(time) => {
                self.changed.wait_for(&mut state, time);
            }
            None => self.changed.wait_while(&mut state, |state| {
                state.files.is_empty() && !state.stopping
            }),
        }
        !state.stopping
    }
}

impl DeletedFile {
    fn open(path: &Path) -> std::io::Result<Self> {
        let file = OpenOptions::new().write(true).open(path)?;
        let bytes = file.metadata()?.len();
        let path = path.to_path_buf();
        Ok(Self { path, file, bytes })
    }
}

/// The body of the thread.
pub(crate) fn run_deletions(shared: &Shared) {
    let mut pause = None;
    while shared.deletions.wait(pause) {
        pause = shared.deletions.free_piece(shared.maintenance.is_full());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file of three pieces and a half, and a second descriptor of it.
    fn file(path: &Path) -> File {
        std::fs::write(path, vec![1; 7 * PIECE_BYTES as usize / 2]).unwrap();
        File::open(path).unwrap()
    }

    fn len(file: &File) -> u64 {
        file.metadata().unwrap().len()
    }

    #[test]
    fn space_goes_in_pieces_once_the_name_has_gone() {
        let directory = tempfile::tempdir().unwrap();
        let (first, second) = (directory.path().join("1"), directory.path().join("2"));
        let (kept, also_kept) = (file(&first), file(&second));
        let deletions = Deletions::new(2);
        assert_eq!(deletions.free_piece(false), None);
        deletions.add(&first);
        deletions.add(&second);
        assert_eq!(deletions.free_piece(false), Some(NAMED_PAUSE));
        assert_eq!(len(&kept), 7 * PIECE_BYTES / 2);
        // The one still in use does not hold up the other.
        std::fs::remove_file(&second).unwrap();
        for halves in [5, 3, 1, 0] {
            assert_eq!(deletions.free_piece(false), Some(PAUSE));
            assert_eq!(len(&also_kept), halves * PIECE_BYTES / 2);
        }
        assert_eq!(deletions.free_piece(false), Some(NAMED_PAUSE));
        std::fs::remove_file(&first).unwrap();
        assert_eq!(deletions.free_piece(true), Some(PAUSE));
        assert_eq!((len(&kept), deletions.free_piece(false)), (0, None));
    }

    #[test]
    fn a_file_with_another_link_keeps_its_contents() {
        let directory = tempfile::tempdir().unwrap();
        let (table, link) = (directory.path().join("1"), directory.path().join("copy"));
        let kept = file(&table);
        let deletions = Deletions::new(1);
        deletions.add(&table);
        deletions.add(&table);
        assert_eq!(deletions.state.lock().files.len(), 1);
        std::fs::hard_link(&table, link).unwrap();
        std::fs::remove_file(&table).unwrap();
        while deletions.free_piece(false).is_some() {}
        assert_eq!(len(&kept), 7 * PIECE_BYTES / 2);
    }

    #[test]
    fn what_cannot_be_opened_or_comes_too_late_is_left_to_who_deletes_it() {
        let directory = tempfile::tempdir().unwrap();
        let deletions = Deletions::new(2);
        deletions.add(&directory.path().join("absent"));
        assert!(deletions.state.lock().files.is_empty());
        deletions.stop();
        let path = directory.path().join("late");
        let kept = file(&path);
        deletions.add(&path);
        assert!(deletions.state.lock().files.is_empty() && !deletions.wait(None));
        assert_eq!(len(&kept), 7 * PIECE_BYTES / 2);
    }
}
