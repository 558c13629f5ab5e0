//! A value loaded from files, and reloaded when they change.
//!
//! Each access checks the files with `stat`; there is no thread or timer. Unusable files, such as
//! half-written ones, are reported once and leave the value unchanged. They are retried even if
//! unchanged, because a certificate can reach its validity period and a file's permissions can be
//! fixed.

use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

/// An upper bound on the granularity of file modification times.
const TICK_MAX: Duration = Duration::from_millis(20);
/// The interval between attempts to load unusable files, which keeps them from being parsed for
/// every connection.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A callback that reports reload errors.
pub type Tell = Arc<dyn Fn(&str) + Send + Sync>;

/// The value from the last valid version of the files.
pub struct Watched<T> {
    paths: Vec<PathBuf>,
    make: Box<dyn Fn() -> Result<T, String> + Send + Sync>,
    tell: Tell,
    held: Mutex<Held<T>>,
}

struct Held<T> {
    /// Each file's `Stamp` at the last load attempt. `None` if a file had been modified so recently
    /// that another write might not change its stamp; the next access then reloads.
    stamps: Option<Vec<Option<Stamp>>>,
    value: Arc<T>,
    /// The last reported error, until a load succeeds.
    trouble: Option<String>,
    last_attempt: Instant,
}

/// A file's device, inode, size and modification time. It changes when the file is modified or
/// replaced, including by retargeting a symlink.
#[derive(PartialEq, Eq)]
struct Stamp {
    file: (u64, u64),
    len: u64,
    modified: (i64, i64),
}

impl Stamp {
    fn of(path: &Path) -> Option<Stamp> {
        let found = std::fs::metadata(path).ok()?;
        Some(Stamp {
            file: (found.dev(), found.ino()),
            len: found.len(),
            modified: (found.mtime(), found.mtime_nsec()),
        })
    }
}

impl<T> Watched<T> {
    /// Loads the initial value, or returns the error.
    pub fn load<E: Display>(
        paths: Vec<PathBuf>,
        make: impl Fn() -> Result<T, E> + Send + Sync + 'static,
        tell: Tell,
    ) -> Result<Self, E> {
        // Take the stamps before reading, so that a change in between is detected later.
        let stamps = settled(stamps(&paths));
        let value = Arc::new(make()?);
        Ok(Watched {
            paths,
            make: Box::new(move || make().map_err(|error| error.to_string())),
            tell,
            held: Mutex::new(Held {
                stamps,
                value,
                trouble: None,
                last_attempt: Instant::now(),
            }),
        })
    }

    /// The watched files.
    pub fn paths(&self) -> &[PathBuf] {
        &self.paths
    }

    /// Reloads the value even if the files look unchanged. After an error, the last valid value
    /// stays in use.
    pub fn reload(&self) -> Result<Arc<T>, String> {
        let mut held = self.held.lock();
        let stamps = settled(stamps(&self.paths));
        held.value = Arc::new((self.make)()?);
        (held.stamps, held.trouble) = (stamps, None);
        Ok(Arc::clone(&held.value))
    }

    /// Reloads the value if the files have changed, and returns the last valid value.
    pub fn current(&self) -> Arc<T> {
        let now = stamps(&self.paths);
        let mut held = self.held.lock();
        let is_retry_due = held.trouble.is_some() && held.last_attempt.elapsed() >= RETRY_INTERVAL;
        if is_retry_due || held.stamps.as_ref() != Some(&now) {
            held.last_attempt = Instant::now();
            held.stamps = settled(now);
            match (self.make)() {
                Ok(value) => {
                    held.value = Arc::new(value);
                    held.trouble = None;
                }
                Err(error) if held.trouble.as_ref() != Some(&error) => {
                    (self.tell)(&format!(
                        "{error}; the previously loaded version stays in use"
                    ));
                    held.trouble = Some(error);
                }
                Err(_) => {}
            }
        }
        Arc::clone(&held.value)
    }
}

/// Returns the stamps, or `None` if a file was modified within the last `TICK_MAX`. Another write
/// in that interval might not change the modification time, and would go unnoticed.
fn settled(stamps: Vec<Option<Stamp>>) -> Option<Vec<Option<Stamp>>> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let bound = now.unwrap_or_default().saturating_sub(TICK_MAX);
    let bound = (bound.as_secs() as i64, i64::from(bound.subsec_nanos()));
    let mut found = stamps.iter().flatten();
    found.all(|stamp| stamp.modified < bound).then_some(stamps)
}

fn stamps(paths: &[PathBuf]) -> Vec<Option<Stamp>> {
    paths.iter().map(|path| Stamp::of(path)).collect()
}
