//! Capped collections: their limits, and the replicated record of how much they hold.
//!
//! Eviction must be the same on every member, so it cannot use the collection's counters, which
//! live in memory. Every write to a capped collection updates its [`CappedWindow`] instead:
//!
//! ```text
//! version u8 · head u64 · documents u64 · bytes u64
//! ```

use bson::raw::{CStr, cstr};
use bson::{RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use document::DocumentError;
use storage_engine::{Slice, StorageFault};

use super::{CollectionEntry, Layout, damaged};
use crate::error::CommandError;
use crate::fields::{DecodeError, Input, Output};
use crate::keyspace;

const VERSION: u8 = 1;

/// The largest `size`: 1 PiB, as in MongoDB.
const BYTES_MAX: i64 = 1 << 50;
/// The largest `max`. MongoDB also reports this value to mean "no limit".
const DOCUMENTS_MAX: i64 = i32::MAX as i64;

/// The limits of a capped collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cap {
    /// `size`: the maximum total BSON size of the documents.
    pub bytes: u64,
    /// `max`: the maximum number of documents.
    pub documents: Option<u64>,
}

impl Cap {
    /// Validates a client's `size` option and returns its stored form. `field` names the option in
    /// the error.
    pub fn size_option(field: &str, size: i64) -> Result<RawBson, DocumentError> {
        match size {
            ..1 => Err(out_of_range(field, ">= 1", size)),
            1..=BYTES_MAX => Ok(narrowest(size)),
            _ => Err(out_of_range(field, &format!("<= {BYTES_MAX}"), size)),
        }
    }

    /// Like [`Cap::size_option`] for `max`, where zero and less mean no limit.
    pub fn max_option(field: &str, max: i64) -> Result<RawBson, DocumentError> {
        match max {
            ..1 => Ok(narrowest(DOCUMENTS_MAX)),
            1..=DOCUMENTS_MAX => Ok(narrowest(max)),
            _ => Err(out_of_range(field, "< 2147483648", max)),
        }
    }

    /// Converts the options `after` to the field names of `collMod`, omitting the limits that are
    /// unchanged from `before`.
    pub fn as_coll_mod(after: &RawDocument, before: &RawDocument) -> RawDocumentBuf {
        let mut fields = RawDocumentBuf::new();
        for (name, value) in after.iter().flatten() {
            let name: &CStr = match name.as_str() {
                "capped" => continue,
                "size" | "max" if before.get(name).ok().flatten() == Some(value) => continue,
                "size" => cstr!("cappedSize"),
                "max" => cstr!("cappedMax"),
                _ => name,
            };
            fields.append(name, value);
        }
        fields
    }

    pub(crate) fn of_options(options: &RawDocument) -> Option<Cap> {
        options.get_bool("capped").ok().filter(|capped| *capped)?;
        Some(Cap {
            bytes: positive(options, "size")?,
            documents: positive(options, "max"),
        })
    }

    /// Validates the capped options of a new collection, given all of its options.
    pub(crate) fn check_options(options: &RawDocument) -> Result<(), CommandError> {
        let has = |name| matches!(options.get(name), Ok(Some(_)));
        let message = match Cap::of_options(options) {
            None if has_any_option(options) => "a capped collection requires a positive 'size'",
            Some(cap) if has("max") && cap.documents.is_none() => "'max' must be positive",
            Some(_) if has("clusteredIndex") || has("viewOn") || has("timeseries") => {
                "a view, a time series or a clustered collection cannot be capped"
            }
            _ => return Ok(()),
        };
        let message = message.to_owned();
        Err(CommandError::InvalidOptions { message })
    }

    /// Rejects a `collMod` that changes a capped option, unless the collection is capped both
    /// before and after. `options` are the options with `changes` applied.
    pub(crate) fn check_change(
        collection: &CollectionEntry,
        changes: &RawDocument,
        options: &RawDocument,
    ) -> Result<(), CommandError> {
        if has_any_option(changes) && collection.cap().and(Cap::of_options(options)).is_none() {
            let message = "Collection must be capped.".to_owned();
            return Err(CommandError::InvalidOptions { message });
        }
        Ok(())
    }

    /// Whether a collection of this size exceeds the cap, so that its oldest document must be
    /// evicted. The newest document is always kept, even if it alone exceeds the size.
    pub fn is_exceeded_by(&self, documents: u64, bytes: u64) -> bool {
        documents > 1 && (bytes > self.bytes || self.documents.is_some_and(|max| documents > max))
    }
}

/// The start position and size of a capped collection's contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CappedWindow {
    /// A lower bound on the documents' record ids. Scans start here, to skip the tombstones of
    /// evicted documents.
    pub head: u64,
    /// The number of documents.
    pub documents: u64,
    /// The total BSON size of the documents.
    pub bytes: u64,
}

impl CappedWindow {
    /// Reads the window of a capped collection.
    pub fn read(
        collection_id: u32,
        read: impl Fn(&[u8]) -> Result<Option<Slice>, StorageFault>,
    ) -> Result<CappedWindow, StorageFault> {
        match read(&keyspace::capped_window_key(collection_id))? {
            Some(stored) => CappedWindow::decode(&stored)
                .map_err(|error| damaged("reading the size of a capped collection", error)),
            None => Ok(CappedWindow {
                head: 1,
                documents: 0,
                bytes: 0,
            }),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut output = Output::with_capacity(25);
        output.u8(VERSION);
        output.u64(self.head);
        output.u64(self.documents);
        output.u64(self.bytes);
        output.bytes
    }

    fn decode(bytes: &[u8]) -> Result<CappedWindow, DecodeError> {
        let mut input = Input::of_version(bytes, VERSION)?;
        let window = CappedWindow {
            head: input.u64("head")?,
            documents: input.u64("documents")?,
            bytes: input.u64("bytes")?,
        };
        input.finish()?;
        Ok(window)
    }
}

impl CollectionEntry {
    /// The collection's limits, if it is capped. Log entries before the third edition stored the
    /// capped options on clustered collections, where they have no effect.
    #[inline]
    pub fn cap(&self) -> Option<Cap> {
        self.rules.cap.filter(|_| self.layout != Layout::Clustered)
    }

    /// The key at which a scan of its documents starts.
    pub fn scan_start(
        &self,
        read: impl Fn(&[u8]) -> Result<Option<Slice>, StorageFault>,
    ) -> Result<Vec<u8>, StorageFault> {
        Ok(match self.cap() {
            Some(_) => keyspace::record_key(self.id, CappedWindow::read(self.id, read)?.head),
            None => keyspace::documents_prefix(self.id).to_vec(),
        })
    }
}

fn has_any_option(options: &RawDocument) -> bool {
    let has = |name| matches!(options.get(name), Ok(Some(_)));
    ["capped", "size", "max"].into_iter().any(has)
}

fn positive(options: &RawDocument, name: &str) -> Option<u64> {
    let number = match options.get(name).ok()?? {
        RawBsonRef::Int32(number) => i64::from(number),
        RawBsonRef::Int64(number) => number,
        _ => return None,
    };
    u64::try_from(number).ok().filter(|number| *number > 0)
}

fn narrowest(number: i64) -> RawBson {
    i32::try_from(number).map_or(RawBson::Int64(number), RawBson::Int32)
}

fn out_of_range(field: &str, range: &str, value: i64) -> DocumentError {
    DocumentError::bad_value(format!(
        "BSON field '{field}' value must be {range}, actual value '{value}'"
    ))
}
