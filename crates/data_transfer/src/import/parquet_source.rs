//! Streams documents from a Parquet file, or from the files of a directory, one at a time. Errors
//! name the row, counted from 1 in its file.

use std::collections::BTreeSet;
use std::fs::File;

use bson::{Bson, Document};
use jiff::{Timestamp, civil};
use parquet_files::{Error, Nulls, Reader};

use super::input::Input;
use super::parquet_directory::{Directory, Part, is_in_partition};
use super::partition_values::KeyType;
use super::{ImportOptions, SourceError, Take};
use crate::progress::TransferProgress;

/// Passes each document to `take`, and returns warnings for the user.
pub(super) fn read(
    args: &ImportOptions,
    input: &Input,
    progress: &TransferProgress,
    take: Take<'_>,
) -> Result<Vec<String>, SourceError> {
    let nulls = if args.ignore_blanks {
        Nulls::Omit
    } else {
        Nulls::Keep
    };
    let Some(directory) = &input.directory else {
        let mut reader = Reader::open(input.file.try_clone()?, nulls).map_err(invalid)?;
        if args.file().is_some_and(is_in_partition) {
            reader.mark_as_part();
        }
        return read_file(reader, input.length, progress, take);
    };
    // The files usually have the same notices.
    let mut notices = BTreeSet::new();
    for part in &directory.parts {
        let read = read_part(directory, part, nulls, progress, take);
        notices.extend(read.map_err(|error| located(error, part.path.display()))?);
    }
    let examples = directory.examples.iter();
    notices.extend(examples.map(|(notice, path)| format!("{notice} (example: {path:?})")));
    notices.extend(directory.outer_keys.iter().map(|key| {
        format!(
            "partition key {key:?} adds no field, because only the names below the imported \
             directory do"
        )
    }));
    Ok(notices.into_iter().collect())
}

/// Reads one file of a directory, and adds its partition keys to each document.
fn read_part(
    directory: &Directory,
    part: &Part,
    nulls: Nulls,
    progress: &TransferProgress,
    take: Take<'_>,
) -> Result<Vec<String>, SourceError> {
    let mut fields = Vec::new();
    for (key, text) in &part.keys {
        let value = text.as_ref().and_then(|it| directory.types[key].parse(it));
        if value.is_some() || nulls == Nulls::Keep {
            fields.push((key, text.as_deref(), value.unwrap_or(Bson::Null)));
        }
    }
    let (mut added, mut overridden) = (BTreeSet::new(), BTreeSet::new());
    let mut extend = |mut document: Document| {
        for (key, text, value) in &fields {
            // Polars keeps the keys as columns too, with their exact types.
            match document.get(key) {
                Some(column) if differs(column, *text) => _ = overridden.insert(*key),
                Some(_) => {}
                None => {
                    document.insert(*key, value.clone());
                    added.insert(*key);
                }
            }
        }
        take(document)
    };
    let file = File::open(directory.root.join(&part.path))?;
    let mut reader = Reader::open(file, nulls).map_err(invalid)?;
    if directory.parts.len() > 1 || !directory.outer_keys.is_empty() {
        reader.mark_as_part();
    }
    let mut notices = read_file(reader, part.length, progress, &mut extend)?;
    notices.extend(added.into_iter().map(|key| {
        let name = directory.types[key].name();
        format!("partition key {key:?}: the directory names become {name}")
    }));
    notices.extend(overridden.into_iter().map(|key| {
        format!("partition key {key:?}: a column of that name has other values, which are kept")
    }));
    Ok(notices)
}

/// Whether a column's value contradicts a directory name. Other types have many spellings.
fn differs(column: &Bson, text: Option<&str>) -> bool {
    let integer = || text.and_then(|text| text.parse::<i64>().ok());
    match column {
        Bson::Null => text.is_some(),
        Bson::String(it) => it != text.unwrap_or_default(),
        Bson::Int32(it) => integer() != Some((*it).into()),
        Bson::Int64(it) => integer() != Some(*it),
        Bson::Double(it) => {
            // The name can have the precision of a 32-bit float.
            let named = text.and_then(|text| text.parse::<f64>().ok());
            named.is_none_or(|named| named as f32 != *it as f32 && !(named.is_nan() && it.is_nan()))
        }
        Bson::Boolean(_) => text.and_then(|it| KeyType::Boolean.parse(it)).as_ref() != Some(column),
        Bson::DateTime(it) => text.and_then(milliseconds) != Some(it.timestamp_millis()),
        _ => false,
    }
}

/// Parses a date with an optional time and offset, to milliseconds since 1970.
fn milliseconds(text: &str) -> Option<i64> {
    if let Ok(instant) = text.parse::<Timestamp>() {
        return Some(instant.as_millisecond());
    }
    // A `Timestamp` cannot hold the last day of 9999.
    let clock: civil::DateTime = text.parse().ok()?;
    let elapsed = clock.duration_since(civil::date(1970, 1, 1).into());
    elapsed.as_millis().try_into().ok()
}

fn read_file(
    mut reader: Reader,
    length: u64,
    progress: &TransferProgress,
    take: Take<'_>,
) -> Result<Vec<String>, SourceError> {
    let (mut row, mut reported_bytes) = (0_u64, 0);
    while let Some(document) = reader.next_document().map_err(invalid)? {
        row += 1;
        take(document).map_err(|error| located(error, format_args!("row {row}")))?;
        // The progress bar counts bytes, but a row has no single file offset, so estimate one from
        // the share of rows read.
        let bytes = (length as f64 * (row as f64 / reader.rows() as f64)) as u64;
        if bytes > reported_bytes {
            progress.add(bytes - reported_bytes);
            reported_bytes = bytes;
        }
    }
    Ok(reader.notices())
}

fn invalid(error: Error) -> SourceError {
    SourceError::Input(error.to_string())
}

fn located(error: SourceError, place: impl std::fmt::Display) -> SourceError {
    match error {
        SourceError::Input(reason) => SourceError::Input(format!("{place}: {reason}")),
        sending => sending,
    }
}
