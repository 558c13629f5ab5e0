//! Changing whether an index is unique.
//!
//! Unique and non-unique indexes lay out their entries differently, so such a change keeps a
//! *shadow*: the same entries in the other layout, under an index id of its own. Bounded commands
//! copy the entries in key order, and writes maintain the part that has been copied. To change the
//! layout, the index takes over the shadow's id, which costs the same for an index of any size.
//!
//! The shadow of a unique index exists only during `forceNonUnique`. That of a non-unique index
//! stays for as long as `prepareUnique` is set: it answers "does a document have this key?" with a
//! point lookup, where a scan of the index would walk the tombstones of all former holders. Keys
//! that several documents share have these entries, and without them it is a unique index:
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

/// The entries of an index in the other layout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Shadow {
    /// Taken from the index ids.
    pub(crate) id: u32,
    pub(crate) state: ShadowState,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ShadowState {
    /// Has the entries of the index up to and including the key `last`, which is empty at first.
    Copying {
        last: Vec<u8>,
    },
    Complete,
}

impl Shadow {
    /// A shadow without entries, which is complete if its index has none either.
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

    /// The key of a unique entry. `fields` are in their stored form.
    pub(crate) fn key(&self, fields: &[u8]) -> Vec<u8> {
        [&keyspace::index_prefix(self.id)[..], fields].concat()
    }

    /// The key of the [`Holders`] of `fields`. No encoded fields are a prefix of others.
    pub(crate) fn holders_key(&self, fields: &[u8]) -> Vec<u8> {
        [&keyspace::index_prefix(self.id)[..], fields, &[0]].concat()
    }

    /// The key of the number of shared keys, which is absent if there are none.
    pub(crate) fn shared_count_key(&self) -> Vec<u8> {
        self.key(&[])
    }
}

/// The documents that have one key, in constant space: their number (u64 BE), then the XOR of their
/// id parts, each preceded by its length (u16 BE), without trailing zeros. When one document is
/// left, the XOR is its id part.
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

    /// The value of the key's unique entry: the only id part, or empty for several. `None` if no
    /// document has the key.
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

    /// Rejects kinds whose keys are not the values of a document; those of a text index even differ
    /// between the layouts.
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

    /// Whether this non-unique index may become unique, provided that it has no duplicates.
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

    /// The shadow by which `prepareUnique` rejects new duplicates.
    pub(crate) fn enforcing_shadow(&self) -> Option<&Shadow> {
        let shadow = self.shadow.as_ref()?;
        (shadow.state == ShadowState::Complete).then_some(shadow)
    }

    /// The id of the shadow, if there is one.
    pub(crate) fn shadow_id(&self) -> Option<u32> {
        self.shadow.as_ref().map(|shadow| shadow.id)
    }

    /// The ids that need `IndexBuildChunk`s, in order: the index's own and its shadow's.
    pub(crate) fn unfinished_ids(&self) -> impl Iterator<Item = u32> + use<> {
        let own = (!self.is_ready()).then_some(self.id);
        let shadow = self.shadow_id();
        own.into_iter()
            .chain(shadow.filter(|_| self.enforcing_shadow().is_none()))
    }

    /// This index with `prepareUnique` and its shadow, or without both.
    pub(crate) fn with_prepare_unique(self, shadow: Option<Shadow>) -> IndexEntry {
        IndexEntry {
            spec: with_flag(&self.spec, cstr!("prepareUnique"), shadow.is_some()),
            shadow,
            ..self
        }
    }

    /// This index in the other layout, whose entries are those of the shadow `shadow_id`.
    pub(crate) fn into_other_layout(self, shadow_id: u32) -> IndexEntry {
        let index = self.with_prepare_unique(None);
        IndexEntry {
            id: shadow_id,
            unique: !index.unique,
            spec: with_flag(&index.spec, cstr!("unique"), !index.unique),
            ..index
        }
    }
}

/// `spec` with `option: true` or without the option.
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
