//! The manifest, which lists the tables in use, and the file `current`, which names the manifest
//! (`docs/internals/file_format.md`, "Storage engine").
//!
//! Each change writes a whole manifest under a new name and takes effect by a rename of `current`.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_128;

use crate::engine::TableFormat;
use crate::files::{Fields, corrupt, in_file, put_key};
use crate::lsm::deleted_prefixes::DeletedPrefixes;
use crate::lsm::list::{TableList, Tier};
use crate::lsm::table::{Summary, TableId, TableStore};

pub(crate) mod format_3;

const CURRENT: &str = "current";
/// The temporary file that is renamed to `current`.
pub(crate) const CURRENT_NEW: &str = "current.new";
const MAGIC: &[u8; 8] = b"CSTORMAN";
const VERSION: u32 = 4;
/// The version of a manifest that lists a table with deltas.
const VERSION_DELTAS: u32 = 5;

/// The contents of a manifest.
#[derive(Debug)]
pub(crate) struct Manifest {
    pub number: u64,
    pub format: TableFormat,
    pub next_table_id: TableId,
    pub verification_cursor: TableId,
    /// The runs, newest first.
    pub runs: Vec<(Tier, Vec<ListedTable>)>,
    pub deleted: DeletedPrefixes,
}

#[derive(Debug)]
pub(crate) struct ListedTable {
    pub id: TableId,
    pub checksum: u128,
    /// The table's metadata; `None` in format 3, which keeps it only in the table's file.
    pub summary: Option<Summary>,
}

impl Manifest {
    pub fn tables(&self) -> impl Iterator<Item = &ListedTable> {
        self.runs.iter().flat_map(|(_, tables)| tables)
    }
}

pub(crate) fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("v{number}"))
}

/// Reads the current manifest; `None` if the directory has neither a manifest nor tables.
pub(crate) fn read(store: &TableStore) -> io::Result<Option<Manifest>> {
    let current = store.dir.join(CURRENT);
    let mut missing = None;
    loop {
        let (number, checksum) = match store.files.read(&current) {
            Ok(bytes) => parse_current(&bytes)
                .ok_or_else(|| in_file(&current, corrupt("the file does not name a manifest")))?,
            Err(error) if error.kind() == ErrorKind::NotFound => return reject_tables(store),
            Err(error) => return Err(in_file(&current, error)),
        };
        let path = path(&store.dir, number);
        let bytes = match store.files.read(&path) {
            Ok(bytes) => bytes,
            // A running engine may have just replaced the manifest, so read `current` again.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                if missing.replace(number) != Some(number) {
                    continue;
                }
                let what = format!("manifest {} is missing", path.display());
                return Err(in_file(&current, corrupt(what)));
            }
            Err(error) => return Err(in_file(&path, error)),
        };
        if xxh3_128(&bytes) != checksum {
            let what = format!(
                "the manifest does not match the checksum in {}",
                current.display()
            );
            return Err(in_file(&path, corrupt(what)));
        }
        return decode(number, &bytes)
            .map(Some)
            .map_err(|error| in_file(&path, error));
    }
}

/// The manifest number in `current`, if that file is readable.
pub(crate) fn current_number(store: &TableStore) -> Option<u64> {
    let bytes = store.files.read(&store.dir.join(CURRENT)).ok()?;
    parse_current(&bytes).map(|(number, _)| number)
}

/// Writes and syncs the new manifest. A restart ignores it until [`commit`] is called.
pub(crate) fn prepare(store: &TableStore, list: &TableList) -> io::Result<()> {
    let bytes = match list.format {
        TableFormat::Legacy => format_3::encode(list)?,
        TableFormat::Current => encode(list, store.next_id()),
    };
    prepare_encoded(store, list.number, &bytes)
}

/// [`prepare`] for a manifest that is already encoded.
pub(crate) fn prepare_encoded(store: &TableStore, number: u64, bytes: &[u8]) -> io::Result<()> {
    store.files.write_synced(&path(&store.dir, number), bytes)?;
    let current = [
        &number.to_le_bytes()[..],
        &xxh3_128(bytes).to_le_bytes(),
        &[0],
    ]
    .concat();
    store
        .files
        .write_synced(&store.dir.join(CURRENT_NEW), &current)?;
    store.files.sync_directory(&store.dir)
}

/// Makes the prepared manifest the current one, durably.
pub(crate) fn commit(store: &TableStore) -> io::Result<()> {
    let dir = &store.dir;
    store
        .files
        .replace(&dir.join(CURRENT_NEW), &dir.join(CURRENT))?;
    store.files.sync_directory(dir)
}

/// Parses a file name as a number, accepting only the canonical form that the engine writes.
pub(crate) fn number_in(name: &str) -> Option<u64> {
    let number: u64 = name.parse().ok()?;
    (number.to_string() == name).then_some(number)
}

/// Handles a missing `current` file: fails if the directory has tables, which must not be mistaken
/// for an empty engine.
fn reject_tables(store: &TableStore) -> io::Result<Option<Manifest>> {
    match store.files.list_directory(&store.tables_dir()) {
        Ok(entries) if entries.iter().any(|entry| number_in(&entry.name).is_some()) => Err(
            corrupt("SSTables without the `current` file that lists them"),
        ),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(None),
    }
}

fn parse_current(bytes: &[u8]) -> Option<(u64, u128)> {
    let mut fields = Fields(bytes);
    Some((fields.u64()?, fields.u128()?)).filter(|_| fields.0 == [0])
}

/// Encodes the list in format 4, or in format 5 if a table needs it.
pub(crate) fn encode(list: &TableList, next_table_id: TableId) -> Vec<u8> {
    let has_deltas = list.tables().any(|it| it.summary.has_deltas);
    let version = if has_deltas { VERSION_DELTAS } else { VERSION };
    let mut out = [&MAGIC[..], &version.to_le_bytes()].concat();
    out.extend(next_table_id.to_le_bytes());
    out.extend(list.verification_cursor.to_le_bytes());
    out.extend((list.runs.len() as u32).to_le_bytes());
    for run in &list.runs {
        out.push(run.tier as u8);
        out.extend((run.tables.len() as u32).to_le_bytes());
        for table in run.tables.iter() {
            let summary = &table.summary;
            out.extend(table.id().to_le_bytes());
            out.extend(table.checksum.to_le_bytes());
            let format = if summary.format == TableFormat::Legacy {
                3
            } else {
                4 + u8::from(summary.has_deltas)
            };
            out.extend([format, u8::from(summary.is_truncated)]);
            for number in [
                summary.file_bytes,
                summary.bytes,
                summary.entries,
                summary.tombstones,
            ] {
                out.extend(number.to_le_bytes());
            }
            put_key(&mut out, &summary.first);
            put_key(&mut out, &summary.last);
        }
    }
    out.extend((list.deleted.iter().len() as u32).to_le_bytes());
    for (prefix, version) in list.deleted.iter() {
        out.extend(version.to_le_bytes());
        put_key(&mut out, &prefix);
    }
    out
}

pub(crate) fn decode(number: u64, bytes: &[u8]) -> io::Result<Manifest> {
    let manifest = match bytes.strip_prefix(MAGIC).map(Fields) {
        None => format_3::decode(number, bytes),
        Some(mut fields) => match fields.u32() {
            Some(VERSION | VERSION_DELTAS) => decode_fields(number, fields),
            Some(newer) if newer > VERSION_DELTAS => {
                let what = format!("a newer release wrote the manifest, in format {newer}");
                return Err(io::Error::new(ErrorKind::Unsupported, what));
            }
            _ => None,
        },
    };
    let is_ordered = |manifest: &Manifest| {
        let runs = &manifest.runs;
        runs.is_sorted_by(|(newer, _), (older, _)| newer <= older && *newer != Tier::Last)
    };
    manifest
        .filter(is_ordered)
        .ok_or_else(|| corrupt("unknown manifest format"))
}

fn decode_fields(number: u64, mut fields: Fields<'_>) -> Option<Manifest> {
    let (next_table_id, verification_cursor) = (fields.u64()?, fields.u64()?);
    let runs = (0..fields.u32()?).map(|_| {
        let tier = *[Tier::Level0, Tier::Upper, Tier::Last].get(usize::from(fields.u8()?))?;
        let tables = (0..fields.u32()?).map(|_| decode_table(&mut fields));
        Some((tier, tables.collect::<Option<_>>()?))
    });
    let runs = runs.collect::<Option<_>>()?;
    let deleted = (0..fields.u32()?).map(|_| {
        let version = fields.u64()?;
        Some((fields.key()?.into(), version))
    });
    let deleted = deleted.collect::<Option<_>>()?;
    fields.0.is_empty().then_some(Manifest {
        number,
        format: TableFormat::Current,
        next_table_id,
        verification_cursor,
        runs,
        deleted,
    })
}

fn decode_table(fields: &mut Fields<'_>) -> Option<ListedTable> {
    let (id, checksum) = (fields.u64()?, fields.u128()?);
    let format = fields.u8()?;
    let summary = Some(Summary {
        has_deltas: format == 5,
        format: match format {
            3 => TableFormat::Legacy,
            4 | 5 => TableFormat::Current,
            _ => return None,
        },
        is_truncated: fields.u8()? != 0,
        file_bytes: fields.u64()?,
        bytes: fields.u64()?,
        entries: fields.u64()?,
        tombstones: fields.u64()?,
        first: fields.key()?.into(),
        last: fields.key()?.into(),
    });
    Some(ListedTable {
        id,
        checksum,
        summary,
    })
}
