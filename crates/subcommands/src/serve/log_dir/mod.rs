//! `--log-dir`: keeps the WAL in a separate directory, usually on its own disk.
//!
//! The data directory has a symlink `wal` to the WAL directory, so the member finds its WAL even
//! without the option, and can distinguish an unmounted WAL from a lost one. The `owner` file in
//! the WAL directory points back to the data directory, because a copy of the data directory has
//! the same symlink and must not write to the original's WAL.
//!
//! A WAL in another location is moved at startup: its files are copied and synced, `wal` is
//! atomically replaced with a symlink to the copy, and the old files are deleted. After a crash,
//! `wal` leads to a complete WAL, and no second WAL has the same owner.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use node::{Notices, Part};
use platform::{Disk, OsDisk};

/// The WAL's name in a data directory.
const LOG: &str = "wal";
/// A temporary name in the data directory during a move. It is first a symlink to the destination,
/// which holds a partial copy. Once it has been swapped with `wal`, it names the old WAL.
const NEW: &str = "wal.new";
/// The file in the WAL directory that holds the data directory's path and a newline.
const OWNER: &str = "owner";
const OWNER_NEW: &str = "owner.new";
/// Prefixes of the numbered directories in which a repair or a join quarantines files.
const QUARANTINE_PREFIXES: [&str; 2] = ["damaged-", "former-"];
/// The data directory's lock file.
const LOCK: &str = "LOCK";
/// A failure to place the WAL in `--log-dir`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogDirError {
    #[error(
        "--log-dir {}: contains {found:?}, which is not part of this member's WAL; each \
         member needs its own empty directory",
        path.display()
    )]
    Foreign { path: PathBuf, found: String },
    #[error(
        "--log-dir {}: contains a WAL that {} no longer refers to; check that the data disk \
         is mounted. Nothing was changed. If the data is permanently lost, empty the WAL \
         directory too",
        log_dir.display(), data_dir.display()
    )]
    Orphaned { log_dir: PathBuf, data_dir: PathBuf },
    #[error(
        "{0} shares its WAL, {1}, with {2}, which owns it; nothing was changed. Copy data \
         directories with `cp -aL` so that the copy has its own WAL. If {0} replaces {2}, \
         rename or delete the original",
        data_dir.display(), log_dir.display(), owner.display()
    )]
    Shared {
        data_dir: PathBuf,
        log_dir: PathBuf,
        owner: PathBuf,
    },
    #[error("--log-dir {}: must not be the data directory or be inside its default WAL directory", .0.display())]
    Inside(PathBuf),
    #[error("--log-dir {}: the member in {} is still running; stop it first", log_dir.display(), data_dir.display())]
    Running { log_dir: PathBuf, data_dir: PathBuf },
    #[error("--log-dir: cannot {action} {}: {source}; the WAL was not moved", path.display())]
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

/// Places the WAL of `data_dir` in `log_dir`. An unmounted disk or a foreign data directory is left
/// for the node's startup to report.
pub(super) fn place(data_dir: &Path, log_dir: &Path, notices: &Notices) -> Result<(), LogDirError> {
    let wanted = std::path::absolute(log_dir).map_err(failed("find", log_dir))?;
    OsDisk
        .create_dir_all(data_dir)
        .map_err(failed("create", data_dir))?;
    let data_dir = data_dir.canonicalize().map_err(failed("find", data_dir))?;
    let log = data_dir.join(LOG);
    if wanted.starts_with(&log) || data_dir.starts_with(&wanted) {
        return Err(LogDirError::Inside(wanted));
    }
    if node::is_foreign(all_names(&data_dir)?.iter().map(String::as_str)) {
        return Ok(());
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
    check_owner(&data_dir)?;
    let is_own = owner(&wanted).as_ref() == Some(&data_dir);
    if is_unmounted(&log) {
        if is_own {
            // The WAL disk is now mounted at another path, so only the symlink needs updating.
            begin(&data_dir, &wanted)?;
            replace(&data_dir, &[])?;
        }
        return Ok(());
    }
    if !is_in(&data_dir, &wanted) {
        if is_own {
            quarantine_log(&data_dir, &wanted)?;
        }
        move_log(&data_dir, &wanted, notices)?;
    }
    claim(&wanted, &data_dir)?;
    finish(&data_dir)
}

/// Whether the WAL of `data_dir` is in `log_dir`, compared by inode.
pub(super) fn is_in(data_dir: &Path, log_dir: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    identity(&data_dir.join(LOG)).is_some_and(|log| Some(log) == identity(log_dir))
}

/// Rejects a data directory whose WAL belongs to another data directory. If the recorded owner no
/// longer uses the WAL, as after a rename, `data_dir` becomes the owner. Must be called before
/// anything writes to the WAL.
pub(crate) fn check_owner(data_dir: &Path) -> Result<(), LogDirError> {
    let log = data_dir.join(LOG);
    let Some(owner) = owner(&log).filter(|_| log.is_symlink()) else {
        return Ok(());
    };
    let data_dir = data_dir.canonicalize().map_err(failed("find", data_dir))?;
    let is_another = owner.canonicalize().is_ok_and(|owner| owner != data_dir);
    if is_another && is_in(&owner, &log) {
        return Err(LogDirError::Shared {
            data_dir,
            log_dir: place_of(&log),
            owner,
        });
    }
    claim(&log, &data_dir)
}

/// The data directory recorded in a WAL directory.
fn owner(log_dir: &Path) -> Option<PathBuf> {
    let line = fs::read(log_dir.join(OWNER)).ok()?;
    Some(OsStr::from_bytes(line.strip_suffix(b"\n")?).into())
}

fn claim(log_dir: &Path, data_dir: &Path) -> Result<(), LogDirError> {
    if owner(log_dir).as_deref() == Some(data_dir) {
        return Ok(());
    }
    let new = log_dir.join(OWNER_NEW);
    let written = File::create(&new).and_then(|mut file| {
        file.write_all(&[data_dir.as_os_str().as_bytes(), b"\n"].concat())?;
        file.sync_all()?;
        fs::rename(&new, log_dir.join(OWNER))
    });
    written.map_err(failed("write", &new))?;
    sync_directory(log_dir)
}

fn disown(log_dir: &Path) -> Result<(), LogDirError> {
    remove(&log_dir.join(OWNER))?;
    sync_directory(log_dir)
}

/// Whether the WAL is a dangling symlink, or points to an empty mount point.
fn is_unmounted(log: &Path) -> bool {
    log.is_symlink() && all_names(log).unwrap_or_default().is_empty()
}

/// Completes the quarantine of a WAL in `wanted`. A repair moves only the `wal` symlink aside, so
/// this moves the WAL files into a directory of the same name on the WAL disk. Fails if `wanted`
/// holds a WAL that no quarantine directory links to.
fn quarantine_log(data_dir: &Path, wanted: &Path) -> Result<(), LogDirError> {
    let mut asides = all_names(data_dir)?;
    asides.retain(|name| is_quarantine_name(name) && is_in(&data_dir.join(name), wanted));
    let files = names(wanted)?;
    if let Some(name) = asides.last() {
        let aside = wanted.join(name);
        fs::create_dir_all(&aside).map_err(failed("create", &aside))?;
        for file in &files {
            let from = wanted.join(file);
            fs::rename(&from, aside.join(file)).map_err(failed("rename", &from))?;
        }
        sync_directory(&aside)?;
        sync_directory(wanted)?;
        begin(&data_dir.join(name), &aside)?;
        replace(&data_dir.join(name), &[])?;
    } else if !files.is_empty() {
        return Err(LogDirError::Orphaned {
            log_dir: wanted.to_owned(),
            data_dir: data_dir.to_owned(),
        });
    }
    disown(wanted)
}

fn is_quarantine_name(name: &str) -> bool {
    let number = QUARANTINE_PREFIXES
        .iter()
        .find_map(|it| name.strip_prefix(it));
    number.is_some_and(|number| number.parse::<u64>().is_ok())
}

fn move_log(data_dir: &Path, wanted: &Path, notices: &Notices) -> Result<(), LogDirError> {
    let log = data_dir.join(LOG);
    let was_begun = fs::read_link(data_dir.join(NEW)).is_ok_and(|to| to == wanted);
    prepare(wanted, &log, was_begun)?;
    let device = |path: &Path| fs::metadata(path).ok().map(|it| it.dev());
    if device(wanted) == device(data_dir) {
        let sentence = format!(
            "--log-dir {} is on the same file system as the data directory; check that its \
             disk is mounted",
            wanted.display()
        );
        notices.warn(Part::Storage, sentence);
    }
    if !log.exists() {
        // There is no WAL to move: the member is new or has lost its WAL. The node handles both.
        symlink(wanted, &log).map_err(failed("create the symlink", &log))?;
        return sync_directory(data_dir);
    }
    let (from, files) = (place_of(&log), names(&log)?);
    let sentence = format!(
        "moving the WAL from {} to {}",
        from.display(),
        wanted.display()
    );
    notices.say(Part::Storage, sentence);
    begin(data_dir, wanted)?;
    for name in &files {
        copy_whole(&log.join(name), &wanted.join(name))?;
    }
    sync_directory(wanted)?;
    disown(&log)?;
    replace(data_dir, &files)?;
    notices.say(Part::Storage, format!("the WAL is in {}", wanted.display()));
    Ok(())
}

/// The WAL's location, following the symlink.
fn place_of(log: &Path) -> PathBuf {
    fs::read_link(log).unwrap_or_else(|_| log.to_owned())
}

/// The names of the WAL's files.
fn names(log_dir: &Path) -> Result<Vec<String>, LogDirError> {
    let mut names = all_names(log_dir)?;
    names.retain(|name| ![OWNER, OWNER_NEW].contains(&&**name) && !is_quarantine_name(name));
    Ok(names)
}

/// The sorted entries of a directory, except those that the file system creates.
fn all_names(directory: &Path) -> Result<Vec<String>, LogDirError> {
    let unreadable = || failed("read", directory);
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).map_err(unreadable())? {
        let name = entry.map_err(unreadable())?.file_name();
        names.push(name.to_string_lossy().into_owned());
    }
    names.retain(|name| !platform::is_system_file(name));
    names.sort_unstable();
    Ok(names)
}

/// Creates the destination directory, or empties it. It may contain only the partial copy of `log`
/// from an interrupted move (`was_begun`).
fn prepare(wanted: &Path, log: &Path, was_begun: bool) -> Result<(), LogDirError> {
    OsDisk
        .create_dir_all(wanted)
        .map_err(failed("create", wanted))?;
    // Another member may have become the directory's owner since the interrupted move.
    let was_begun = was_begun && owner(wanted).is_none();
    let is_copied = |name: &str| name.ends_with(".wal") || log.join(name).exists();
    let mut found = names(wanted)?;
    found.extend(owner(wanted).map(|_| OWNER.to_owned()));
    let stranger = found.iter().find(|name| !was_begun || !is_copied(name));
    if let Some(found) = stranger {
        return Err(LogDirError::Foreign {
            path: wanted.to_owned(),
            found: found.clone(),
        });
    }
    found.iter().try_for_each(|name| remove(&wanted.join(name)))
}

/// Copies and syncs a file or a directory tree.
fn copy_whole(from: &Path, to: &Path) -> Result<(), LogDirError> {
    if from.is_dir() {
        fs::create_dir_all(to).map_err(failed("create", to))?;
        for name in all_names(from)? {
            copy_whole(&from.join(&name), &to.join(&name))?;
        }
        return sync_directory(to);
    }
    let copied = fs::copy(from, to).and_then(|_| File::open(to)?.sync_all());
    copied.map_err(failed("copy the WAL to", to))
}

/// Creates the symlink that will replace the WAL.
fn begin(data_dir: &Path, wanted: &Path) -> Result<(), LogDirError> {
    finish(data_dir)?;
    let new = data_dir.join(NEW);
    symlink(wanted, &new).map_err(failed("create the symlink", &new))?;
    sync_directory(data_dir)
}

/// Atomically replaces the WAL with the symlink, and deletes `files` from the old location.
fn replace(data_dir: &Path, files: &[String]) -> Result<(), LogDirError> {
    let (log, new) = (data_dir.join(LOG), data_dir.join(NEW));
    let old_link = fs::read_link(&log).ok();
    let replaced = match old_link {
        Some(_) => fs::rename(&new, &log),
        None => exchange(&new, &log),
    };
    replaced.map_err(failed("swap the symlink with", &log))?;
    sync_directory(data_dir)?;
    if let Some(old) = old_link {
        let old = data_dir.join(old);
        for name in files {
            remove(&old.join(name))?;
        }
    }
    finish(data_dir)
}

/// Removes the leftovers of a move.
fn finish(data_dir: &Path) -> Result<(), LogDirError> {
    remove(&data_dir.join(NEW))
}

/// Removes `path` if it exists, without following a symlink.
fn remove(path: &Path) -> Result<(), LogDirError> {
    let removed = match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    };
    removed.map_err(failed("remove", path))
}

fn sync_directory(path: &Path) -> Result<(), LogDirError> {
    let synced = File::open(path).and_then(|directory| directory.sync_all());
    synced.map_err(failed("sync", path))
}

fn exchange(a: &Path, b: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, RenameFlags, renameat_with};
    Ok(renameat_with(CWD, a, CWD, b, RenameFlags::EXCHANGE)?)
}

#[cfg(test)]
mod tests;
