//! Index key generation.
//!
//! Keys are persisted, so they are generated under a frozen *edition* (`document::Edition`): a
//! version of the rules that never changes.

use bson::{RawBsonRef, RawDocument};
use document::collation::collated;
use document::path::{KeyRules, LongKeyBudget, Path, index_keys_by, index_tuples};
use document::text::Stemming;
use document::{DocumentError, Edition, hashing, key_encoding};
use storage_engine::{Slice, StorageFault};

use super::{IndexEntry, IndexKind};
use crate::keyspace;
use crate::limits::{INDEX_BYTES_PER_DOCUMENT_MAX, INDEX_ENTRIES_PER_DOCUMENT_MAX, KEY_BYTES_MAX};

/// Encoded keys, sorted and without duplicates, and whether they make the index multikey.
type Keys = Result<(Vec<Vec<u8>>, bool), DocumentError>;

impl IndexEntry {
    /// The encoded keys of `document`, not shortened, sorted and without duplicates, and whether
    /// the document makes the index multikey. Empty if the index excludes the document.
    ///
    /// Valid whichever command format wrote the document: the last frozen edition accepts every
    /// document that the earlier editions did, and generates the same keys. Changing the keys
    /// requires a new index version. The only exception is the stemming mode; see
    /// `stored_stemming`.
    pub fn keys(&self, document: &RawDocument) -> Keys {
        self.keys_with(document, self.stemming(document))
    }

    /// Whether `document` is left out because the index is partial, sparse or geospatial.
    pub fn omits(&self, document: &RawDocument) -> bool {
        let is_sparse = match self.kind {
            IndexKind::Ordered | IndexKind::Hashed { .. } => self.sparse,
            IndexKind::Geo(_) => true,
            _ => false,
        };
        self.partial.as_ref().is_some_and(|it| !it.holds(document))
            || is_sparse && self.keys(document).is_ok_and(|(keys, _)| keys.is_empty())
    }

    /// [`IndexEntry::keys`] with a given stemming mode.
    pub(crate) fn keys_with(&self, document: &RawDocument, stemming: Stemming) -> Keys {
        let long_keys = LongKeyBudget::new(INDEX_BYTES_PER_DOCUMENT_MAX);
        self.keys_within(
            document,
            Edition::LAST_FROZEN,
            stemming,
            usize::MAX,
            Some(&long_keys),
        )
    }

    /// The stemming mode in which command format 7 indexes `document`.
    pub(crate) fn stemming(&self, document: &RawDocument) -> Stemming {
        match &self.kind {
            IndexKind::Text(text) => text.rules().stemming(document),
            _ => Stemming::AllWords,
        }
    }

    /// The stemming mode in which the stored `document` was indexed. Command formats before 7
    /// stemmed every word, whatever the cost, so the mode must be inferred from the index entries.
    /// `id` is the document's key without its prefix, and `get` reads an entry.
    pub(crate) fn stored_stemming(
        &self,
        document: &RawDocument,
        id: &[u8],
        get: impl Fn(&[u8]) -> Result<Option<Slice>, StorageFault>,
    ) -> Result<Stemming, StorageFault> {
        let stemming = self.stemming(document);
        // An unfinished build may not have indexed the document yet, so its entries prove nothing.
        // If the build has an id, it was started by format 7 and uses that format's mode.
        if stemming == Stemming::AllWords || !self.is_ready() && self.build.is_some() {
            return Ok(stemming);
        }
        let expected = keyspace::index_entry_value(self.unique, id, &self.entry_types(document));
        for key in self.keys_with(document, stemming).unwrap_or_default().0 {
            let entry = keyspace::index_entry_key(self.id, self.unique, &key, id);
            if get(&entry)?.as_deref() != Some(&expected[..]) {
                return Ok(Stemming::AllWords);
            }
        }
        Ok(stemming)
    }

    /// Generates the keys under the rules of a frozen `edition`, in bounded memory: if they exceed
    /// `bytes_max`, the result may be any subset that also exceeds it. If `long_keys` is `None`,
    /// the first oversized key stops key generation.
    pub(crate) fn keys_within(
        &self,
        document: &RawDocument,
        edition: Edition,
        stemming: Stemming,
        bytes_max: usize,
        long_keys: Option<&LongKeyBudget>,
    ) -> Keys {
        assert!(edition <= Edition::LAST_FROZEN, "keys must not change");
        let left_out = |partial: &super::PartialFilter| !partial.holds(document);
        if self.partial.as_ref().is_some_and(left_out) {
            return Ok((Vec::new(), false));
        }
        let keys = match &self.kind {
            IndexKind::Ordered => {
                let rules = KeyRules {
                    long_keys,
                    ..self.rules(edition, bytes_max)
                };
                index_keys_by(document, &self.fields, &rules)?
            }
            IndexKind::Hashed { field } => self.keys_with_hash(document, *field, edition)?,
            IndexKind::Wildcard(wildcard) => wildcard.keys(self, document, bytes_max, long_keys)?,
            IndexKind::Text(text) => text.keys(self, document, stemming, bytes_max, long_keys)?,
            IndexKind::Geo(geo) => {
                let rules = KeyRules {
                    sparse: false,
                    long_keys,
                    ..self.rules(edition, bytes_max)
                };
                geo.keys(document, &self.fields, &rules)?
            }
            IndexKind::WildcardPath { .. } | IndexKind::WildcardPrefix { .. } => {
                unreachable!("a view of an index for a plan; documents are indexed by the whole")
            }
        };
        if long_keys.is_some_and(LongKeyBudget::is_exceeded) {
            return Err(DocumentError::bad_value(format!(
                "one document may have at most {INDEX_BYTES_PER_DOCUMENT_MAX} bytes of index entries; index {} exceeds that",
                self.name
            )));
        }
        Ok(keys)
    }

    /// Key generation rules that stop early at the limits on key size and count.
    fn rules(&self, edition: Edition, total_bytes_max: usize) -> KeyRules<'_> {
        KeyRules {
            sparse: self.sparse,
            collation: self.collation.as_ref(),
            edition,
            key_bytes_max: KEY_BYTES_MAX,
            long_keys: None,
            keys_max: INDEX_ENTRIES_PER_DOCUMENT_MAX,
            total_bytes_max,
        }
    }

    /// The single key of a document in a hashed index; none if a sparse index excludes the
    /// document.
    fn keys_with_hash(&self, document: &RawDocument, hashed: usize, edition: Edition) -> Keys {
        let collation = self.collation.as_ref();
        // A byte limit of 0 stops after the first key, which is enough: a document with several
        // keys is rejected.
        let (plain, multikey) = index_keys_by(document, &self.fields, &self.rules(edition, 0))?;
        if multikey {
            return Err(DocumentError::location(
                16766,
                "hashed indexes do not currently support array values",
            ));
        }
        if plain.is_empty() {
            return Ok((plain, false));
        }
        let paths: Vec<&Path> = self.fields.iter().map(|(path, _)| path).collect();
        let (tuples, _) = index_tuples(document, &paths)?;
        let mut keys = Vec::with_capacity(1);
        for tuple in tuples {
            let mut key = Vec::new();
            let fields = tuple.into_iter().zip(&self.fields).enumerate();
            for (position, (value, (_, direction))) in fields {
                let value = collated(collation, value);
                let hash = hashing::hash(value.as_ref());
                let held = match position == hashed {
                    true => RawBsonRef::Int64(hash),
                    false => value.as_ref(),
                };
                key_encoding::encode(held, *direction, &mut key);
            }
            keys.push(key);
        }
        Ok((keys, false))
    }
}
