//! Lists the files of a Parquet data set: a directory tree in which a directory named `key=value`
//! gives that field to all rows below it (Hive partitioning).
//!
//! Names that start with `.` or `_` are skipped, as in Hive and Spark, unless they name a
//! partition. Every other file must be Parquet, which is checked when it is read.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::partition_values::{self, KeyType};
use crate::TransferError;

/// Table formats whose directories keep files with deleted rows, by the name of their log.
const TABLE_FORMATS: [(&str, &str); 2] = [("_delta_log", "Delta Lake"), (".hoodie", "Hudi")];

pub(super) struct Directory {
    pub root: PathBuf,
    /// The files, in the order of their paths; never empty.
    pub parts: Vec<Part>,
    /// The type of each partition key, which fits all of its values.
    pub types: BTreeMap<String, KeyType>,
    /// The first directory that is not named `key=value`.
    pub unkeyed: Option<PathBuf>,
}

pub(super) struct Part {
    /// The path below the root.
    pub path: PathBuf,
    pub length: u64,
    /// The partition keys and their values, outermost first; `None` is null.
    pub keys: Keys,
}

type Keys = Vec<(String, Option<String>)>;

impl Directory {
    pub fn list(root: &Path) -> Result<Directory, TransferError> {
        let mut directory = Directory {
            root: root.to_owned(),
            parts: Vec::new(),
            types: BTreeMap::new(),
            unkeyed: None,
        };
        let mut seen = BTreeSet::new();
        let mut pending = vec![(PathBuf::new(), Keys::new())];
        while let Some((path, mut keys)) = pending.pop() {
            let full = root.join(&path);
            let failed = |reason: &str| TransferError::file(&full, reason);
            let metadata = fs::metadata(&full).map_err(|it| TransferError::file(&full, it))?;
            if metadata.is_file() {
                let length = metadata.len();
                directory.add(Part { path, length, keys });
                continue;
            }
            if !seen.insert((metadata.dev(), metadata.ino())) {
                return Err(failed("a symbolic link leads to this directory twice"));
            }
            match path.file_name().map(|name| name.to_str()) {
                None => {}
                Some(None) => return Err(failed("its name is not valid UTF-8")),
                Some(Some(name)) => match partition_values::split(name) {
                    Some((key, _)) if keys.iter().any(|(outer, _)| *outer == key) => {
                        return Err(failed(&format!("duplicate partition key {key:?}")));
                    }
                    Some(key) => keys.push(key),
                    None => _ = directory.unkeyed.get_or_insert_with(|| path.clone()),
                },
            }
            let names = visible_names(&full)?.into_iter().rev();
            pending.extend(names.map(|name| (path.join(name), keys.clone())));
        }
        if directory.parts.is_empty() {
            let reason = "the directory contains no Parquet files";
            return Err(TransferError::file(root, reason));
        }
        Ok(directory)
    }

    fn add(&mut self, part: Part) {
        for (key, value) in &part.keys {
            let known = self.types.entry(key.clone()).or_insert(KeyType::Null);
            *known = known.widened(value.as_deref());
        }
        self.parts.push(part);
    }
}

fn visible_names(directory: &Path) -> Result<BTreeSet<PathBuf>, TransferError> {
    let failed = |error| TransferError::file(directory, error);
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(directory).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        let text = name.to_string_lossy();
        if let Some((_, format)) = TABLE_FORMATS.iter().find(|(log, _)| *log == text) {
            let reason = format!(
                "a {format} table is not supported, because its files can hold deleted rows; \
                 export it to Parquet first"
            );
            return Err(TransferError::file(directory, reason));
        }
        let is_hidden = text.starts_with('.') || (text.starts_with('_') && !text.contains('='));
        if !is_hidden {
            names.insert(name.into());
        }
    }
    Ok(names)
}
