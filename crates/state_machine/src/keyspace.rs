//! The key layout of the single ordered tree. The first byte of a key selects its key space:
//!
//! | space | key after the first byte | value |
//! |---|---|---|
//! | `0x01` sequences | collection id, u32 BE | the next value of the auto-increment field |
//! | | collection id, u32 BE · `c` | see [`crate::CappedWindow`] |
//! | | collection id, u32 BE · `r` | the next record id |
//! | `0x02` catalog | collection id, u32 BE | the collection's record |
//! | `0x03` documents | collection id, u32 BE · id part | the document, raw BSON |
//! | `0x04` index entries | index id, u32 BE · encoded fields [· id part] | see [`index_entry_value`] |
//! | `0x05` sessions | lsid | the session's record |
//! | `0x06` session details | lsid length u8 · lsid · u32 BE | results that outgrew the record |
//! | `0x07` dropped | kind · id, u32 BE | last key reclaimed, or empty |
//! | `0x08` counters | collection id, u32 BE | documents and bytes |
//! | `0x09` meta | name | next ids, applied position, cluster time, differing documents, commit parts |
//! | `0x0a` write journals | collection id, u32 BE [· slot, u16 BE] | see `write_journal` |
//! | `0x0b` commit parts | series, u32 BE · position, u32 BE | a part of an encoded commit |
//!
//! The *id part* of a document is the key encoding of its `_id` or its record id, u64 BE, depending
//! on the collection's [`crate::Layout`].
//!
//! Encoded fields and `_id`s of more than [`KEY_BYTES_MAX`] bytes are stored [`shortened`].
//!
//! Collection and index ids are never reused, so a drop only removes the id from the catalog; its
//! key range is reclaimed later. Counters are derived from the documents: an import recomputes
//! them.
//!
//! The snapshot export matches exhaustively on `KeySpace` and `MetaKey`, so a new space or meta key
//! does not compile until snapshots and backups handle it.
//!
//! Functions that scans in other crates call for every entry are `#[inline]`.

use std::borrow::Cow;
use std::ops::Bound;

use bson::RawBsonRef;
use document::key_encoding;
use sha2::{Digest, Sha256};

use crate::limits::KEY_BYTES_MAX;

/// Declares an enum of key bytes with `ALL`, the list of its variants in key order.
macro_rules! key_bytes {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $byte:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u8)]
        #[doc(hidden)]
        pub enum $name {
            $($variant = $byte,)+
        }

        impl $name {
            #[doc(hidden)]
            pub const ALL: &[$name] = &[$($name::$variant,)+];
        }

        const _: () = {
            let mut at = 1;
            while at < $name::ALL.len() {
                assert!(($name::ALL[at - 1] as u8) < $name::ALL[at] as u8, "declare in key order");
                at += 1;
            }
        };
    };
}

key_bytes! {
    /// The first byte of a key.
    KeySpace {
        Sequences = 0x01,
        Catalog = 0x02,
        Documents = 0x03,
        IndexEntries = 0x04,
        Sessions = 0x05,
        SessionDetails = 0x06,
        Dropped = 0x07,
        Counters = 0x08,
        Meta = 0x09,
        WriteJournals = 0x0a,
        CommitParts = 0x0b,
    }
}

key_bytes! {
    /// The second byte of a key in [`KeySpace::Meta`].
    MetaKey {
        Applied = b'a',
        Clock = b'c',
        Differences = b'd',
        NextIds = b'n',
        CommitParts = b'p',
    }
}

impl MetaKey {
    pub(crate) fn key(self) -> Vec<u8> {
        vec![KeySpace::Meta as u8, self as u8]
    }
}

/// Whether the key belongs to a declared key space or meta key, and so is included in exports.
pub(crate) fn is_declared(key: &[u8]) -> bool {
    match KeySpace::ALL
        .iter()
        .find(|it| key.starts_with(&[**it as u8]))
    {
        Some(KeySpace::Meta) => MetaKey::ALL.iter().any(|meta| meta.key() == key),
        space => space.is_some(),
    }
}

// The key space bytes as constants, for use in `match` patterns.
/// The first byte of the keys of catalog records.
pub const CATALOG: u8 = KeySpace::Catalog as u8;
/// The first byte of the keys of documents.
pub const DOCUMENTS: u8 = KeySpace::Documents as u8;
/// The first byte of the keys of index entries.
pub const INDEX_ENTRIES: u8 = KeySpace::IndexEntries as u8;
pub(crate) const SESSIONS: u8 = KeySpace::Sessions as u8;
/// The first byte of the keys of sessions' details.
pub const SESSION_DETAILS: u8 = KeySpace::SessionDetails as u8;
pub(crate) const DROPPED: u8 = KeySpace::Dropped as u8;
/// The first byte of the keys of collections' counts.
pub const COUNTERS: u8 = KeySpace::Counters as u8;

/// The length of a key prefix: the key space byte and an id.
pub const PREFIX_BYTES: usize = 5;

fn prefix(space: KeySpace, id: u32) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = id.to_be_bytes();
    [space as u8, a, b, c, d]
}

/// Whether encoded fields or an encoded `_id` are too long to be stored whole. Also true for a key
/// that is already [`shortened`].
#[inline]
pub fn is_long(encoded: &[u8]) -> bool {
    encoded.len() > KEY_BYTES_MAX
}

/// The stored form of encoded fields or an encoded `_id`: a long one becomes its first
/// [`KEY_BYTES_MAX`] bytes and the SHA-256 of the whole. That preserves equality, and preserves
/// order except among long keys that share those first bytes.
pub fn shortened(encoded: &[u8]) -> Cow<'_, [u8]> {
    if is_long(encoded) {
        Cow::Owned([&encoded[..KEY_BYTES_MAX], &Sha256::digest(encoded)[..]].concat())
    } else {
        Cow::Borrowed(encoded)
    }
}

/// Converts a full key to its stored form, by shortening the part after the prefix if it is long.
/// That part must be all encoded fields of an index, or an encoded `_id`.
pub fn stored_key(mut key: Vec<u8>) -> Vec<u8> {
    match shortened(id_part(&key)) {
        Cow::Borrowed(_) => key,
        Cow::Owned(short) => {
            key.truncate(PREFIX_BYTES);
            [key, short].concat()
        }
    }
}

/// The key prefix of a collection's documents.
pub fn documents_prefix(collection_id: u32) -> [u8; PREFIX_BYTES] {
    prefix(KeySpace::Documents, collection_id)
}

/// The bounds of the keys of a collection's documents.
pub fn documents_range(collection_id: u32) -> (Bound<Vec<u8>>, Bound<Vec<u8>>) {
    let prefix = documents_prefix(collection_id);
    (Bound::Included(prefix.to_vec()), prefix_end(&prefix))
}

/// The key of the document with this `_id` in a clustered collection.
pub fn document_key(collection_id: u32, id: RawBsonRef<'_>) -> Vec<u8> {
    let mut key = Vec::with_capacity(PREFIX_BYTES + 16);
    key.extend_from_slice(&documents_prefix(collection_id));
    key_encoding::encode(id, key_encoding::Direction::Ascending, &mut key);
    stored_key(key)
}

/// The key of the document with this record id.
pub fn record_key(collection_id: u32, record_id: u64) -> Vec<u8> {
    document_key_from_id_part(collection_id, &record_id.to_be_bytes())
}

/// The record id in a key of [`record_key`].
pub fn record_id(document_key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(id_part(document_key).try_into().ok()?))
}

/// The collection and the record id, if `key` has the form of a [`record_key`].
#[inline]
pub(crate) fn record_of(key: &[u8]) -> Option<(u32, u64)> {
    let ([space, collection_id @ ..], id) = key.split_first_chunk::<PREFIX_BYTES>()?;
    let record_id = u64::from_be_bytes(id.try_into().ok()?);
    (*space == KeySpace::Documents as u8).then(|| (u32::from_be_bytes(*collection_id), record_id))
}

/// The [`id_part`] of the document with this `_id` in a clustered collection.
pub fn id_part_of(id: RawBsonRef<'_>) -> Vec<u8> {
    let encoded = key_encoding::id_key(id);
    match shortened(&encoded) {
        Cow::Borrowed(_) => encoded,
        Cow::Owned(short) => short,
    }
}

/// The part of a document's key that identifies it within its collection.
#[inline]
pub fn id_part(document_key: &[u8]) -> &[u8] {
    document_key.get(PREFIX_BYTES..).unwrap_or_default()
}

/// The key prefix of an index's entries.
pub fn index_prefix(index_id: u32) -> [u8; PREFIX_BYTES] {
    prefix(KeySpace::IndexEntries, index_id)
}

/// The key of an index entry. `fields` is the concatenation of the encoded fields. `id` is the
/// [`id_part`] of the document's key; it is appended only for a non-unique index, in which several
/// documents may share the fields.
pub fn index_entry_key(index_id: u32, unique: bool, fields: &[u8], id: &[u8]) -> Vec<u8> {
    let id = if unique { &[][..] } else { id };
    let fields = shortened(fields);
    let mut key = Vec::with_capacity(PREFIX_BYTES + fields.len() + id.len());
    key.extend_from_slice(&index_prefix(index_id));
    key.extend_from_slice(&fields);
    key.extend_from_slice(id);
    key
}

/// Begins the value of a unique index's entry that has types. No [`id_part`] begins with this byte:
/// no key encoding does, and record ids count up from the bottom of their range.
const TYPES_MARK: u8 = 0xff;

/// The value of an index entry. `types` is [`crate::IndexEntry::entry_types`] of the document.
///
/// For a unique index the value is the [`id_part`], preceded by `TYPES_MARK`, the number of types
/// and the types if there are any. Otherwise it is the length (u16 BE) of the [`id_part`] that ends
/// the key, followed by the types.
pub fn index_entry_value(unique: bool, id: &[u8], types: &[u8]) -> Vec<u8> {
    if !unique {
        let length = u16::try_from(id.len()).expect("long `_id`s are shortened");
        [&length.to_be_bytes(), types].concat()
    } else if types.is_empty() {
        id.to_vec()
    } else {
        let count = u8::try_from(types.len()).expect("an index has at most 32 fields");
        [&[TYPES_MARK, count], types, id].concat()
    }
}

/// The [`id_part`] in the value of a unique index's entry; `None` if the value is malformed.
pub(crate) fn unique_entry_id(value: &[u8]) -> Option<&[u8]> {
    split_unique_value(value).map(|(_, id)| id)
}

#[inline]
fn split_unique_value(value: &[u8]) -> Option<(&[u8], &[u8])> {
    match value {
        [TYPES_MARK, count, rest @ ..] => rest.split_at_checked(usize::from(*count)),
        id => Some((&[], id)),
    }
}

/// A decoded index entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexEntryParts<'a> {
    /// The encoded fields, [`shortened`].
    pub fields: &'a [u8],
    /// The document's [`id_part`].
    pub id: &'a [u8],
    /// See [`crate::IndexEntry::entry_types`].
    pub types: &'a [u8],
}

/// Splits an index entry into its parts; `None` if it is malformed.
#[inline]
pub fn index_entry_parts<'a>(
    unique: bool,
    key: &'a [u8],
    value: &'a [u8],
) -> Option<IndexEntryParts<'a>> {
    let rest = key.get(PREFIX_BYTES..)?;
    let ((fields, id), types) = if unique {
        let (types, id) = split_unique_value(value)?;
        ((rest, id), types)
    } else {
        let (length, types) = value.split_first_chunk()?;
        let id_bytes = usize::from(u16::from_be_bytes(*length));
        (rest.split_at(rest.len().checked_sub(id_bytes)?), types)
    };
    Some(IndexEntryParts { fields, id, types })
}

/// The key of the document an entry points to.
#[inline]
pub fn document_key_from_id_part(collection_id: u32, id: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(PREFIX_BYTES + id.len());
    key.extend_from_slice(&documents_prefix(collection_id));
    key.extend_from_slice(id);
    key
}

/// The key of the document that a value in the map from `_id` to record id points to.
#[inline]
pub(crate) fn document_key_from_id_map(collection_id: u32, value: &[u8]) -> Vec<u8> {
    // A malformed value points to no document, which index validation reports.
    document_key_from_id_part(collection_id, unique_entry_id(value).unwrap_or(value))
}

/// The first 16 bytes as a big-endian number, padded with zeros. If these numbers differ for two
/// byte strings, they compare as the strings do.
pub(crate) fn head(bytes: &[u8]) -> u128 {
    let mut head = [0; 16];
    let length = bytes.len().min(head.len());
    head[..length].copy_from_slice(&bytes[..length]);
    u128::from_be_bytes(head)
}

/// The first key after all keys that start with `prefix`; unbounded if there is none.
pub fn prefix_end(prefix: &[u8]) -> Bound<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return Bound::Excluded(end);
        }
    }
    Bound::Unbounded
}

pub(crate) fn catalog_key(collection_id: u32) -> Vec<u8> {
    prefix(KeySpace::Catalog, collection_id).to_vec()
}

/// The key of a collection's auto-increment counter.
pub fn sequence_key(collection_id: u32) -> Vec<u8> {
    prefix(KeySpace::Sequences, collection_id).to_vec()
}

/// The key of a collection's next record id.
pub fn next_record_id_key(collection_id: u32) -> Vec<u8> {
    [&prefix(KeySpace::Sequences, collection_id)[..], b"r"].concat()
}

/// The key of a capped collection's window.
pub fn capped_window_key(collection_id: u32) -> Vec<u8> {
    [&prefix(KeySpace::Sequences, collection_id)[..], b"c"].concat()
}

pub(crate) fn counters_key(collection_id: u32) -> Vec<u8> {
    prefix(KeySpace::Counters, collection_id).to_vec()
}

/// The key of a write journal's head, and the prefix of its slots.
pub(crate) fn write_journal_prefix(collection_id: u32) -> [u8; PREFIX_BYTES] {
    prefix(KeySpace::WriteJournals, collection_id)
}

/// The key of a session's record.
pub fn session_key(lsid: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + lsid.len());
    key.push(SESSIONS);
    key.extend_from_slice(lsid);
    key
}

/// The key of one of the session's results that are stored outside its record.
pub(crate) fn session_detail_key(lsid: &[u8], sequence: u32) -> Vec<u8> {
    let mut key = Vec::with_capacity(6 + lsid.len());
    key.push(SESSION_DETAILS);
    key.push(lsid.len() as u8);
    key.extend_from_slice(lsid);
    key.extend_from_slice(&sequence.to_be_bytes());
    key
}

/// A dropped key range that awaits `Reclaim`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DroppedSpace {
    /// Documents and counters of a collection.
    Collection(u32),
    /// Entries of an index.
    Index(u32),
    /// The write journal of a collection.
    WriteJournal(u32),
    /// One series of commit parts.
    CommitParts(u32),
}

impl DroppedSpace {
    /// The prefix of all keys in the range.
    pub(crate) fn prefix(self) -> [u8; PREFIX_BYTES] {
        match self {
            DroppedSpace::Collection(id) => documents_prefix(id),
            DroppedSpace::Index(id) => index_prefix(id),
            DroppedSpace::WriteJournal(id) => write_journal_prefix(id),
            DroppedSpace::CommitParts(series) => prefix(KeySpace::CommitParts, series),
        }
    }
}

pub(crate) fn dropped_key(dropped: DroppedSpace) -> Vec<u8> {
    let (kind, id) = match dropped {
        DroppedSpace::Collection(id) => (0u8, id),
        DroppedSpace::Index(id) => (1u8, id),
        DroppedSpace::WriteJournal(id) => (2u8, id),
        DroppedSpace::CommitParts(series) => (3u8, series),
    };
    let mut key = vec![DROPPED, kind];
    key.extend_from_slice(&id.to_be_bytes());
    key
}

pub(crate) fn dropped_of_key(key: &[u8]) -> Option<DroppedSpace> {
    let [DROPPED, kind, id @ ..] = key else {
        return None;
    };
    let id = u32::from_be_bytes(id.try_into().ok()?);
    match kind {
        0 => Some(DroppedSpace::Collection(id)),
        1 => Some(DroppedSpace::Index(id)),
        2 => Some(DroppedSpace::WriteJournal(id)),
        3 => Some(DroppedSpace::CommitParts(id)),
        _ => None,
    }
}

pub(crate) fn commit_part_key(series: u32, position: u32) -> Vec<u8> {
    [
        &prefix(KeySpace::CommitParts, series)[..],
        &position.to_be_bytes(),
    ]
    .concat()
}

pub(crate) fn next_ids_key() -> Vec<u8> {
    MetaKey::NextIds.key()
}

/// The key of the applied position.
pub fn applied_key() -> Vec<u8> {
    MetaKey::Applied.key()
}

/// The collection or index id in a key; only meaningful in key spaces whose keys start with an id.
pub(crate) fn catalog_id(key: &[u8]) -> Option<u32> {
    let bytes: [u8; 4] = key.get(1..PREFIX_BYTES)?.try_into().ok()?;
    Some(u32::from_be_bytes(bytes))
}
