//! Keeps the files of a dump directory out of sight until all of them are complete and synced.
//!
//! A new directory is written beside its final place, and renamed. An existing one may be a mount
//! point or hold other files, so each of its database directories gets a hidden subdirectory, which
//! `mongorestore` skips. Its files are then renamed one by one, under a [`MIXED_MARKER`].

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use crate::TransferError;
use crate::dump_format::{DOCUMENTS, METADATA};
use crate::export::copy_access;
use crate::partial::{self, MIXED_MARKER};

/// The unfinished files of a dump. Dropping it removes them.
pub(super) struct Staging {
    target: PathBuf,
    is_new: bool,
    may_overwrite: bool,
    /// Whether this dump repairs a directory that a killed one has left mixed.
    has_whole_databases: bool,
    has_query: bool,
    /// Whether an earlier dump's oplog would otherwise be replayed over this one.
    removes_oplog: bool,
    claim: NamedTempFile,
    /// The file names of each database; the empty name stands for the top level.
    files: BTreeMap<String, BTreeSet<String>>,
    /// The database directories that this dump has added to an existing target.
    created: Vec<PathBuf>,
}

impl Staging {
    pub fn begin(args: &super::DumpOptions, may_overwrite: bool) -> Result<Staging, TransferError> {
        let target: &Path = &args.out;
        if target.is_file() || !may_overwrite && has_files(target, 2) {
            let other = if target.is_file() {
                ""
            } else {
                ", or pass --overwrite"
            };
            return Err(TransferError::Failed(format!(
                "{} already exists; remove it or choose another name with --out{other}",
                target.display()
            )));
        }
        let is_new = !target.exists();
        let base = if is_new {
            partial::parent(target)
        } else {
            target
        };
        let claim = fs::create_dir_all(base).and_then(|()| partial::claim(base, 0o600));
        Ok(Staging {
            target: target.to_owned(),
            is_new,
            may_overwrite,
            has_whole_databases: args.has_whole_databases(),
            has_query: args.has_query(),
            removes_oplog: !args.oplog && args.database()?.is_none(),
            claim: claim.map_err(at(base))?,
            files: BTreeMap::new(),
            created: Vec::new(),
        })
    }

    /// Creates the empty file that will become `database/name`, and returns its path.
    pub fn create(&mut self, database: &str, name: String) -> Result<PathBuf, TransferError> {
        let (directory, last) = (self.directory(database), self.target.join(database));
        if !self.files.contains_key(database) {
            if !self.is_new && !last.exists() {
                self.created.push(last.clone());
            }
            fs::create_dir_all(&directory).map_err(at(&last))?;
        }
        let twin = last.join(
            name.strip_suffix(".gz")
                .map_or_else(|| format!("{name}.gz"), str::to_owned),
        );
        if self.has_query && twin.exists() {
            return Err(TransferError::file(
                &twin,
                "a dump with a query would supersede this file; remove it, or choose another --out",
            ));
        }
        let (path, last) = (directory.join(&name), last.join(&name));
        self.files
            .entry(database.to_owned())
            .or_default()
            .insert(name);
        let file = File::create_new(&path).map_err(|error| match error.kind() {
            // `Users` and `users` would overwrite each other, by default on macOS.
            io::ErrorKind::AlreadyExists => TransferError::file(
                &last,
                "another collection has the same file name, because this file system ignores \
                 case; use --archive",
            ),
            _ => at(&last)(error),
        })?;
        match fs::metadata(&last) {
            Ok(old) if old.is_dir() => return Err(TransferError::file(&last, "is a directory")),
            Ok(old) => copy_access(&old, &file, super::MODE_LIMIT),
            Err(_) => {}
        }
        Ok(path)
    }

    /// Gives all files their final names.
    pub fn commit(self) -> Result<(), TransferError> {
        for (database, names) in &self.files {
            let directory = self.directory(database);
            names
                .iter()
                .try_for_each(|name| sync(&directory.join(name)))?;
            sync(&directory)?;
        }
        if self.is_new {
            let whole = self.directory("");
            fs::create_dir_all(&whole).map_err(at(&whole))?;
            sync(&whole)?;
            match fs::rename(&whole, &self.target) {
                Ok(()) => return sync(partial::parent(&self.target)),
                // A concurrent dump of another database has created the target.
                Err(_) if self.may_overwrite && self.target.is_dir() => {}
                Err(error) => return Err(at(&self.target)(error)),
            }
        }
        let directories: Vec<_> = self.files.keys().map(|it| self.target.join(it)).collect();
        let unmark = |directory: &PathBuf| {
            remove_if_present(&directory.join(MIXED_MARKER))?;
            sync(directory)
        };
        let unmarked: Vec<_> = directories
            .iter()
            .filter(|it| !it.join(MIXED_MARKER).exists())
            .collect();
        let marked = unmarked.iter().try_for_each(|directory| {
            fs::create_dir_all(directory).map_err(at(directory))?;
            File::create(directory.join(MIXED_MARKER)).map_err(at(directory))?;
            sync(directory)
        });
        // On a full disk, for example, the previous dump is still whole.
        marked.inspect_err(|_| unmarked.iter().for_each(|it| drop(unmark(it))))?;
        if self.removes_oplog {
            remove_if_present(&self.target.join("oplog.bson"))?;
        }
        sync(&self.target)?;
        for ((database, names), last) in self.files.iter().zip(&directories) {
            let staged = self.directory(database);
            for name in names {
                fs::rename(staged.join(name), last.join(name)).map_err(at(&last.join(name)))?;
                for stale in superseded_by(name).filter(|it| !names.contains(it)) {
                    remove_if_present(&last.join(stale))?;
                }
            }
        }
        directories.iter().try_for_each(|it| sync(it))?;
        if self.has_whole_databases {
            directories.iter().try_for_each(unmark)
        } else {
            unmarked.into_iter().try_for_each(unmark)
        }
    }

    /// The place of a database's unfinished files.
    fn directory(&self, database: &str) -> PathBuf {
        let hidden = self.claim.path().file_stem().expect("a file has a name");
        if self.is_new {
            self.claim.path().with_file_name(hidden).join(database)
        } else {
            self.target.join(database).join(hidden)
        }
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        for database in self.files.keys().map(String::as_str).chain([""]) {
            fs::remove_dir_all(self.directory(database)).ok();
        }
        for directory in &self.created {
            // This fails, as it should, once the directory has files.
            fs::remove_dir(directory).ok();
        }
    }
}

/// The files of an earlier dump that a restore could read in place of `name`, or with it: either
/// compression, and the documents of a collection that is now a view.
fn superseded_by(name: &str) -> impl Iterator<Item = String> {
    let plain = name.strip_suffix(".gz").unwrap_or(name);
    let documents = plain
        .strip_suffix(METADATA)
        .map(|stem| format!("{stem}{DOCUMENTS}"));
    documents
        .into_iter()
        .chain([plain.to_owned()])
        .flat_map(|it| [format!("{it}.gz"), it])
}

fn remove_if_present(path: &Path) -> Result<(), TransferError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(at(path)(error)),
        _ => Ok(()),
    }
}

/// Whether `path` is more than an empty volume and the remains of killed dumps.
fn has_files(path: &Path, depth: usize) -> bool {
    let Some(entries) = fs::read_dir(path).ok().filter(|_| depth > 0) else {
        return path.exists();
    };
    entries.flatten().any(|entry| {
        let name = entry.file_name();
        name != "lost+found"
            && !name.to_string_lossy().starts_with(partial::PREFIX)
            && has_files(&entry.path(), depth - 1)
    })
}

fn sync(path: &Path) -> Result<(), TransferError> {
    File::open(path)
        .and_then(|it| it.sync_all())
        .map_err(at(path))
}

fn at(path: &Path) -> impl Fn(io::Error) -> TransferError {
    move |error| TransferError::file(path, error)
}
