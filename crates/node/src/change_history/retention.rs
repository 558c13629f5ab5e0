//! The retention of the change history: the configured limits, and an operator's changes to them.
//!
//! An operator's change is stored beside the segments, so that a restart does not revert to the
//! configured limits and delete history. The stored size is ignored once the configured size
//! differs from the one it replaced, so whichever of the two was changed last is in effect.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use platform::Disk;

use super::HistoryLimits;
use crate::directory::small_file;
use crate::error::StartError;
use crate::notices::{Notices, Part};

const FILE: &str = "retention";

/// New retention settings; `None` keeps the current value.
#[derive(Debug, Clone, Copy, Default)]
pub struct RetentionChange {
    /// Replaces [`HistoryLimits::bytes`].
    pub bytes: Option<u64>,
    /// The minimum retention time: younger records are kept regardless of the limits.
    pub age_min: Option<Duration>,
}

/// The settings in effect. Atomics, because the apply thread reads them for every entry.
pub(super) struct Retention {
    configured: HistoryLimits,
    bytes: AtomicU64,
    age_min_ms: AtomicU64,
    /// Serializes changes, so that only one thread replaces the file at a time.
    changing: Mutex<()>,
}

impl Retention {
    /// Loads the stored settings. If the file is unreadable or corrupt, logs a warning and uses the
    /// configured limits. Fails only for lack of a file descriptor.
    pub fn load<D: Disk>(
        disk: &D,
        directory: &Path,
        configured: HistoryLimits,
        notices: &Notices,
    ) -> Result<Retention, StartError> {
        let path = directory.join(FILE);
        let stored = match small_file::read(disk, &path) {
            Ok(None) => Ok((configured.bytes, 0)),
            Ok(Some(text)) => {
                parse(&text, configured).ok_or_else(|| format!("{} is corrupt", path.display()))
            }
            Err(StartError::Io { source, .. }) if platform::is_descriptor_shortage(&source) => {
                return Err(StartError::io("read", &path, source));
            }
            Err(error) => Err(error.to_string()),
        };
        let (bytes, age_min_ms) = stored.unwrap_or_else(|reason| {
            let text = format!("{reason}; the change history uses its configured limits");
            notices.warn(Part::Storage, text);
            (configured.bytes, 0)
        });
        Ok(Retention {
            configured,
            bytes: bytes.into(),
            age_min_ms: age_min_ms.into(),
            changing: Mutex::new(()),
        })
    }

    pub fn limits(&self) -> HistoryLimits {
        HistoryLimits {
            bytes: self.bytes.load(Ordering::Relaxed),
            ..self.configured
        }
    }

    /// Whether a record of `time_ms` is too young to be deleted at `now_ms`.
    pub fn protects(&self, now_ms: i64, time_ms: i64) -> bool {
        let age_ms = u64::try_from(now_ms.saturating_sub(time_ms)).unwrap_or(0);
        age_ms < self.age_min_ms.load(Ordering::Relaxed)
    }

    /// Stores the change durably and then applies it. If storing fails, the current settings stay
    /// in effect.
    pub fn change<D: Disk>(
        &self,
        disk: &D,
        directory: &Path,
        change: RetentionChange,
    ) -> Result<(), StartError> {
        let _turn = self.changing.lock();
        let bytes = change.bytes.unwrap_or(self.limits().bytes);
        let age_min_ms = match change.age_min {
            Some(age) => u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
            None => self.age_min_ms.load(Ordering::Relaxed),
        };
        let configured = self.configured.bytes;
        let text =
            format!("configured_bytes={configured}\nbytes={bytes}\nage_min_ms={age_min_ms}\n");
        let created = disk.create_dir_all(directory);
        created.map_err(|source| StartError::io("create", directory, source))?;
        small_file::replace(disk, directory, FILE, &small_file::seal(&text))?;
        self.bytes.store(bytes, Ordering::Relaxed);
        self.age_min_ms.store(age_min_ms, Ordering::Relaxed);
        Ok(())
    }
}

/// Parses the retention file into the effective size limit in bytes and the minimum age in
/// milliseconds.
fn parse(sealed: &str, configured: HistoryLimits) -> Option<(u64, u64)> {
    let text = small_file::unseal(sealed)?;
    let number = |key| small_file::value(text, key)?.parse::<u64>().ok();
    let bytes = if number("configured_bytes")? == configured.bytes {
        number("bytes")?
    } else {
        configured.bytes
    };
    Some((bytes, number("age_min_ms")?))
}
