//! A log file that can be rotated while other threads write to it. No line is lost or split by a
//! rotation, and a rotation never overwrites a file.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use bson::DateTime;
use parking_lot::Mutex;

/// What `LogFile::rotate` does with the current file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rotation {
    /// Renames the file by appending the UTC time to its name, as mongod does.
    Rename,
    /// Only reopens the path, because another program, such as logrotate, has renamed the file.
    Reopen,
}

/// The file of the server log or the audit log.
pub struct LogFile {
    path: PathBuf,
    rotation: Rotation,
    file: Mutex<File>,
}

impl LogFile {
    /// Opens a file for appending. A new file is private to its owner, because logs contain user
    /// names and queries.
    pub fn open(path: &Path, rotation: Rotation) -> io::Result<LogFile> {
        Ok(LogFile {
            path: path.to_owned(),
            rotation,
            file: Mutex::new(open_for_append(path)?),
        })
    }

    /// Like [`LogFile::open`], but first renames an existing file that is not empty.
    pub fn open_new(path: &Path, rotation: Rotation) -> io::Result<LogFile> {
        if std::fs::metadata(path).is_ok_and(|existing| existing.len() > 0) {
            rename(path, DateTime::now())?;
        }
        LogFile::open(path, rotation)
    }

    /// The name of the current file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Appends a line and its line feed in one system call.
    pub(crate) fn write_line(&self, line: &str) -> io::Result<()> {
        let line = format!("{line}\n");
        self.file.lock().write_all(line.as_bytes())
    }

    /// Switches to a new file. If that fails, lines are still written to the previous file.
    pub(super) fn rotate(&self) -> io::Result<()> {
        let mut file = self.file.lock();
        if self.rotation == Rotation::Rename {
            rename(&self.path, DateTime::now())?;
        }
        *file = open_for_append(&self.path)?;
        Ok(())
    }
}

impl std::fmt::Debug for LogFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {:?}", self.path, self.rotation)
    }
}

fn open_for_append(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.create(true).append(true).mode(0o600).open(path)
}

/// Appends the time to the name of a regular file. Anything else, such as `/dev/stdout`, a pipe or
/// a symlink, must stay where it is.
fn rename(path: &Path, now: DateTime) -> io::Result<()> {
    if !path.symlink_metadata().is_ok_and(|found| found.is_file()) {
        return Ok(());
    }
    let time = now.try_to_rfc3339_string().map_err(io::Error::other)?;
    let second = time[.."2000-01-01T00:00:00".len()].replace(':', "-");
    let dated = path.with_added_extension(second);
    let mut target = dated.clone();
    let mut duplicates = 0;
    while target.symlink_metadata().is_ok() {
        duplicates += 1;
        target = dated.with_added_extension(duplicates.to_string());
    }
    std::fs::rename(path, target)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &Path) -> String {
        std::fs::read_to_string(path).expect("a log file")
    }

    #[test]
    fn rotations_in_the_same_second_overwrite_nothing() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("db.log");
        for text in ["first", "second"] {
            std::fs::write(&path, text).expect("written");
            rename(&path, DateTime::from_millis(86_461_500)).expect("renamed");
        }
        let dated = directory.path().join("db.log.1970-01-02T00-01-01");
        assert_eq!(read(&dated), "first");
        assert_eq!(read(&dated.with_added_extension("1")), "second");
    }

    #[test]
    fn no_line_is_lost_during_rotations() {
        let directory = tempfile::tempdir().expect("a directory");
        let log = LogFile::open(&directory.path().join("db.log"), Rotation::Rename).expect("open");
        std::thread::scope(|scope| {
            scope.spawn(|| (0..20).for_each(|_| log.rotate().expect("rotated")));
            for number in 0..2_000 {
                log.write_line(&number.to_string()).expect("written");
            }
        });
        let files = std::fs::read_dir(directory.path()).expect("listed");
        let texts: Vec<String> = files.map(|it| read(&it.expect("entry").path())).collect();
        let lines = texts.iter().flat_map(|text| text.lines());
        let mut numbers: Vec<u32> = lines.map(|it| it.parse().expect("a number")).collect();
        numbers.sort_unstable();
        assert_eq!((texts.len(), numbers), (21, (0..2_000).collect()));
    }

    #[test]
    fn a_failed_rotation_keeps_the_previous_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let (path, moved) = (directory.path().join("a"), directory.path().join("b"));
        let log = LogFile::open(&path, Rotation::Reopen).expect("open");
        std::fs::rename(&path, &moved).expect("renamed");
        std::fs::create_dir(&path).expect("an obstacle");
        log.rotate().expect_err("a directory is in the way");
        log.write_line("old").expect("written");
        std::fs::remove_dir(&path).expect("removed");
        log.rotate().expect("reopened");
        log.write_line("new").expect("written");
        assert_eq!(
            (read(&moved), read(&path)),
            ("old\n".into(), "new\n".into())
        );
    }

    #[test]
    fn a_link_is_not_renamed() {
        let directory = tempfile::tempdir().expect("a directory");
        let (link, target) = (directory.path().join("a"), directory.path().join("b"));
        std::fs::write(&target, "old\n").expect("written");
        std::os::unix::fs::symlink(&target, &link).expect("linked");
        let log = LogFile::open_new(&link, Rotation::Rename).expect("open");
        log.rotate().expect("reopened");
        log.write_line("new").expect("written");
        assert_eq!(read(&target), "old\nnew\n");
    }
}
