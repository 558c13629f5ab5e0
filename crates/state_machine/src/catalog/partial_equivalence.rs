//! Recognizes a repeated `createIndexes` whose partial filter is written in another way.
//!
//! Apply compares filters by their bytes, and its rules are frozen. The leader therefore replaces
//! the requested filter with the stored one before it proposes the command.

use std::collections::BTreeSet;

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::key_encoding::id_key;
use document::raw::{self, DocumentWriter};
use query_language::filter::syntax::{self, Clause};

use super::{Catalog, Namespace, partial};

/// One condition of a filter. Values are in key encoding, in which `1` equals `1.0`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Condition<'a> {
    Test {
        path: &'a str,
        operator: &'a str,
        operands: BTreeSet<Vec<u8>>,
    },
    AnyOf(BTreeSet<BTreeSet<Condition<'a>>>),
}

impl Catalog {
    /// Gives each specification the filter of the existing index of its name, if both filters have
    /// the same conditions. `specs` come from [`super::check_index_specs`].
    pub fn adopt_partial_filters(&self, namespace: &Namespace, specs: &mut [RawDocumentBuf]) {
        let Some(collection) = self.collection(namespace) else {
            return;
        };
        for index in &collection.indexes {
            // Only the first specification of a name, so that repeats cannot multiply the work.
            let is_named =
                |spec: &RawDocument| spec.get_str("name").is_ok_and(|it| it == index.name);
            if let Some(stored) = &index.partial
                && let Some(spec) = specs.iter_mut().find(|spec| is_named(spec))
            {
                *spec = with_filter_if_equivalent(spec, stored.document());
            }
        }
    }
}

fn with_filter_if_equivalent(spec: &RawDocument, stored: &RawDocument) -> RawDocumentBuf {
    // If the option is repeated, apply reads the last one.
    let requested = raw::elements(spec).filter(|it| it.name == partial::OPTION);
    let requested = requested.last().and_then(|it| it.value().as_document());
    if requested.is_none_or(|it| it == stored || conditions(it) != conditions(stored)) {
        return spec.to_owned();
    }
    let mut adopted = DocumentWriter::new();
    for option in raw::elements(spec).filter(|it| it.name != partial::OPTION) {
        adopted.copy(&option);
    }
    adopted.append(partial::OPTION, RawBsonRef::Document(stored));
    adopted.finish()
}

/// The conditions that a validated filter requires. Its nesting limit bounds the recursion.
fn conditions(filter: &RawDocument) -> BTreeSet<Condition<'_>> {
    let mut required = BTreeSet::new();
    for clause in syntax::conjuncts(filter) {
        match clause {
            Clause::Logical(_, branches) => {
                required.insert(Condition::AnyOf(branches.iter().map(conditions).collect()));
            }
            Clause::Field(path, tests) => {
                required.extend(
                    tests
                        .iter()
                        .map(|(name, operand)| test(path, name, operand)),
                );
            }
            // A comment is no condition, and validation rejects the others.
            Clause::Expression(_) | Clause::Comment(_) | Clause::Operator(..) => {}
        }
    }
    required
}

fn test<'a>(path: &'a str, operator: &'a str, operand: RawBsonRef<'_>) -> Condition<'a> {
    let operands = match (operator, operand) {
        // Only a true operand is valid.
        ("$exists", _) => BTreeSet::new(),
        ("$all" | "$in" | "$type", RawBsonRef::Array(values)) => {
            raw::members(values).map(id_key).collect()
        }
        _ => BTreeSet::from([id_key(operand)]),
    };
    Condition::Test {
        path,
        operator,
        operands,
    }
}
