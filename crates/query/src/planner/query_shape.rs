//! Query shapes: a query without its values. Queries of one shape can use the same indexes.
//!
//! The order of conditions, an explicit `$and` and `$comment` do not affect the shape. Conflating
//! two shapes or splitting one can cost time but never changes a result: a shape only selects the
//! plan to try first and identifies a query in diagnostics.

use bson::RawDocument;
use document::Collation;
use document::key_encoding::Direction;
use md5::{Digest, Md5};
use query_language::shape::{filter_key, projection_key};
use query_language::sort::SortSpec;

/// The parts of a query that determine its shape.
#[derive(Clone, Copy)]
pub(crate) struct QueryShape<'a> {
    pub filter: &'a RawDocument,
    pub sort: Option<&'a SortSpec>,
    pub projection: &'a RawDocument,
    pub collation: Option<&'a Collation>,
}

impl QueryShape<'_> {
    /// The shape as bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut shape = filter_key(self.filter).into_bytes();
        shape.push(b'|');
        for field in self.sort.iter().flat_map(|sort| sort.fields()) {
            let sign = match field.direction {
                Direction::Ascending => "+",
                Direction::Descending => "-",
            };
            shape.extend_from_slice(format!("{sign}{:?}", field.path).as_bytes());
        }
        shape.push(b'|');
        shape.extend_from_slice(projection_key(self.projection).as_bytes());
        if let Some(collation) = self.collation {
            shape.push(b'|');
            shape.extend_from_slice(collation.document().as_bytes());
        }
        shape
    }
}

/// The shape followed by the ids of its candidate indexes.
pub(crate) fn cache_key(mut shape: Vec<u8>, mut indexes: Vec<u32>) -> Vec<u8> {
    indexes.sort_unstable();
    indexes.dedup();
    for index in indexes {
        shape.extend_from_slice(&index.to_be_bytes());
    }
    shape
}

/// Hashes a shape or a cache key to eight hex digits, for display.
pub(crate) fn hash(bytes: &[u8]) -> String {
    let digest: [u8; 16] = Md5::digest(bytes).into();
    let [a, b, c, d, ..] = digest;
    format!("{:08X}", u32::from_be_bytes([a, b, c, d]))
}

#[cfg(test)]
mod tests {
    use bson::{RawDocumentBuf, rawdoc};

    use super::*;

    fn shape(filter: &RawDocument) -> Vec<u8> {
        QueryShape {
            filter,
            sort: None,
            projection: &RawDocumentBuf::new(),
            collation: None,
        }
        .encode()
    }

    fn same(left: &RawDocument, right: &RawDocument) -> bool {
        shape(left) == shape(right)
    }

    #[test]
    fn values_condition_order_and_explicit_and_do_not_affect_the_shape() {
        let filter = rawdoc! { "a": 1, "b": { "$gt": 2, "$lt": 5 } };
        assert!(same(
            &filter,
            &rawdoc! { "a": "x", "b": { "$gt": 7, "$lt": 9.5 } }
        ));
        assert!(same(
            &filter,
            &rawdoc! { "b": { "$lt": 5, "$gt": 2 }, "a": null, "$comment": "why" }
        ));
        assert!(same(
            &filter,
            &rawdoc! { "$and": [{ "b": { "$lt": 1 } }, { "$and": [{ "a": 3 }] }, { "b": { "$gt": 0 } }] }
        ));
        assert!(same(
            &rawdoc! { "$or": [{ "a": 1 }, { "b": { "$in": [1, 2] } }] },
            &rawdoc! { "$or": [{ "b": { "$in": [] } }, { "a": {} }] }
        ));
    }

    #[test]
    fn paths_operators_and_nesting_affect_the_shape() {
        let different = [
            rawdoc! {},
            rawdoc! { "a": 1 },
            rawdoc! { "b": 1 },
            rawdoc! { "a": { "$gt": 1 } },
            rawdoc! { "a": { "$not": { "$gt": 1 } } },
            rawdoc! { "a": { "$elemMatch": { "$gt": 1 } } },
            rawdoc! { "a": { "$elemMatch": { "b": { "$gt": 1 } } } },
            rawdoc! { "a": { "$regex": "x", "$options": "i" } },
            rawdoc! { "$or": [{ "a": 1 }] },
            rawdoc! { "$nor": [{ "a": 1 }] },
            rawdoc! { "$or": [{ "a": 1 }, { "b": 1 }] },
            rawdoc! { "$or": [{ "a": 1, "b": 1 }] },
            rawdoc! { "$expr": { "$gt": ["$a", 1] } },
            rawdoc! { "$expr": { "$gt": ["$b", 1] } },
            // A path that imitates the encoding of two conditions.
            rawdoc! { "a\" $eq;\"b": 1 },
            rawdoc! { "a": 1, "b": 1 },
        ];
        for (position, left) in different.iter().enumerate() {
            for right in &different[position + 1..] {
                assert!(!same(left, right), "{left:?} and {right:?}");
            }
        }
    }

    #[test]
    fn sort_projection_and_collation_are_part_of_the_shape() {
        let filter = rawdoc! { "a": 1 };
        let sorts = [
            rawdoc! {},
            rawdoc! { "a": 1 },
            rawdoc! { "a": -1 },
            rawdoc! { "b": 1 },
        ];
        let projections = [
            rawdoc! {},
            rawdoc! { "a": 1 },
            rawdoc! { "a": false },
            rawdoc! { "a": "$b" },
        ];
        let english = Collation::parse(&rawdoc! { "locale": "en" }).expect("a locale");
        let mut seen = std::collections::BTreeSet::new();
        for sort in &sorts {
            let sort = SortSpec::parse(sort).expect("a sort");
            for projection in &projections {
                for collation in [None, english.as_ref()] {
                    let shape = QueryShape {
                        filter: &filter,
                        sort: Some(&sort),
                        projection,
                        collation,
                    };
                    assert!(
                        seen.insert(shape.encode()),
                        "{sort:?} {projection:?} {collation:?}"
                    );
                    assert_eq!(hash(&shape.encode()).len(), 8);
                }
            }
        }
        let keys = [vec![1], vec![1, 2]].map(|indexes| cache_key(shape(&filter), indexes));
        assert_ne!(keys[0], keys[1]);
        assert_eq!(keys[1], cache_key(shape(&filter), vec![2, 1, 2]));
    }
}
