//! Changing whether an index is unique.
//!
//! Unique and non-unique indexes lay out their entries differently, so such a change keeps a
//! *shadow*: the same entries in the other layout, under an index id of its own. Bounded commands
//! copy the entries in key order, and writes maintain the part that has been copied. To change the
//! layout, the index takes over the shadow's id, which costs the same for an index of any size.
//!
//! The shadow of a unique index exists only during `forceNonUnique`. The shadow of a non-unique
//! index is kept while `prepareUnique` is set: it answers "does a document have this key?" with a
//! point lookup, whereas a scan of the index would step over the tombstones of all documents that
//! once had the key. This shadow is laid out as a unique index, except that *shared keys*, which
//! several documents have, use the following entries:
//!
//! | key after the shadow's prefix | value |
//! |---|---|
//! | encoded fields | empty |
//! | encoded fields · `0x00` | [`Holders`] |
//! | nothing | the number of shared keys, u64 BE |

use bson::RawDocumentBuf;
use bson::raw::{CStr, cstr};
use document::Edition;

use super::{IndexEntry, IndexKind};
use crate::error::cannot_create;
use crate::{CommandError, keyspace};

pub(super) const PREPARE: &str = "prepareUnique";

/// A copy of an index's entries in the opposite (unique or non-unique) layout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Shadow {
    /// The id under which the copy is stored, from the same sequence as index ids.
    pub(crate) id: u32,
    pub(crate) state: ShadowState,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ShadowState {
    /// The index's entries have been copied up to and including the key `last`, which is initially
    /// empty.
    Copying {
        last: Vec<u8>,
    },
    Complete,
}

impl Shadow {
    /// An empty shadow. `is_complete` may be true only if the index is empty too.
    pub(crate) fn new(id: u32, is_complete: bool) -> Shadow {
        let state = if is_complete {
            ShadowState::Complete
        } else {
            ShadowState::Copying { last: Vec::new() }
        };
        Shadow { id, state }
    }

    /// Whether writes to the index entry at `key` must be mirrored in this shadow.
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        match &self.state {
            ShadowState::Copying { last } => key <= last.as_slice(),
            ShadowState::Complete => true,
        }
    }

    /// The shadow's key for `fields` in the unique layout. `fields` must be in their stored form.
    pub(crate) fn key(&self, fields: &[u8]) -> Vec<u8> {
        [&keyspace::index_prefix(self.id)[..], fields].concat()
    }

    /// The key of the [`Holders`] of `fields`. It cannot collide with another key, because the
    /// encoding of fields is prefix-free.
    pub(crate) fn holders_key(&self, fields: &[u8]) -> Vec<u8> {
        [&keyspace::index_prefix(self.id)[..], fields, &[0]].concat()
    }

    /// The key that stores the number of shared keys. It is absent if that number is 0.
    pub(crate) fn shared_count_key(&self) -> Vec<u8> {
        self.key(&[])
    }
}

/// The set of documents that have the same index key, in constant space: their count (u64 BE), then
/// the XOR of their id parts (their storage keys without the prefix). Each id part is preceded by
/// its length (u16 BE), and the XOR is stored without trailing zeros. When only one document is
/// left, the XOR yields its id part.
#[derive(Debug, Default)]
pub(crate) struct Holders {
    count: u64,
    xor: Vec<u8>,
}

impl Holders {
    pub(crate) fn decode(bytes: &[u8]) -> Option<Holders> {
        let (count, xor) = bytes.split_first_chunk()?;
        Some(Holders {
            count: u64::from_be_bytes(*count),
            xor: xor.to_vec(),
        })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        [&self.count.to_be_bytes()[..], &self.xor].concat()
    }

    pub(crate) fn add(&mut self, id: &[u8]) {
        self.count = self.count.saturating_add(1);
        self.toggle(id);
    }

    pub(crate) fn remove(&mut self, id: &[u8]) {
        self.count = self.count.saturating_sub(1);
        self.toggle(id);
    }

    pub(crate) fn are_several(&self) -> bool {
        self.count > 1
    }

    /// The value of the key's entry in the unique layout: the document's id part if there is
    /// exactly one document, and empty if there are several. `None` if no document has the key.
    pub(crate) fn entry_value(&self) -> Option<Vec<u8>> {
        match self.count {
            0 => None,
            1 => {
                let byte = |at: usize| self.xor.get(at).copied().unwrap_or(0);
                let length = usize::from(u16::from_be_bytes([byte(0), byte(1)]));
                Some((2..2 + length).map(byte).collect())
            }
            _ => Some(Vec::new()),
        }
    }

    fn toggle(&mut self, id: &[u8]) {
        let length = u16::try_from(id.len()).expect("long `_id`s are shortened");
        self.xor.resize(self.xor.len().max(2 + id.len()), 0);
        let bytes = length.to_be_bytes().into_iter().chain(id.iter().copied());
        for (sum, byte) in self.xor.iter_mut().zip(bytes) {
            *sum ^= byte;
        }
        while self.xor.last() == Some(&0) {
            self.xor.pop();
        }
    }
}

impl IndexKind {
    /// Rejects `prepareUnique` in the specification of an index of this kind.
    pub(super) fn check_prepare_unique(&self, unique: bool) -> Result<(), CommandError> {
        if unique {
            return Err(cannot_create(
                "cannot create an index with the 'unique' option and the 'prepareUnique' option",
            ));
        }
        self.check_shadow()
    }

    /// Rejects the index types that cannot have a shadow, because their keys are not plain document
    /// values. The keys of a text index even differ between the two layouts.
    pub(crate) fn check_shadow(&self) -> Result<(), CommandError> {
        match self {
            IndexKind::Ordered | IndexKind::Hashed { .. } | IndexKind::Wildcard(_) => Ok(()),
            _ => Err(CommandError::NotSupported {
                what: "changing the uniqueness of this type of index".to_owned(),
            }),
        }
    }
}

impl IndexEntry {
    /// Whether the specification has `prepareUnique`.
    pub fn prepares_unique(&self) -> bool {
        self.spec.get_bool(PREPARE).unwrap_or(false)
    }

    /// Checks that this non-unique index may be converted to a unique one. Does not check for
    /// duplicates.
    pub fn check_unique_conversion(&self) -> Result<(), CommandError> {
        if self.enforcing_shadow().is_none() {
            let message =
                "Cannot make index unique with 'prepareUnique=false'. Run collMod to set it first.";
            return Err(CommandError::InvalidOptions {
                message: message.to_owned(),
            });
        }
        self.kind.check_options(true, false, Edition::Third)
    }

    /// The shadow, if it is complete. `prepareUnique` uses it to reject new duplicates.
    pub(crate) fn enforcing_shadow(&self) -> Option<&Shadow> {
        let shadow = self.shadow.as_ref()?;
        (shadow.state == ShadowState::Complete).then_some(shadow)
    }

    /// The id of the shadow, if there is one.
    pub fn shadow_id(&self) -> Option<u32> {
        self.shadow.as_ref().map(|shadow| shadow.id)
    }

    /// The ids that still need `IndexBuildChunk` commands: first the index's own, then its
    /// shadow's. A conversion has the id of the entries per series.
    pub(crate) fn unfinished_ids(&self) -> impl Iterator<Item = u32> + use<> {
        let own = (!self.is_ready()).then_some(self.id);
        let shadow = self.shadow_id();
        own.into_iter()
            .chain(shadow.filter(|_| self.enforcing_shadow().is_none()))
            .chain(self.converted().and(self.series_id()))
    }

    /// Sets `prepareUnique` and the shadow, or clears both if `shadow` is `None`.
    pub(crate) fn with_prepare_unique(self, shadow: Option<Shadow>) -> IndexEntry {
        IndexEntry {
            spec: with_flag(&self.spec, cstr!("prepareUnique"), shadow.is_some()),
            shadow,
            ..self
        }
    }

    /// Toggles `unique`, and adopts the entries of the shadow `shadow_id` as the index's own.
    /// Those have no types, because `Holders` could not keep them.
    pub(crate) fn into_other_layout(self, shadow_id: u32) -> IndexEntry {
        let index = self.with_prepare_unique(None);
        IndexEntry {
            id: shadow_id,
            unique: !index.unique,
            types: super::StoredTypes::None,
            spec: with_flag(&index.spec, cstr!("unique"), !index.unique),
            ..index
        }
    }
}

/// A copy of `spec` with `option: true` if `is_set`, and otherwise without the option set.
fn with_flag(spec: &RawDocumentBuf, option: &CStr, is_set: bool) -> RawDocumentBuf {
    if spec.get_bool(option.as_str()).unwrap_or(false) == is_set {
        return spec.clone();
    }
    let mut changed = RawDocumentBuf::new();
    for (name, value) in spec.iter().flatten() {
        if name.as_str() != option.as_str() {
            changed.append(name, value);
        }
    }
    if is_set {
        changed.append(option, true);
    }
    changed
}
