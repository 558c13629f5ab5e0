//! Whether the files of an engine's directory are what was written.
//!
//! `lsm-tree` verifies each block it reads, but trusts the directory at the end of each table: a
//! damaged one could make it allocate without bound. So that and the manifest are verified here
//! first. Whole tables are verified by [`verify`], offline, and by the engine's own thread after
//! each start.
//!
//! The bytes are `lsm-tree`'s (format version 3) and `sfa`'s: a file ends with a table of contents
//! and a trailer of 38 bytes; `current` holds number and XXH3-128 of the list `v<number>`; the
//! list's section `tables` holds number and XXH3-128 of each table file.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use crate::StorageFault;
use crate::fault::FaultContext;
use crate::lsm::list::LEVELS;

pub(crate) mod short_write;

/// Of manifests and tables.
const FORMAT_VERSION: u8 = 3;
const TRAILER_MAGIC: &[u8; 4] = b"SFA!";
const TRAILER_BYTES: usize = 38;
const CONTENTS_MAGIC: &[u8; 4] = b"TOC!";
/// A table of contents holds some ten names.
const CONTENTS_BYTES_MAX: u64 = 64 << 10;
const CHUNK_BYTES: usize = 1 << 20;

/// A table file and its checksum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListedTable {
    pub path: PathBuf,
    pub checksum: u128,
    /// Added to the sequence numbers of its entries.
    pub global_seqno: u64,
}

/// The list of the tables in use.
#[derive(Default)]
pub(crate) struct Manifest {
    pub number: u64,
    /// The runs of each level, newest first.
    pub levels: [Vec<Vec<ListedTable>>; LEVELS],
}

impl Manifest {
    fn tables(&self) -> impl Iterator<Item = &ListedTable> {
        self.levels.iter().flatten().flatten()
    }
}

/// Why a table could not be verified.
#[derive(Debug)]
pub(crate) enum TableFault {
    /// It exists, and nothing is known about its contents.
    NotOpened(io::Error),
    /// It is missing, unreadable or changed. The text names the file.
    Corrupt(String),
}

impl TableFault {
    pub fn during(self, action: &'static str, context: &FaultContext) -> StorageFault {
        match self {
            Self::NotOpened(error) => context.io(action, error),
            Self::Corrupt(what) => context.damaged(action, what),
        }
    }
}

/// What [`verify`] read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VerifiedTables {
    /// Table files.
    pub tables: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// Reads every file that the engine in `dir` uses, and compares it with its checksum. The engine
/// may be open: a table that it merged meanwhile is left out. An engine that was never written to
/// has nothing to verify.
pub fn verify(dir: &Path) -> Result<VerifiedTables, StorageFault> {
    let context = FaultContext::new(dir);
    let mut verified = VerifiedTables::default();
    let is_listed = |table, now: Manifest| now.tables().any(|listed| listed == table);
    let manifest = read_list(dir, &context)?.unwrap_or_default();
    for table in manifest.tables() {
        match verify_table(table, || true) {
            Ok(bytes) => {
                verified.tables += 1;
                verified.bytes += bytes;
            }
            Err(fault) if read_list(dir, &context)?.is_some_and(|now| is_listed(table, now)) => {
                return Err(fault.during("verify", &context));
            }
            Err(_) => {}
        }
    }
    Ok(verified)
}

/// The first damaged file that is found within `budget`; for the message of a fault that is known
/// to have happened.
pub(crate) fn locate(dir: &Path, budget: Duration) -> Option<String> {
    let deadline = Instant::now() + budget;
    let context = FaultContext::new(dir);
    let manifest = match read_list(dir, &context) {
        Ok(manifest) => manifest?,
        Err(fault) => return fault.is_damage().then(|| fault.to_string()),
    };
    let mut tables = manifest.tables();
    tables.find_map(
        |table| match verify_table(table, || Instant::now() < deadline) {
            Err(TableFault::Corrupt(what)) => Some(what),
            _ => None,
        },
    )
}

/// Reads the manifest, and verifies what `lsm-tree` trusts when it opens each of its tables.
pub(crate) fn read_checked(
    dir: &Path,
    context: &FaultContext,
) -> Result<Option<Manifest>, StorageFault> {
    let manifest = read_list(dir, context)?;
    for table in manifest.iter().flat_map(Manifest::tables) {
        let bytes = File::open(&table.path).and_then(|file| read_contents(&file));
        match bytes {
            Ok(Ok(_)) => {}
            Ok(Err(what)) => {
                let what = format!("{}: {what}", table.path.display());
                return Err(context.damaged("open", what));
            }
            Err(error) => return Err(context.file("open", &table.path, error)),
        }
    }
    Ok(manifest)
}

/// The tables in use; `None` if the directory has no list, which must then have no tables either.
fn read_list(dir: &Path, context: &FaultContext) -> Result<Option<Manifest>, StorageFault> {
    let current = dir.join("current");
    let named = match std::fs::read(&current) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return refuse_tables(dir, context).map(|()| None);
        }
        Err(error) => return Err(context.file("open", &current, error)),
    };
    let damaged =
        |path: &Path, what: &str| context.damaged("open", format!("{}: {what}", path.display()));
    if named.len() != 25 || named[24] != 0 {
        return Err(damaged(&current, "the file does not name a manifest"));
    }
    let number = u64_at(&named, 0);
    let list = dir.join(format!("v{number}"));
    let bytes = match std::fs::read(&list) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let what = format!("manifest {} is missing", list.display());
            return Err(damaged(&current, &what));
        }
        Err(error) => return Err(context.file("open", &list, error)),
    };
    if xxh3_128(&bytes) != u128_at(&named, 8) {
        let what = format!(
            "the manifest does not match the checksum in {}",
            current.display()
        );
        return Err(damaged(&list, &what));
    }
    parse_list(dir, number, &bytes)
        .map(Some)
        .ok_or_else(|| damaged(&list, "unknown manifest format"))
}

/// The number that a file name consists of, if it is written as the engine writes it.
pub(crate) fn number_in(name: &str) -> Option<u64> {
    let number: u64 = name.parse().ok()?;
    (number.to_string() == name).then_some(number)
}

/// The numbers of the table files in the engine's directory, listed or not.
pub(crate) fn table_numbers(dir: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in std::fs::read_dir(dir.join("tables"))? {
        numbers.extend(entry?.file_name().to_str().and_then(number_in));
    }
    Ok(numbers)
}

/// Tables without the list that names them must not be taken for an empty engine.
fn refuse_tables(dir: &Path, context: &FaultContext) -> Result<(), StorageFault> {
    match table_numbers(dir) {
        Ok(numbers) if numbers.is_empty() => Ok(()),
        Ok(_) => Err(context.damaged(
            "open",
            "SSTables without the `current` file that lists them",
        )),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(context.file("open", &dir.join("tables"), error)),
    }
}

/// The section `tables`: levels u8, runs u8, tables u32, then number u64, checksum type u8,
/// checksum u128, offset u64.
fn parse_list(dir: &Path, number: u64, bytes: &[u8]) -> Option<Manifest> {
    if bytes[section_of(bytes, b"format_version")?] != [FORMAT_VERSION] {
        return None;
    }
    let mut reader = &bytes[section_of(bytes, b"tables")?];
    let mut manifest = Manifest {
        number,
        ..Manifest::default()
    };
    let levels = usize::from(take(&mut reader, 1)?[0]);
    for runs in manifest.levels.get_mut(..levels)? {
        for _ in 0..take(&mut reader, 1)?[0] {
            let mut run = Vec::new();
            for _ in 0..u32::from_le_bytes(take(&mut reader, 4)?.try_into().ok()?) {
                let entry = take(&mut reader, 33)?;
                run.push(ListedTable {
                    path: dir.join("tables").join(u64_at(entry, 0).to_string()),
                    checksum: u128_at(entry, 9),
                    global_seqno: u64_at(entry, 25),
                });
            }
            runs.push(run);
        }
    }
    Some(manifest)
}

/// Where a section lies within the bytes of a whole file.
fn section_of(bytes: &[u8], name: &[u8]) -> Option<Range<usize>> {
    let (at, len) = section(&contents_of(bytes)?, name)?;
    let at = usize::try_from(at).ok()?;
    let end = at.checked_add(usize::try_from(len).ok()?)?;
    (end <= bytes.len()).then_some(at..end)
}

fn contents_of(bytes: &[u8]) -> Option<Vec<u8>> {
    let trailer = bytes.get(bytes.len().checked_sub(TRAILER_BYTES)?..)?;
    let at = usize::try_from(u64_at(trailer, 22)).ok()?;
    bytes
        .get(at..bytes.len() - TRAILER_BYTES)
        .map(<[u8]>::to_vec)
}

/// Position and length of a section.
fn section(contents: &[u8], name: &[u8]) -> Option<(u64, u64)> {
    let mut reader = contents.strip_prefix(CONTENTS_MAGIC)?;
    for _ in 0..u32::from_le_bytes(take(&mut reader, 4)?.try_into().ok()?) {
        let (at, len) = (
            u64_at(take(&mut reader, 8)?, 0),
            u64_at(take(&mut reader, 8)?, 0),
        );
        let count = u16::from_le_bytes(take(&mut reader, 2)?.try_into().ok()?);
        if take(&mut reader, usize::from(count))? == name {
            return Some((at, len));
        }
    }
    None
}

/// The table of contents of an open file, verified; the inner error says what is wrong with it.
fn read_contents(file: &File) -> std::io::Result<Result<Vec<u8>, String>> {
    let len = file.metadata()?.len();
    let Some(trailer_at) = len.checked_sub(TRAILER_BYTES as u64) else {
        return Ok(Err(format!("the file is truncated after {len} bytes")));
    };
    let mut trailer = [0; TRAILER_BYTES];
    file.read_exact_at(&mut trailer, trailer_at)?;
    if &trailer[..4] != TRAILER_MAGIC {
        return Ok(Err("invalid trailer".to_owned()));
    }
    let at = u64_at(&trailer, 22);
    let contents_bytes = trailer_at.checked_sub(at);
    let Some(count) = contents_bytes.filter(|bytes| *bytes <= CONTENTS_BYTES_MAX) else {
        return Ok(Err(
            "invalid table of contents offset in the trailer".to_owned()
        ));
    };
    let mut contents = vec![0; usize::try_from(count).expect("bounded just now")];
    file.read_exact_at(&mut contents, at)?;
    if xxh3_128(&contents) != u128_at(&trailer, 6) || !contents.starts_with(CONTENTS_MAGIC) {
        return Ok(Err(
            "its table of contents does not match its checksum".to_owned()
        ));
    }
    Ok(Ok(contents))
}

/// Reads a whole table, and returns how many bytes it has. `go_on` is called between steps; if it
/// returns false, the rest of the table counts as sound.
pub(crate) fn verify_table(
    table: &ListedTable,
    mut go_on: impl FnMut() -> bool,
) -> Result<u64, TableFault> {
    let corrupt = |what: String| TableFault::Corrupt(format!("{}: {what}", table.path.display()));
    let unreadable = |error: io::Error| corrupt(error.to_string());
    let mut file = File::open(&table.path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => unreadable(error),
        _ => TableFault::NotOpened(error),
    })?;
    let bytes = file.metadata().map_err(unreadable)?.len();
    let found = hash(&mut file, &mut go_on).map_err(unreadable)?;
    if found.is_none_or(|found| found == table.checksum)
        || short_write::explains(&mut file, table.checksum, go_on).map_err(unreadable)?
    {
        return Ok(bytes);
    }
    Err(corrupt(format!(
        "this SSTable of {bytes} bytes does not match its checksum"
    )))
}

/// The checksum of the rest of the file; `None` if `go_on` returned false.
fn hash(file: &mut File, mut go_on: impl FnMut() -> bool) -> io::Result<Option<u128>> {
    let mut hasher = Xxh3Default::new();
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match file.read(&mut chunk) {
            Ok(0) => return Ok(Some(hasher.digest128())),
            Ok(count) => hasher.update(&chunk[..count]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        if !go_on() {
            return Ok(None);
        }
    }
}

fn take<'a>(reader: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (head, rest) = reader.split_at_checked(count)?;
    *reader = rest;
    Some(head)
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("8 bytes"))
}

fn u128_at(bytes: &[u8], at: usize) -> u128 {
    u128::from_le_bytes(bytes[at..at + 16].try_into().expect("16 bytes"))
}

#[cfg(test)]
mod tests;
