//! Locks a data directory, after checking that it is complete and does not belong to another
//! program.

use std::path::Path;

use platform::{DirEntry, Disk};

use crate::directory::layout;
use crate::error::StartError;

/// Creates and locks the data directory; rejects a foreign one.
pub fn take_directory<D: Disk>(disk: &D, data_dir: &Path) -> Result<D::Lock, StartError> {
    disk.create_dir_all(data_dir)
        .map_err(|source| StartError::io("create", data_dir, source))?;
    refuse_unusable(disk, data_dir)?;
    lock(disk, data_dir)
}

/// Rejects a directory that is foreign or incomplete. Changes nothing.
pub fn refuse_unusable<D: Disk>(disk: &D, data_dir: &Path) -> Result<(), StartError> {
    let entries = disk
        .list(data_dir)
        .map_err(|source| StartError::io("list", data_dir, source))?;
    let named = |name: &str| entries.iter().any(|entry| entry.name == name);
    if named(layout::RESTORING) {
        return Err(StartError::NotRestored {
            path: data_dir.to_owned(),
        });
    }
    let names = entries.iter().map(|entry| entry.name.as_str());
    if layout::is_mongodb(names.clone()) {
        return Err(StartError::MongoDb {
            path: data_dir.to_owned(),
        });
    }
    let known = names.clone().any(layout::tells_of_member);
    if layout::is_foreign(names) {
        return Err(StartError::Foreign {
            path: data_dir.to_owned(),
        });
    }
    let linked = entries
        .iter()
        .filter(|entry| [layout::LOG, layout::ENGINE].contains(&&*entry.name));
    for entry in linked {
        refuse_unmounted(disk, &data_dir.join(&entry.name), entry, known)?;
    }
    Ok(())
}

/// The WAL and the engine may be links to other disks. An unmounted disk must not be treated as
/// lost data.
fn refuse_unmounted<D: Disk>(
    disk: &D,
    path: &Path,
    entry: &DirEntry,
    known: bool,
) -> Result<(), StartError> {
    let missing = |what| StartError::NotMounted {
        path: path.to_owned(),
        what,
    };
    let found = disk
        .exists(path)
        .map_err(|source| StartError::io("look for", path, source))?;
    if !found {
        return Err(missing("does not exist"));
    }
    // A listing reports length 0 for a directory, and the length of the target path for a symlink.
    let is_link = entry.len > 0;
    if is_link && known {
        let held = disk
            .list(path)
            .map_err(|source| StartError::io("list", path, source))?;
        if held
            .iter()
            .all(|entry| platform::is_system_file(&entry.name))
        {
            return Err(missing("is empty"));
        }
    }
    Ok(())
}

/// Locks an existing directory; fails if another process holds it.
pub fn lock<D: Disk>(disk: &D, data_dir: &Path) -> Result<D::Lock, StartError> {
    let path = data_dir.join(layout::LOCK);
    disk.lock(&path).map_err(|source| match source.kind() {
        std::io::ErrorKind::WouldBlock => StartError::Locked {
            path: data_dir.to_owned(),
        },
        _ => StartError::io("lock", &path, source),
    })
}
