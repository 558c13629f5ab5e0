//! Lists the files of a Parquet data set: a directory tree in which a directory named `key=value`
//! gives that field to all rows below it (Hive partitioning).
//!
//! Names that start with `.` or `_` are skipped, as in Hive and Spark, unless they name a
//! partition. Every other file must be Parquet, which is checked when it is read.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};

use super::partition_values::{self, KeyType};
use crate::TransferError;

// Notices about names, each of which is given once, with an example.
const UNKEYED: &str = "directory names that are not KEY=VALUE add no field to the imported rows";
const DECODED: &str = "% escapes in directory names are decoded, although some writers, such as \
                       fastparquet, mean them literally";
const SKIPPED: &str = "files and directories whose names start with . or _ are skipped";

pub(super) struct Directory {
    pub root: PathBuf,
    /// The files, in the order of their paths; never empty.
    pub parts: Vec<Part>,
    /// The type of each partition key, which fits all of its values.
    pub types: BTreeMap<String, KeyType>,
    /// The partition keys in the names of the root and its ancestors, which are not imported.
    pub outer_keys: BTreeSet<String>,
    /// Notices, each with the first path that it applies to.
    pub examples: BTreeMap<&'static str, PathBuf>,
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
            outer_keys: outer_keys(root)?,
            examples: BTreeMap::new(),
        };
        let mut seen = BTreeSet::new();
        let mut pending = vec![(PathBuf::new(), Keys::new())];
        while let Some((path, mut keys)) = pending.pop() {
            let full = root.join(&path);
            let failed = |reason: &str| TransferError::file(&full, reason);
            let metadata = fs::metadata(&full).map_err(|it| TransferError::file(&full, it))?;
            if metadata.is_file() {
                let length = metadata.len();
                directory.parts.push(Part { path, length, keys });
                continue;
            }
            if !seen.insert((metadata.dev(), metadata.ino())) {
                return Err(failed("a symbolic link leads to this directory twice"));
            }
            reject_table(&full)?;
            match path.file_name().map(|name| name.to_str()) {
                None => {}
                Some(None) => return Err(failed("its name is not valid UTF-8")),
                Some(Some(name)) => match partition_values::split(name) {
                    Some((key, _)) if keys.iter().any(|(outer, _)| *outer == key) => {
                        return Err(failed(&format!("duplicate partition key {key:?}")));
                    }
                    Some(key) => {
                        if partition_values::has_escapes(name) {
                            directory.note(DECODED, &path);
                        }
                        keys.push(key);
                    }
                    None => directory.note(UNKEYED, &path),
                },
            }
            let names = directory.visible_names(&path)?.into_iter().rev();
            pending.extend(names.map(|name| (path.join(name), keys.clone())));
        }
        if directory.parts.is_empty() {
            let reason = "the directory contains no Parquet files";
            return Err(TransferError::file(root, reason));
        }
        directory.types = key_types(&directory.parts);
        Ok(directory)
    }

    fn note(&mut self, notice: &'static str, path: &Path) {
        self.examples.entry(notice).or_insert_with(|| path.into());
    }

    fn visible_names(&mut self, path: &Path) -> Result<BTreeSet<PathBuf>, TransferError> {
        let full = self.root.join(path);
        let failed = |error| TransferError::file(&full, error);
        let mut names = BTreeSet::new();
        for entry in fs::read_dir(&full).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            let text = name.to_string_lossy();
            let is_hidden = text.starts_with('.') || (text.starts_with('_') && !text.contains('='));
            if !is_hidden {
                names.insert(name.into());
            } else if text.to_ascii_lowercase().contains(".parq") && !text.ends_with(".crc")
                || full.join(&name).is_dir()
            {
                self.note(SKIPPED, &path.join(name));
            }
        }
        Ok(names)
    }
}

fn key_types(parts: &[Part]) -> BTreeMap<String, KeyType> {
    let mut values = BTreeMap::<_, BTreeSet<_>>::new();
    for (key, value) in parts.iter().flat_map(|part| &part.keys) {
        values.entry(key).or_default().extend(value.as_deref());
    }
    let types = values.into_iter();
    types
        .map(|(key, values)| (key.clone(), KeyType::of(&values)))
        .collect()
}

/// Whether the directory of `file` is named `key=value`.
pub(super) fn is_in_partition(file: &Path) -> bool {
    let file = fs::canonicalize(file).unwrap_or_default();
    let name = file.parent().and_then(Path::file_name);
    name.is_some_and(|name| partition_values::split(&name.to_string_lossy()).is_some())
}

/// Follows `key=value` names up from `root` to the top of its data set, and returns their keys.
/// Fails if the data set is a table.
fn outer_keys(root: &Path) -> Result<BTreeSet<String>, TransferError> {
    let mut keys = BTreeSet::new();
    // A symbolic link can lead into a data set, or out of one.
    for start in [fs::canonicalize(root), path::absolute(root)] {
        let start = start.map_err(|it| TransferError::file(root, it))?;
        for directory in start.ancestors() {
            reject_table(directory)?;
            let name = directory.file_name().unwrap_or_default().to_string_lossy();
            let Some((key, _)) = partition_values::split(&name) else {
                break;
            };
            keys.insert(key);
        }
    }
    Ok(keys)
}

/// Fails if `directory` is the top of the data files of a Delta Lake, Hudi or Iceberg table, or a
/// partition of a Hudi table.
fn reject_table(directory: &Path) -> Result<(), TransferError> {
    let has_iceberg_metadata = || {
        let entries = fs::read_dir(directory.with_file_name("metadata"));
        let mut entries = entries.into_iter().flatten().flatten();
        entries.any(|it| it.file_name().to_string_lossy().ends_with(".metadata.json"))
    };
    let table = if directory.join("_delta_log").exists() {
        "a Delta Lake table"
    } else if [".hoodie", ".hoodie_partition_metadata"]
        .iter()
        .any(|it| directory.join(it).exists())
    {
        "a Hudi table"
    } else if directory.ends_with("data") && has_iceberg_metadata() {
        "an Iceberg table"
    } else {
        return Ok(());
    };
    let reason = format!(
        "{table} is not supported, because its files can hold deleted rows; export it to Parquet \
         first"
    );
    Err(TransferError::file(directory, reason))
}
