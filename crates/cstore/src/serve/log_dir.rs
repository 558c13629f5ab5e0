//! `--log-dir`: the write-ahead log in a directory of its own, on a disk of its own.
//!
//! The data directory keeps a link to it, `wal`, so that the member finds its log whether the option
//! is given again or not, and knows that a log which is not there is not lost. A log that lies
//! elsewhere is moved at the start: copied and synced first, then the link takes its place in one
//! step, then the old files go. A crash on the way leaves one whole log in force.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use node::{Node, NodeConfig, Notices, Part, StartError};
use platform::{Disk, OsClock, OsDisk};

use super::process::platform;

/// The log's name in a data directory.
const LOG: &str = "wal";
/// While the log is moved, a link to where: what lies there is a copy that was begun. It takes the log's place, and then
/// this is what it replaced.
const NEW: &str = "wal.new";
/// Where the process that has a data directory open holds it.
const LOCK: &str = "LOCK";
/// Made by file systems: a directory may be the root of one.
const LOST_AND_FOUND: &str = "lost+found";
/// Between two looks for a disk that is not mounted.
const LOOK_PAUSE_MIN: Duration = Duration::from_secs(1);
const LOOK_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Why a log is not where it was asked for.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogDirError {
    #[error(
        "--log-dir {}: it holds {found:?}, which is not this member's log; give each member an empty directory of its own",
        path.display()
    )]
    Foreign { path: PathBuf, found: String },
    #[error("--log-dir {}: it must not be in the log's own place, or the data directory itself", .0.display())]
    Inside(PathBuf),
    #[error("--log-dir {}: the member in {} still runs; stop it first", log_dir.display(), data_dir.display())]
    Running { log_dir: PathBuf, data_dir: PathBuf },
    #[error("--log-dir: cannot {action} {}: {source}; the log is where it was", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> LogDirError {
    let path = path.to_owned();
    move |source| LogDirError::Io {
        action,
        path,
        source,
    }
}

/// Starts a node. With a log on a disk of its own, waits for that to be mounted.
pub(super) fn start_node(config: NodeConfig, waits: bool) -> Result<Node, StartError> {
    let mut pause = LOOK_PAUSE_MIN;
    loop {
        match Node::start::<OsDisk, OsClock>(config.clone(), platform()) {
            Err(missing @ StartError::NotMounted { .. }) if waits => {
                let sentence = format!("waiting for the log's disk: {missing}");
                config.notices.warn(Part::Storage, sentence);
                std::thread::sleep(pause);
                pause = (pause * 2).min(LOOK_PAUSE_MAX);
            }
            done => return done,
        }
    }
}

/// Has the log of `data_dir` lie in `log_dir`.
pub(super) fn place(data_dir: &Path, log_dir: &Path, notices: &Notices) -> Result<(), LogDirError> {
    let wanted = std::path::absolute(log_dir).map_err(failed("find", log_dir))?;
    fs::create_dir_all(data_dir).map_err(failed("create", data_dir))?;
    let data_dir = data_dir.canonicalize().map_err(failed("find", data_dir))?;
    let log = data_dir.join(LOG);
    if wanted.starts_with(&log) || data_dir.starts_with(&wanted) {
        return Err(LogDirError::Inside(wanted));
    }
    let current = fs::read_link(&log).ok();
    // It may be known by another name.
    let is_there = || log.canonicalize().ok() == wanted.canonicalize().ok();
    if current.as_ref() == Some(&wanted) || (wanted.exists() && is_there()) {
        return finish(&data_dir);
    }
    let _lock = OsDisk
        .lock(&data_dir.join(LOCK))
        .map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => LogDirError::Running {
                log_dir: wanted.clone(),
                data_dir: data_dir.clone(),
            },
            _ => failed("lock", &data_dir)(source),
        })?;
    if fs::symlink_metadata(&log).is_err() {
        // A new member. The log of one that has lost it is the node's affair: there is nothing to move.
        prepare(&wanted, false)?;
        symlink(&wanted, &log).map_err(failed("make the link", &log))?;
        return sync_directory(&data_dir);
    }
    // The disk of the present log may be the one that is not mounted: the node says so.
    let Ok(files) = names(&log) else {
        return Ok(());
    };
    if files.is_empty() && current.is_some() {
        return Ok(());
    }
    notices.say(
        Part::Storage,
        format!(
            "moving the log from {} to {}",
            place_of(&log).display(),
            wanted.display()
        ),
    );
    let new = data_dir.join(NEW);
    prepare(&wanted, fs::read_link(&new).ok().as_ref() == Some(&wanted))?;
    finish(&data_dir)?;
    symlink(&wanted, &new).map_err(failed("make the link", &new))?;
    sync_directory(&data_dir)?;
    for name in &files {
        copy_whole(&log.join(name), &wanted.join(name))?;
    }
    sync_directory(&wanted)?;
    replace(&data_dir, current.as_deref(), &files)?;
    notices.say(Part::Storage, format!("the log is in {}", wanted.display()));
    Ok(())
}

/// Where a log really is.
fn place_of(log: &Path) -> PathBuf {
    fs::read_link(log).unwrap_or_else(|_| log.to_owned())
}

/// What lies in a directory, but for what the file system puts there.
fn names(directory: &Path) -> Result<Vec<String>, LogDirError> {
    let unreadable = || failed("read", directory);
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).map_err(unreadable())? {
        let name = entry.map_err(unreadable())?.file_name();
        names.push(name.to_string_lossy().into_owned());
    }
    names.retain(|name| name != LOST_AND_FOUND);
    names.sort_unstable();
    Ok(names)
}

/// Makes the new directory, which has to be empty but for a copy of the log that was begun there.
fn prepare(wanted: &Path, was_begun: bool) -> Result<(), LogDirError> {
    fs::create_dir_all(wanted).map_err(failed("create", wanted))?;
    let found = names(wanted)?;
    let stranger = found
        .iter()
        .find(|name| !was_begun || !name.ends_with(".wal"));
    if let Some(found) = stranger {
        return Err(LogDirError::Foreign {
            path: wanted.to_owned(),
            found: found.clone(),
        });
    }
    found.iter().try_for_each(|name| remove(&wanted.join(name)))
}

/// A file, or a directory in which damaged segments were put aside.
fn copy_whole(from: &Path, to: &Path) -> Result<(), LogDirError> {
    if from.is_dir() {
        fs::create_dir_all(to).map_err(failed("create", to))?;
        for name in names(from)? {
            copy_whole(&from.join(&name), &to.join(&name))?;
        }
        return sync_directory(to);
    }
    let copied = fs::copy(from, to).and_then(|_| File::open(to)?.sync_all());
    copied.map_err(failed("copy the log to", to))
}

/// The link takes the log's place in one step; what it replaced goes.
fn replace(data_dir: &Path, old_link: Option<&Path>, files: &[String]) -> Result<(), LogDirError> {
    let (log, new) = (data_dir.join(LOG), data_dir.join(NEW));
    let replaced = match old_link {
        Some(_) => fs::rename(&new, &log),
        None => exchange(&new, &log),
    };
    replaced.map_err(failed("put the link in the place of", &log))?;
    sync_directory(data_dir)?;
    if let Some(old) = old_link {
        let old = data_dir.join(old);
        for name in files {
            remove(&old.join(name))?;
        }
    }
    finish(data_dir)
}

/// Removes what a move has left behind.
fn finish(data_dir: &Path) -> Result<(), LogDirError> {
    let old = data_dir.join(NEW);
    match fs::symlink_metadata(&old) {
        Ok(_) => remove(&old),
        Err(_) => Ok(()),
    }
}

fn remove(path: &Path) -> Result<(), LogDirError> {
    let is_directory = fs::symlink_metadata(path).is_ok_and(|found| found.is_dir());
    let removed = match is_directory {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    };
    removed.map_err(failed("remove", path))
}

fn sync_directory(path: &Path) -> Result<(), LogDirError> {
    let synced = File::open(path).and_then(|directory| directory.sync_all());
    synced.map_err(failed("sync", path))
}

#[cfg(target_os = "linux")]
fn exchange(a: &Path, b: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, RenameFlags, renameat_with};
    Ok(renameat_with(CWD, a, CWD, b, RenameFlags::EXCHANGE)?)
}

/// Not in one step: a crash in between leaves the log under the other name, and the member says that it is missing.
#[cfg(not(target_os = "linux"))]
fn exchange(_: &Path, _: &Path) -> io::Result<()> {
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        "this system cannot exchange two names in one step; move the log by hand and leave a link to it",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(directory: &Path, files: &[(&str, &str)]) {
        fs::create_dir_all(directory).expect("writable");
        for (name, text) in files {
            fs::write(directory.join(name), text).expect("writable");
        }
    }

    fn said(error: LogDirError) -> String {
        error.to_string()
    }

    #[test]
    fn a_log_is_moved_whole_and_back_again_to_another_disk() {
        let disk = tempfile::tempdir().expect("a temporary directory");
        let (data, first, second) = (
            disk.path().join("data"),
            disk.path().join("first"),
            disk.path().join("second"),
        );
        written(&data.join(LOG), &[("1.wal", "one"), ("spare-2.wal", "two")]);
        for wanted in [&first, &first, &second] {
            place(&data, wanted, &Notices::default()).expect("moved");
            assert_eq!(fs::read_link(data.join(LOG)).expect("a link"), **wanted);
            assert_eq!(names(wanted).expect("readable"), ["1.wal", "spare-2.wal"]);
            assert_eq!(fs::read(wanted.join("1.wal")).expect("whole"), b"one");
            assert_eq!(names(&data).expect("readable"), [LOCK, LOG]);
        }
        assert_eq!(names(&first).expect("readable"), [""; 0]);
    }

    #[test]
    fn an_attempt_that_was_cut_short_is_made_again() {
        let disk = tempfile::tempdir().expect("a temporary directory");
        let (data, wanted) = (disk.path().join("data"), disk.path().join("log"));
        written(&data.join(LOG), &[("1.wal", "one"), ("2.wal", "two")]);
        // Of a segment that the log does not have any more, too.
        written(&wanted, &[("0.wal", "zero"), ("1.wal", "o")]);
        symlink(&wanted, data.join(NEW)).expect("writable");
        place(&data, &wanted, &Notices::default()).expect("moved");
        assert_eq!(fs::read(wanted.join("1.wal")).expect("whole"), b"one");
        assert_eq!(names(&wanted).expect("readable"), ["1.wal", "2.wal"]);
        assert_eq!(names(&data).expect("readable"), [LOCK, LOG]);
    }

    #[test]
    fn the_same_place_by_another_name_is_the_same_place() {
        let disk = tempfile::tempdir().expect("a temporary directory");
        let (data, first) = (disk.path().join("data"), disk.path().join("first"));
        written(&data.join(LOG), &[("1.wal", "one")]);
        place(&data, &first, &Notices::default()).expect("moved");
        let alias = disk.path().join("alias");
        symlink(&first, &alias).expect("writable");
        place(&data, &alias, &Notices::default()).expect("it is there");
        assert_eq!(names(&first).expect("readable"), ["1.wal"]);
    }

    #[test]
    fn a_strangers_directory_is_refused_and_nothing_moved() {
        let disk = tempfile::tempdir().expect("a temporary directory");
        let (data, wanted) = (disk.path().join("data"), disk.path().join("log"));
        written(&data.join(LOG), &[("1.wal", "one")]);
        written(&wanted, &[("1.wal", "another's")]);
        let refused = place(&data, &wanted, &Notices::default()).expect_err("not empty");
        assert!(said(refused).contains("it holds \"1.wal\""));
        let inside = place(&data, &data.join("wal/x"), &Notices::default());
        assert!(said(inside.expect_err("inside")).contains("the data directory itself"));
        assert_eq!(fs::read(data.join("wal/1.wal")).expect("there"), b"one");
        assert_eq!(fs::read(wanted.join("1.wal")).expect("there"), b"another's");
    }
}
