//! MongoDB's time series during an oplog replay.
//!
//! MongoDB logs changes to buckets, but this server stores measurements, which have no unique key.
//! So the dumped buckets and the writes to them wait in temporary files until the oplog ends, and
//! only the final state of each bucket is unpacked. Memory holds a file offset for each write, and
//! nothing for a bucket that the oplog does not name.

mod indexes;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};

use bson::{Bson, Document, RawDocument, RawDocumentBuf, doc, oid::ObjectId};
use state_machine::Namespace;
use state_machine::catalog::time_series::BUCKETS_PREFIX;

use super::diff;
use crate::TransferError;

/// The buckets of all time series.
pub(super) struct TimeSeries {
    /// The position in `all` of the series that currently has each name.
    by_name: BTreeMap<Namespace, usize>,
    all: Vec<Series>,
    /// Each dumped bucket, after the position of its series.
    dumped: File,
    dumped_count: u64,
    /// The `o` field of each insert and update.
    writes: File,
}

#[derive(Default)]
struct Series {
    /// `None` if neither the dump nor the oplog defines the series.
    options: Option<Document>,
    changed: BTreeMap<ObjectId, Changes>,
}

/// The writes to one bucket, as offsets in `TimeSeries::writes`.
#[derive(Default)]
struct Changes {
    base: Base,
    diffs: Vec<u64>,
}

#[derive(Default)]
enum Base {
    #[default]
    Dumped,
    Written(u64),
    Deleted,
}

/// The measurements of a bucket, or the reason why they cannot be restored.
pub(super) type Unpacked = Result<Vec<RawDocumentBuf>, String>;

impl TimeSeries {
    pub fn new() -> Result<TimeSeries, TransferError> {
        Ok(TimeSeries {
            by_name: BTreeMap::new(),
            all: Vec::new(),
            dumped: tempfile::tempfile().map_err(unbuffered)?,
            dumped_count: 0,
            writes: tempfile::tempfile().map_err(unbuffered)?,
        })
    }

    /// Starts an empty series under this name, and returns its number.
    pub fn create(&mut self, name: Namespace, options: Option<Document>) -> usize {
        self.by_name.insert(name, self.all.len());
        self.all.push(Series {
            options,
            ..Series::default()
        });
        self.all.len() - 1
    }

    /// Stores a bucket of the dump.
    pub fn add_dumped(&mut self, series: usize, bucket: &RawDocument) -> Result<(), TransferError> {
        self.dumped_count += 1;
        let record = [&series.to_le_bytes()[..], bucket.as_bytes()].concat();
        self.dumped.write_all(&record).map_err(unbuffered)
    }

    /// Stores a write to a bucket. `object` is the new bucket or a diff, and `None` for a delete.
    pub fn add_write(
        &mut self,
        name: Namespace,
        id: ObjectId,
        object: Option<&RawDocument>,
    ) -> Result<(), TransferError> {
        let known = self.by_name.get(&name).copied();
        let series = known.unwrap_or_else(|| self.create(name, None));
        let changes = self.all[series].changed.entry(id).or_default();
        let mut base = Base::Deleted;
        if let Some(object) = object {
            let offset = self.writes.stream_position().map_err(unbuffered)?;
            self.writes
                .write_all(object.as_bytes())
                .map_err(unbuffered)?;
            if object.get_object_id("_id").is_err() {
                changes.diffs.push(offset);
                return Ok(());
            }
            base = Base::Written(offset);
        }
        *changes = Changes {
            base,
            diffs: Vec::new(),
        };
        Ok(())
    }

    /// Follows the command `verb` on the buckets of `name`, and returns the equivalent command on
    /// the series; `None` if the series is not defined.
    pub fn follow(&mut self, name: Namespace, verb: &str, mut body: Document) -> Option<Document> {
        body.remove(verb);
        let mut command = doc! { verb: &*name.collection };
        if verb == "create" {
            for of_buckets in ["validator", "clusteredIndex"] {
                body.remove(of_buckets);
            }
            self.create(name, Some(body.clone()));
        } else if verb == "drop" {
            self.by_name.remove(&name);
        } else {
            let options = self.all[*self.by_name.get(&name)?].options.as_ref()?;
            let convert = |index: &mut Document| {
                indexes::convert(index, meta_field(options).unwrap_or("meta"));
                indexes::match_default_index(index, options);
            };
            match body.get_array_mut("indexes") {
                Ok(listed) => listed
                    .iter_mut()
                    .filter_map(Bson::as_document_mut)
                    .for_each(convert),
                Err(_) => convert(&mut body),
            }
        }
        command.extend(body);
        Some(command)
    }

    /// Follows the rename with which `$out` replaces a series. The server cannot rename one, but
    /// has no measurements yet, so this returns commands that create it again.
    pub fn rename(&mut self, from: &Namespace, to: &Namespace) -> Option<[Document; 3]> {
        let series = self.by_name.remove(from)?;
        self.by_name.insert(to.clone(), series);
        let mut create = doc! { "create": &*to.collection };
        create.extend(self.all[series].options.clone()?);
        Some([
            doc! { "drop": &*from.collection },
            doc! { "drop": &*to.collection },
            create,
        ])
    }

    pub fn drop_database(&mut self, database: &str) {
        self.by_name.retain(|name, _| name.database != database);
    }

    /// The series that exist now.
    pub fn names(&self) -> Vec<Namespace> {
        self.by_name.keys().cloned().collect()
    }

    /// Passes each bucket's final state to `take`, with its series' position in [`Self::names`].
    pub fn unpack(
        mut self,
        mut take: impl FnMut(usize, Unpacked) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        let positions: BTreeMap<usize, usize> = self.by_name.values().copied().zip(0..).collect();
        self.dumped.rewind().map_err(unbuffered)?;
        for _ in 0..self.dumped_count {
            let mut number = [0; size_of::<usize>()];
            self.dumped.read_exact(&mut number).map_err(unbuffered)?;
            let number = usize::from_le_bytes(number);
            let bucket = read_document(&self.dumped).map_err(unbuffered)?;
            if let Some(position) = positions.get(&number) {
                let id = bucket.get_object_id("_id").ok();
                let changes = id.and_then(|id| self.all[number].changed.remove(&id));
                take(
                    *position,
                    self.measurements(number, Some(bucket), changes.unwrap_or_default()),
                )?;
            }
        }
        for (number, position) in positions {
            for changes in std::mem::take(&mut self.all[number].changed).into_values() {
                take(position, self.measurements(number, None, changes))?;
            }
        }
        Ok(())
    }

    fn measurements(
        &self,
        series: usize,
        dumped: Option<RawDocumentBuf>,
        changes: Changes,
    ) -> Unpacked {
        let options = self.all[series].options.as_ref();
        let options = options.ok_or("the oplog writes to a time series that the dump lacks")?;
        let read = |offset| {
            let moved = (&self.writes).seek(SeekFrom::Start(offset));
            let object = moved.and_then(|_| read_document(&self.writes));
            object.map_err(|error| unbuffered(error).to_string())
        };
        let mut bucket = match changes.base {
            Base::Dumped => dumped.ok_or("the oplog updates a bucket that the dump lacks")?,
            Base::Written(offset) => read(offset)?,
            Base::Deleted => return Ok(Vec::new()),
        };
        if !changes.diffs.is_empty() {
            let invalid = |error: bson::error::Error| error.to_string();
            let mut updated = Document::try_from(bucket).map_err(invalid)?;
            for offset in changes.diffs {
                let update = Document::try_from(read(offset)?).map_err(invalid)?;
                let applied =
                    diff::apply(&mut updated, update.get_document("diff").map_err(invalid)?);
                applied.ok_or("the oplog has an unrecognized update of a bucket")?;
            }
            bucket = RawDocumentBuf::try_from(&updated).map_err(invalid)?;
        }
        requests::unpack_bucket(&bucket, meta_field(options)).map_err(|error| error.to_string())
    }
}

/// The series `DB.NAME`, if the namespace is `DB.system.buckets.NAME`.
pub(super) fn series_of(namespace: &str) -> Option<Namespace> {
    let (database, collection) = namespace.split_once('.')?;
    Some(Namespace::new(
        database,
        collection.strip_prefix(BUCKETS_PREFIX)?,
    ))
}

fn meta_field(options: &Document) -> Option<&str> {
    options
        .get_document("timeseries")
        .ok()?
        .get_str("metaField")
        .ok()
}

fn read_document(file: &File) -> io::Result<RawDocumentBuf> {
    RawDocumentBuf::from_reader(file).map_err(io::Error::other)
}

fn unbuffered(error: io::Error) -> TransferError {
    TransferError::Failed(format!(
        "cannot buffer the time series in {}: {error}; set TMPDIR to use another directory",
        std::env::temp_dir().display()
    ))
}
