//! Unfinished output, and the removal of what killed processes have left of theirs.
//!
//! A writer locks a file named `.cstore-partial-XXXXXX.tmp`. That file also claims the directories
//! `.cstore-partial-XXXXXX` beside it and one level below.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::Duration;

use tempfile::NamedTempFile;

/// The start of the name of every unfinished file or directory.
pub(crate) const PREFIX: &str = ".cstore-partial-";
const SUFFIX: &str = ".tmp";
/// A file that exists in a directory while a dump replaces files there.
pub(crate) const MIXED_MARKER: &str = ".cstore-incomplete";
/// Younger output is kept even if it is not locked, since some network file systems do not share
/// locks between hosts.
const ABANDONED_AFTER: Duration = Duration::from_secs(12 * 3600);

/// Creates and locks a temporary file in `directory`, and removes abandoned output there.
pub(crate) fn claim(directory: &Path, mode: u32) -> io::Result<NamedTempFile> {
    let file = tempfile::Builder::new()
        .prefix(PREFIX)
        .suffix(SUFFIX)
        .permissions(Permissions::from_mode(mode))
        .tempfile_in(directory)?;
    if file.as_file().try_lock().is_ok() {
        remove_abandoned(directory, file.as_file().metadata()?.uid());
    }
    Ok(file)
}

/// The directory that contains `path`.
pub(crate) fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

fn remove_abandoned(directory: &Path, owner: u32) {
    let entries = || fs::read_dir(directory).into_iter().flatten().flatten();
    for entry in entries() {
        let name = entry.file_name();
        let stem = name.to_str().and_then(|it| it.strip_suffix(SUFFIX));
        if let Some(stem) = stem.filter(|it| it.starts_with(PREFIX))
            && let Ok(metadata) = entry.metadata()
            && metadata.is_file()
            && metadata.uid() == owner
            && metadata
                .modified()
                .is_ok_and(|it| it.elapsed().is_ok_and(|age| age > ABANDONED_AFTER))
            && File::options()
                .write(true)
                .open(entry.path())
                .is_ok_and(|it| it.try_lock().is_ok())
        {
            for parent in entries().map(|it| it.path()).chain([directory.to_owned()]) {
                fs::remove_dir_all(parent.join(stem)).ok();
            }
            fs::remove_file(entry.path()).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_output_without_a_writer_is_removed() {
        for (is_old, has_writer) in [(true, false), (true, true), (false, false)] {
            let root = tempfile::tempdir().expect("a directory");
            let file = claim(root.path(), 0o600).expect("writable");
            let staged = root
                .path()
                .join("shop")
                .join(file.path().file_stem().expect("named"));
            fs::create_dir_all(&staged).expect("writable");
            if is_old {
                file.as_file()
                    .set_modified(std::time::UNIX_EPOCH)
                    .expect("ours");
            }
            if !has_writer {
                file.as_file().unlock().expect("locked");
            }
            claim(root.path(), 0o600).expect("writable");
            assert_eq!(
                [staged.exists(), file.path().exists()],
                [has_writer || !is_old; 2]
            );
        }
    }
}
