//! Walks the tree of a directory store. Symbolic links are followed. Files that vanish during the
//! walk, system files such as `lost+found`, and names that are not valid keys are skipped.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use cold_sort::ColdSort;

use crate::{Object, key};

/// The objects below `path` whose key is greater than `after`, sorted. Keys start with `prefix`.
pub(super) fn objects(path: &Path, prefix: &str, after: &str) -> io::Result<Vec<Object>> {
    let mut found = Vec::new();
    for entry in entries(path)? {
        let (name, is_directory) = entry?;
        let key = format!("{prefix}{name}");
        if is_directory {
            let prefix = key + "/";
            if prefix.as_str() > after || after.starts_with(&prefix) {
                let below = if_present(objects(&path.join(name), &prefix, after))?;
                found.extend(below.into_iter().flatten());
            }
        } else if key.as_str() > after
            && let Some(metadata) = if_present(fs::metadata(path.join(name)))?
        {
            let seconds = metadata.mtime();
            found.push(Object {
                key,
                bytes: metadata.len(),
                modified_ms: (seconds.saturating_mul(1000))
                    .saturating_add(metadata.mtime_nsec() / 1_000_000),
            });
        }
    }
    found.cold_sort_by(|a, b| a.key.cmp(&b.key));
    Ok(found)
}

/// The sorted names of the subdirectories that contain an object. Empty directories, which a crash
/// can leave behind, are skipped.
pub(super) fn directories(path: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in entries(path)? {
        let (name, is_directory) = entry?;
        if is_directory && contains_object(&path.join(&name))? {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

fn contains_object(path: &Path) -> io::Result<bool> {
    for entry in if_present(entries(path))?.into_iter().flatten() {
        let (name, is_directory) = entry?;
        if !is_directory || contains_object(&path.join(name))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The name of each file and directory in `path`, and whether it is a directory.
fn entries(path: &Path) -> io::Result<impl Iterator<Item = io::Result<(String, bool)>>> {
    let describe = |entry: io::Result<fs::DirEntry>| {
        let entry = entry?;
        let mut kind = entry.file_type()?;
        if kind.is_symlink() {
            kind = fs::metadata(entry.path())?.file_type();
        }
        let name = entry.file_name().into_string().ok();
        let name = name.filter(|name| key::check(name).is_ok() && !platform::is_system_file(name));
        let name = name.filter(|_| kind.is_dir() || kind.is_file());
        Ok(name.map(|name| (name, kind.is_dir())))
    };
    let entries = fs::read_dir(path)?.map(move |entry| if_present(describe(entry)));
    Ok(entries.filter_map(|entry| entry.map(Option::flatten).transpose()))
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
