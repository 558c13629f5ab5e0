//! Query shapes: a query without its values. Queries of one shape can use the same indexes.
//!
//! The order of conditions, an explicit `$and` and `$comment` do not affect the shape. Conflating
//! two shapes or splitting one can cost time but never changes a result: a shape only selects the
//! plan to try first and identifies a query in diagnostics.

use bson::{RawBsonRef, RawDocument};
use document::Collation;
use document::key_encoding::Direction;
use md5::{Digest, Md5};
use query_language::filter::syntax::{self, Clause, Tests};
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
        let mut shape = conjunction(self.filter).into_bytes();
        shape.push(b'|');
        for field in self.sort.iter().flat_map(|sort| sort.fields()) {
            let sign = match field.direction {
                Direction::Ascending => "+",
                Direction::Descending => "-",
            };
            shape.extend_from_slice(format!("{sign}{:?}", field.path).as_bytes());
        }
        shape.push(b'|');
        shape.extend_from_slice(projected(self.projection).as_bytes());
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

/// The recursion is bounded: parsing limits the nesting depth of requests.
fn conjunction(filter: &RawDocument) -> String {
    let mut conditions = Vec::new();
    for clause in syntax::conjuncts(filter) {
        match clause {
            Clause::Comment(_) => {}
            Clause::Logical(connective, branches) => {
                let branches = branches.iter().map(conjunction).collect();
                conditions.push(format!("{}{}", connective.name(), joined(branches)));
            }
            Clause::Field(path, tests) => add_tests(&format!("{path:?}"), tests, &mut conditions),
            Clause::Expression(_) | Clause::Operator(..) => {
                let (name, argument) = clause.element();
                conditions.push(format!("{name} {}", outline(argument)));
            }
        }
    }
    joined(conditions)
}

fn joined(mut conditions: Vec<String>) -> String {
    conditions.sort_unstable();
    format!("({})", conditions.join(";"))
}

fn add_tests(path: &str, tests: Tests<'_>, conditions: &mut Vec<String>) {
    let nested = |operand| {
        let mut inner = Vec::new();
        add_tests("", Tests(operand), &mut inner);
        joined(inner)
    };
    for (operator, operand) in tests.iter() {
        conditions.push(match (operator, operand) {
            // These are not conditions of their own.
            ("$options" | "$comment", _) => continue,
            ("$elemMatch", RawBsonRef::Document(fields))
                if Tests(operand).operators().is_none() =>
            {
                format!("{path} {operator}{}", conjunction(fields))
            }
            ("$not" | "$elemMatch", _) => format!("{path} {operator}{}", nested(operand)),
            // `$exists: false` needs its own shape, because a sparse index can serve only
            // `$exists: true`.
            ("$exists", RawBsonRef::Boolean(false) | RawBsonRef::Int32(0)) => {
                format!("{path} $not$exists")
            }
            _ => format!("{path} {operator}"),
        });
    }
}

/// An expression without its constants.
fn outline(value: RawBsonRef<'_>) -> String {
    match value {
        RawBsonRef::Document(fields) => {
            let fields = fields.iter().map_while(Result::ok);
            let fields: Vec<String> = fields
                .map(|(name, value)| format!("{:?}:{}", name.as_str(), outline(value)))
                .collect();
            format!("{{{}}}", fields.join(","))
        }
        RawBsonRef::Array(members) => {
            let members = members.into_iter().map_while(Result::ok);
            let members: Vec<String> = members.map(outline).collect();
            format!("[{}]", members.join(","))
        }
        RawBsonRef::String(path) if path.starts_with('$') => format!("{path:?}"),
        _ => "?".to_owned(),
    }
}

/// The shape of a projection: its fields, and whether each is included or excluded.
fn projected(projection: &RawDocument) -> String {
    let fields = projection.iter().map_while(Result::ok);
    let mut fields: Vec<String> = fields
        .map(|(name, value)| {
            let said = match value {
                RawBsonRef::Boolean(false) | RawBsonRef::Int32(0) | RawBsonRef::Int64(0) => {
                    "0".to_owned()
                }
                RawBsonRef::Double(0.0) => "0".to_owned(),
                RawBsonRef::Boolean(_) | RawBsonRef::Int32(_) | RawBsonRef::Int64(_) => {
                    "1".to_owned()
                }
                RawBsonRef::Double(_) => "1".to_owned(),
                other => outline(other),
            };
            format!("{:?}:{said}", name.as_str())
        })
        .collect();
    fields.sort_unstable();
    fields.join(",")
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
