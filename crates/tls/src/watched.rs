//! Something made of files, made anew when they change.
//!
//! Whoever asks for it has the files looked at: no thread, no timer, and no more cost than asking
//! the system for their dates. Files that cannot be used (half written, say) change nothing but are
//! told of once. They are tried again even if they stay the same, because a certificate can become
//! valid and a file readable.

use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

/// Longest time between two dates that a file system can tell apart.
const TICK_MAX: Duration = Duration::from_millis(20);
/// Keeps unusable files from being parsed for every connection.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Hears what is wrong with files that have changed.
pub type Tell = Arc<dyn Fn(&str) + Send + Sync>;

/// What the files held when they were last right.
pub struct Watched<T> {
    paths: Vec<PathBuf>,
    make: Box<dyn Fn() -> Result<T, String> + Send + Sync>,
    tell: Tell,
    held: Mutex<Held<T>>,
}

struct Held<T> {
    /// Of the files when they were last looked into, right or wrong; `None`: they had only just been
    /// written, and may be written again without another date.
    stamps: Option<Vec<Option<Stamp>>>,
    value: Arc<T>,
    /// What was told last, until the files are right again.
    trouble: Option<String>,
    last_attempt: Instant,
}

/// Differs when a file was written to or replaced, also by a link that points elsewhere.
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
    /// Makes the first one; its error is the caller's.
    pub fn load<E: Display>(
        paths: Vec<PathBuf>,
        make: impl Fn() -> Result<T, E> + Send + Sync + 'static,
        tell: Tell,
    ) -> Result<Self, E> {
        // Before reading: a change in between is one that is still to be seen.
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

    /// The files.
    pub fn paths(&self) -> &[PathBuf] {
        &self.paths
    }

    /// What the files hold now, or what they held when they were last right.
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

/// Dates are as coarse as the system's clock tick: younger ones say little.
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
