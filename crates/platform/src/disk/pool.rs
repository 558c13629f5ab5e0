//! Lets any number of files share a fixed number of descriptors.
//!
//! To open a file in a full pool, one that has not been used recently is closed (the clock
//! algorithm), and its next use opens it again by its path. A changed file is synced before it is
//! closed, because the kernel may forget a failed write-back once no descriptor is left.
//!
//! Lock order: a pool, then a file. A thread that holds an [`OpenFile`] must not ask for another.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{
    Arc, LazyLock, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
};

use super::{OpenOptions, descriptor_wait, hard_links};
use crate::DescriptorBudget;

/// The process's pools of descriptors. They are separate so that searches never delay the WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilePool {
    /// Segments of the WAL.
    Logs,
    /// Segments of the change history, which share the WAL's pool but never wait for a descriptor.
    History,
    /// Segments of search indexes, which never wait for a descriptor.
    Search,
}

/// What an operation on a file does if it gets no descriptor.
#[derive(Clone, Copy, Debug)]
pub(super) enum OnShortage {
    /// See [`descriptor_wait`].
    Wait,
    /// The file's owner handles the error without stopping the member.
    Fail,
}

#[derive(Debug)]
pub(super) struct Pool {
    capacity: usize,
    open: Mutex<Queue>,
}

/// The open files of a pool, starting with the next candidate for closing.
type Queue = VecDeque<Arc<Slot>>;

/// A file that is open, or that its pool can open again.
#[derive(Debug)]
pub(super) struct Handle {
    slot: Arc<Slot>,
    pool: Option<&'static Pool>,
    on_shortage: OnShortage,
}

/// Keeps a file open for one operation.
pub(super) struct OpenFile<'a>(RwLockReadGuard<'a, State>);

#[derive(Debug)]
struct Slot {
    state: RwLock<State>,
    path: PathBuf,
    is_writable: bool,
    is_recently_used: AtomicBool,
    is_changed: AtomicBool,
}

#[derive(Debug)]
enum State {
    Open(File),
    Closed,
    SyncedAndClosed,
    /// Writes may be lost, so every later operation reports this error.
    SyncFailed(io::Error),
}

impl FilePool {
    pub(super) fn of_process(self) -> &'static Pool {
        static LOGS: LazyLock<Pool> =
            LazyLock::new(|| Pool::new(DescriptorBudget::of_process().log_files));
        static SEARCH: LazyLock<Pool> =
            LazyLock::new(|| Pool::new(DescriptorBudget::of_process().search_files));
        match self {
            FilePool::Logs | FilePool::History => &LOGS,
            FilePool::Search => &SEARCH,
        }
    }

    pub(super) fn on_shortage(self) -> OnShortage {
        match self {
            FilePool::Logs => OnShortage::Wait,
            FilePool::History | FilePool::Search => OnShortage::Fail,
        }
    }
}

impl OnShortage {
    fn run<T>(self, path: &Path, mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        match self {
            OnShortage::Wait => descriptor_wait::retry(path, open),
            OnShortage::Fail => open(),
        }
    }
}

impl Handle {
    pub fn open(
        path: &Path,
        options: OpenOptions,
        pool: Option<&'static Pool>,
        on_shortage: OnShortage,
    ) -> io::Result<Self> {
        let is_writable = options.write || options.create || options.create_new;
        let (file, queue) = on_shortage.run(path, || {
            let queue = pool.map(|pool| pool.make_room(pool.lock()));
            let file = fs::OpenOptions::new()
                .read(true)
                .write(is_writable)
                .create(options.create)
                .create_new(options.create_new)
                .open(path)?;
            Ok((file, queue))
        })?;
        let slot = Arc::new(Slot {
            state: RwLock::new(State::Open(file)),
            path: path.to_owned(),
            is_writable,
            is_recently_used: AtomicBool::new(false),
            is_changed: AtomicBool::new(false),
        });
        if let Some(mut queue) = queue {
            queue.push_back(slot.clone());
        }
        Ok(Handle {
            slot,
            pool,
            on_shortage,
        })
    }

    pub fn file(&self) -> io::Result<OpenFile<'_>> {
        if let Some(file) = self.slot.file()? {
            return Ok(file);
        }
        let pool = self.pool.expect("only a pool closes files");
        let _queue = self.reopen(pool)?;
        Ok(self.slot.file()?.expect("a locked pool closes no file"))
    }

    /// A file that has other hard links is first replaced by a private copy.
    pub fn file_to_change(&self) -> io::Result<OpenFile<'_>> {
        self.on_shortage.run(&self.slot.path, || self.unshared())
    }

    fn unshared(&self) -> io::Result<OpenFile<'_>> {
        loop {
            let file = self.file()?;
            if !hard_links::is_shared(&file)? {
                self.slot.is_changed.store(true, Relaxed);
                return Ok(file);
            }
            drop(file);
            let mut state = self.slot.write();
            if let State::Open(file) = &mut *state {
                hard_links::unshare(file, &self.slot.path)?;
                drop(state);
                return self
                    .file()
                    .inspect(|_| self.slot.is_changed.store(true, Relaxed));
            }
        }
    }

    pub fn sync(&self, sync: fn(&File) -> io::Result<()>) -> io::Result<()> {
        if matches!(*self.slot.read(), State::SyncedAndClosed) {
            return Ok(());
        }
        sync(&*self.file()?)
    }

    /// The file then stays open until the handle is dropped.
    pub fn leave_pool(&self) -> io::Result<()> {
        if let Some(pool) = self.pool {
            self.reopen(pool)?
                .retain(|slot| !Arc::ptr_eq(slot, &self.slot));
        }
        Ok(())
    }

    fn reopen(&self, pool: &'static Pool) -> io::Result<MutexGuard<'static, Queue>> {
        self.on_shortage
            .run(&self.slot.path, || pool.reopen(&self.slot))
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if let Some(pool) = self.pool {
            pool.lock().retain(|slot| !Arc::ptr_eq(slot, &self.slot));
        }
    }
}

impl Deref for OpenFile<'_> {
    type Target = File;

    fn deref(&self) -> &File {
        match &*self.0 {
            State::Open(file) => file,
            _ => unreachable!("the state was checked under this lock"),
        }
    }
}

impl Pool {
    const fn new(capacity: usize) -> Pool {
        Pool {
            capacity,
            open: Mutex::new(VecDeque::new()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The file stays open while the caller holds the result.
    fn reopen(&self, slot: &Arc<Slot>) -> io::Result<MutexGuard<'_, Queue>> {
        let mut queue = self.lock();
        if slot.file()?.is_none() {
            queue = self.make_room(queue);
            let file = File::options()
                .read(true)
                .write(slot.is_writable)
                .open(&slot.path)?;
            *slot.write() = State::Open(file);
            queue.push_back(slot.clone());
        }
        Ok(queue)
    }

    fn make_room<'a>(&self, mut queue: MutexGuard<'a, Queue>) -> MutexGuard<'a, Queue> {
        if queue.len() >= self.capacity {
            let idle = queue
                .iter()
                .position(|slot| !slot.is_recently_used.swap(false, Relaxed));
            queue.rotate_left(idle.unwrap_or(0));
            queue.pop_front().expect("the capacity is not 0").close();
        }
        queue
    }
}

impl Slot {
    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn file(&self) -> io::Result<Option<OpenFile<'_>>> {
        let state = self.read();
        match &*state {
            State::Open(_) => {
                self.is_recently_used.store(true, Relaxed);
                Ok(Some(OpenFile(state)))
            }
            State::Closed | State::SyncedAndClosed => Ok(None),
            // The error's kind is hidden, because callers retry after a full disk.
            State::SyncFailed(error) => Err(io::Error::other(format!("a sync failed: {error}"))),
        }
    }

    /// Waits for the operations in progress.
    fn close(&self) {
        let mut state = self.write();
        *state = match &*state {
            State::Open(file) if self.is_changed.swap(false, Relaxed) => file
                .sync_all()
                .map_or_else(State::SyncFailed, |()| State::SyncedAndClosed),
            _ => State::Closed,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Random;
    use crate::disk::{DiskFile, OsFile};

    fn create(path: &Path, pool: &'static Pool) -> OsFile {
        let options = OpenOptions {
            create: true,
            ..OpenOptions::default()
        };
        OsFile(Handle::open(path, options, Some(pool), OnShortage::Fail).unwrap())
    }

    fn is_open(file: &OsFile) -> bool {
        matches!(*file.0.slot.read(), State::Open(_))
    }

    #[test]
    fn threads_read_their_writes_in_more_files_than_the_pool_keeps_open() {
        static POOL: Pool = Pool::new(2);
        let directory = tempfile::tempdir().unwrap();
        let files =
            ["a", "b", "c", "d", "e"].map(|name| create(&directory.path().join(name), &POOL));
        let work = |thread: u64| {
            for (number, file) in files.iter().enumerate() {
                file.write_all_at(&[number as u8 + 1], thread).unwrap();
            }
            let mut random = Random::new(thread);
            for _ in 0..500 {
                let number = random.index(files.len());
                let mut byte = [0];
                files[number].read_at(&mut byte, thread).unwrap();
                assert_eq!(byte, [number as u8 + 1]);
                let _queue = POOL.lock();
                assert_eq!(files.iter().filter(|file| is_open(file)).count(), 2);
            }
        };
        std::thread::scope(|scope| {
            for thread in 0..4 {
                scope.spawn(move || work(thread));
            }
        });
        drop(files);
        assert!(POOL.lock().is_empty());
    }

    #[test]
    fn only_a_file_that_is_kept_open_outlives_its_name() {
        static POOL: Pool = Pool::new(1);
        let directory = tempfile::tempdir().unwrap();
        let [kept, closed, last] =
            ["a", "b", "c"].map(|name| create(&directory.path().join(name), &POOL));
        kept.keep_open().unwrap();
        for file in [&kept, &closed, &last] {
            file.write_all_at(b"data", 0).unwrap();
            fs::remove_file(&file.0.slot.path).unwrap();
        }
        assert_eq!(kept.len().unwrap(), 4);
        assert_eq!(closed.len().unwrap_err().kind(), io::ErrorKind::NotFound);
        closed
            .sync_data()
            .expect("it was synced when it was closed");
    }

    /// Linux cannot sync `/dev/null`.
    #[cfg(target_os = "linux")]
    #[test]
    fn a_failed_sync_is_reported_to_the_writer_and_not_to_the_opener() {
        static POOL: Pool = Pool::new(1);
        let written = create(Path::new("/dev/null"), &POOL);
        written.write_all_at(b"data", 0).unwrap();
        let _other = create(Path::new("/dev/null"), &POOL);
        for result in [written.sync_data(), written.write_all_at(b"data", 0)] {
            assert!(result.unwrap_err().to_string().contains("a sync failed"));
        }
    }
}
