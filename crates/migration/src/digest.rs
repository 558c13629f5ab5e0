//! Hashes of a collection that need no sorted scan and no command that locks the server.
//!
//! A collection's hash is the sum of its documents' SHA-256 hashes, so it covers every byte but not
//! the order of the documents. Documents are also grouped into buckets by a hash of `_id`, each
//! with a partial sum. A second scan can then identify differing documents in bounded memory, by
//! examining only a few buckets whose sums differ.

use std::collections::{BTreeMap, BTreeSet};

use bson::{RawBsonRef, RawDocument};
use document::raw::{self, DocumentWriter};
use sha2::{Digest as _, Sha256};

use crate::change::Id;
use crate::definition::Shape;

const BUCKETS: u64 = 16_384;
/// The maximum number of differing documents that are reported by `_id`.
const NAMED_MAX: usize = 10;

#[derive(Clone, Debug)]
pub(crate) struct Digest<'a> {
    shape: Shape,
    meta_field: Option<&'a str>,
    pub documents: u64,
    /// The number of measurements whose meta fields are not sorted by name. The hash ignores the
    /// order of those fields.
    pub unsorted_metas: u64,
    buckets: BTreeMap<u64, u128>,
    /// A hash chain that depends on document order. Only capped collections, which guarantee their
    /// order, use it.
    chain: u128,
}

/// The hash of each document in the selected buckets, by `_id`.
pub(crate) struct Sample<'a> {
    buckets: &'a BTreeSet<u64>,
    documents: BTreeMap<Id, u128>,
}

impl<'a> Digest<'a> {
    pub fn new(shape: Shape, meta_field: Option<&'a str>) -> Self {
        Digest {
            shape,
            meta_field,
            documents: 0,
            unsorted_metas: 0,
            buckets: BTreeMap::new(),
            chain: 0,
        }
    }

    pub fn add(&mut self, document: &RawDocument) {
        let hash = match self.shape {
            Shape::TimeSeries => self.measurement_hash(document),
            _ => hash(document.as_bytes()),
        };
        let sum = self
            .buckets
            .entry(Id::of(document).map_or(0, |id| bucket(&id)))
            .or_default();
        *sum = sum.wrapping_add(hash);
        self.documents += 1;
        if self.shape == Shape::Capped {
            self.chain = self::hash([self.chain.to_be_bytes(), hash.to_be_bytes()].as_flattened());
        }
    }

    pub fn hex(&self) -> String {
        let sum = self
            .buckets
            .values()
            .fold(self.chain, |sum, it| sum.wrapping_add(*it));
        format!("{sum:032x}")
    }

    /// Up to `NAMED_MAX` buckets whose sums differ.
    pub fn differing(&self, other: &Digest<'_>) -> BTreeSet<u64> {
        let differs = |it: &u64| self.buckets.get(it) != other.buckets.get(it);
        (0..BUCKETS).filter(differs).take(NAMED_MAX).collect()
    }

    /// Hashes a time series measurement with its top-level fields and its meta value sorted by
    /// name. MongoDB does not keep the order of the top-level fields. Both servers sort the fields
    /// of the meta value on an insert, and so during the copy, but not on an update.
    fn measurement_hash(&mut self, measurement: &RawDocument) -> u128 {
        let mut fields: Vec<_> = raw::elements(measurement).collect();
        fields.sort_by_key(|field| field.name);
        let mut sorted = DocumentWriter::with_capacity(measurement.as_bytes().len());
        for field in &fields {
            if Some(field.name) == self.meta_field {
                self.unsorted_metas += u64::from(!copy_sorted(field, &mut sorted));
            } else {
                sorted.copy(field);
            }
        }
        hash(sorted.finish().as_bytes())
    }
}

impl PartialEq for Digest<'_> {
    fn eq(&self, other: &Self) -> bool {
        (self.documents, self.chain, &self.buckets)
            == (other.documents, other.chain, &other.buckets)
    }
}

impl<'a> Sample<'a> {
    pub fn new(buckets: &'a BTreeSet<u64>) -> Self {
        Sample {
            buckets,
            documents: BTreeMap::new(),
        }
    }

    pub fn add(&mut self, document: &RawDocument) {
        if let Some(id) = Id::of(document).filter(|id| self.buckets.contains(&bucket(id))) {
            // The hashes are summed, because two shards can hold the same `_id`.
            let sum = self.documents.entry(id).or_default();
            *sum = sum.wrapping_add(hash(document.as_bytes()));
        }
    }

    /// Describes the documents that differ between this sample of the source and that of the
    /// target.
    pub fn differences(&self, target: &Sample<'_>) -> Vec<String> {
        let ids: BTreeSet<&Id> = self
            .documents
            .keys()
            .chain(target.documents.keys())
            .collect();
        let describe = |id: &Id| match (self.documents.get(id), target.documents.get(id)) {
            (Some(_), None) => Some(format!("{id} is missing on the target")),
            (None, Some(_)) => Some(format!("{id} exists only on the target")),
            (ours, theirs) => (ours != theirs).then(|| format!("{id} differs")),
        };
        ids.into_iter()
            .filter_map(describe)
            .take(NAMED_MAX)
            .collect()
    }
}

fn hash(bytes: &[u8]) -> u128 {
    let full = Sha256::digest(bytes);
    u128::from_be_bytes(*full.first_chunk().expect("32 bytes"))
}

/// Copies an element with the fields of its documents sorted at every level. Returns whether they
/// were sorted already. The servers' nesting limits bound the recursion.
fn copy_sorted(element: &raw::Element<'_>, output: &mut DocumentWriter) -> bool {
    let Some(container) = raw::as_container(element.value()) else {
        output.copy(element);
        return true;
    };
    let (mut members, mut was_sorted) = (raw::elements(container).collect::<Vec<_>>(), true);
    if let RawBsonRef::Document(_) = element.value() {
        was_sorted = members.is_sorted_by_key(|member| member.name);
        members.sort_by_key(|member| member.name);
    }
    let start = output.begin(element.kind(), element.name);
    for member in &members {
        was_sorted &= copy_sorted(member, output);
    }
    output.end(start);
    was_sorted
}

fn bucket(id: &Id) -> u64 {
    let mut hasher = std::hash::DefaultHasher::new();
    std::hash::Hash::hash(id, &mut hasher);
    std::hash::Hasher::finish(&hasher) % BUCKETS
}

#[cfg(test)]
mod tests {
    use bson::{RawDocumentBuf, rawdoc};

    use super::*;

    fn digest(shape: Shape, documents: &[&RawDocumentBuf]) -> Digest<'static> {
        let mut digest = Digest::new(shape, Some("m"));
        documents.iter().for_each(|it| digest.add(it));
        digest
    }

    #[test]
    fn the_hash_covers_field_order_and_the_document_order_of_capped_collections() {
        let (one, other) = (rawdoc! { "_id": 1, "a": 1, "b": 1 }, rawdoc! { "_id": 2 });
        let swapped = rawdoc! { "_id": 1, "b": 1, "a": 1 };
        for (shape, keeps_documents, keeps_fields) in [
            (Shape::Ordinary, false, true),
            (Shape::Capped, true, true),
            (Shape::TimeSeries, false, false),
        ] {
            let hex = |documents: &[&RawDocumentBuf]| digest(shape, documents).hex();
            assert_eq!(
                hex(&[&one, &other]) != hex(&[&other, &one]),
                keeps_documents
            );
            assert_eq!(hex(&[&one]) != hex(&[&swapped]), keeps_fields);
            assert_ne!(hex(&[&one, &one, &other]), hex(&[&other]));
        }
    }

    #[test]
    fn only_the_field_order_within_the_meta_value_is_ignored() {
        let of = |measurement: RawDocumentBuf| digest(Shape::TimeSeries, &[&measurement]);
        let inserted = of(rawdoc! { "m": { "a": [{ "x": 1, "y": 2 }, 3], "b": 1 } });
        let updated = of(rawdoc! { "m": { "b": 1, "a": [{ "y": 2, "x": 1 }, 3] } });
        assert_eq!(inserted, updated);
        assert_eq!((inserted.unsorted_metas, updated.unsorted_metas), (0, 1));
        assert_ne!(
            inserted,
            of(rawdoc! { "m": { "a": [3, { "x": 1, "y": 2 }], "b": 1 } })
        );
        assert_ne!(
            inserted,
            of(rawdoc! { "m": { "a": [{ "x": 2, "y": 1 }, 3], "b": 1 } })
        );
        assert_ne!(
            of(rawdoc! { "v": { "a": 1, "b": 1 } }),
            of(rawdoc! { "v": { "b": 1, "a": 1 } })
        );
    }
}
