//! The key of a measurement, after its collection's prefix:
//!
//! ```text
//! series · time, i64 BE with the sign bit inverted · record id, u64 BE
//! ```
//!
//! The series is the key encoding of the meta value (null if it is missing), and empty in a
//! collection without a meta field. No series is a prefix of another. The record id is unique in
//! the collection, and stays the same when an update moves the measurement to another series.

use bson::spec::BinarySubtype;
use bson::{Binary, RawBson, RawBsonRef};
use document::key_encoding;
use sha2::{Digest, Sha256};

use crate::limits::KEY_BYTES_MAX;

/// An encoded meta value that is longer than this is truncated to this length and followed by the
/// SHA-256 of the whole value. The limit matters because every secondary index entry repeats the
/// series.
pub const SERIES_BYTES_MAX: usize = 256;

const _: () = assert!(SERIES_BYTES_MAX + 32 + 16 <= KEY_BYTES_MAX);

/// The parts of a measurement's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MeasurementKey<'a> {
    /// The encoded meta value, which is the same for all measurements of a series.
    pub series: &'a [u8],
    /// The measurement's time, in milliseconds since the epoch.
    pub time_ms: i64,
    /// Orders measurements with the same time by insertion.
    pub record_id: u64,
}

/// Identifies a measurement in write commands and their replies, in place of an `_id`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Candidate<'a> {
    /// The measurement with this key.
    At(MeasurementKey<'a>),
    /// In a reply: the measurement with this record id has been deleted or moved since the
    /// planner's search.
    Vanished(u64),
    /// The planner's search found nothing. An empty candidate list, in contrast, means that the
    /// planner has not searched.
    NoMatch,
}

impl<'a> MeasurementKey<'a> {
    /// Parses a document's storage key without its collection prefix.
    pub fn parse(id_part: &'a [u8]) -> Option<Self> {
        let (rest, record_id) = id_part.split_last_chunk()?;
        let (series, time) = rest.split_last_chunk()?;
        Some(MeasurementKey {
            series,
            time_ms: i64::from_be_bytes(*time) ^ i64::MIN,
            record_id: u64::from_be_bytes(*record_id),
        })
    }

    /// Encodes the document's storage key without its collection prefix.
    pub fn encode(&self) -> Vec<u8> {
        let time = (self.time_ms ^ i64::MIN).to_be_bytes();
        [self.series, &time, &self.record_id.to_be_bytes()].concat()
    }
}

impl<'a> Candidate<'a> {
    /// The inverse of `encode`. Any other value is an `_id` that was planned for an ordinary
    /// collection of the same name, and parses as `NoMatch`.
    pub fn parse(value: RawBsonRef<'a>) -> Self {
        match value {
            RawBsonRef::Binary(key) => {
                MeasurementKey::parse(key.bytes).map_or(Candidate::NoMatch, Candidate::At)
            }
            RawBsonRef::Int64(record_id) => Candidate::Vanished(record_id.cast_unsigned()),
            _ => Candidate::NoMatch,
        }
    }

    /// The BSON value that represents this candidate in a command or reply.
    pub fn encode(&self) -> RawBson {
        match self {
            Candidate::At(key) => RawBson::Binary(Binary {
                subtype: BinarySubtype::Generic,
                bytes: key.encode(),
            }),
            Candidate::Vanished(record_id) => RawBson::Int64(record_id.cast_signed()),
            Candidate::NoMatch => RawBson::Null,
        }
    }
}

/// Encodes a meta value as the series part of a key.
pub(super) fn series(meta: RawBsonRef<'_>) -> Vec<u8> {
    let encoded = key_encoding::id_key(meta);
    if encoded.len() <= SERIES_BYTES_MAX {
        return encoded;
    }
    [&encoded[..SERIES_BYTES_MAX], &Sha256::digest(&encoded)[..]].concat()
}
