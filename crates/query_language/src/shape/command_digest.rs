//! The `queryShapeHash` of `explain`: a digest of a whole read command without its constants.
//!
//! Unlike the plan cache's query shape, this digest covers the namespace and every stage, and
//! depends on the order of conditions. It is only shown, never stored, and its values differ from
//! MongoDB's.

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::number::Numeric;
use sha2::{Digest, Sha256};

use crate::filter::syntax::{self, Clause};

/// The digest in hexadecimal; `None` for a command that has no query shape.
pub fn command_digest(database: &str, command: &RawDocument) -> Option<String> {
    let (name, collection) = fields(command).next()?;
    if !matches!(name, "find" | "distinct" | "aggregate") {
        return None;
    }
    let mut shape = Shape(Sha256::new());
    for token in [name, database, collection.as_str().unwrap_or_default()] {
        shape.token(token);
    }
    let parts = [
        "filter",
        "query",
        "key",
        "pipeline",
        "projection",
        "sort",
        "collation",
        "let",
        "skip",
        "limit",
    ];
    for part in parts {
        let value = match command.get(part).ok().flatten() {
            None | Some(RawBsonRef::Null | RawBsonRef::Undefined) => continue,
            Some(RawBsonRef::Document(document)) if document.is_empty() => continue,
            Some(value) => value,
        };
        shape.token(part);
        shape.argument(part, value);
    }
    Some(hex::encode_upper(shape.0.finalize()))
}

/// Hashes the shape of a command. The nesting limit of commands bounds the recursion.
struct Shape(Sha256);

impl Shape {
    fn token(&mut self, token: &str) {
        self.0.update(token.len().to_le_bytes());
        self.0.update(token);
    }

    /// Hashes the argument of a command field or of a stage.
    fn argument(&mut self, name: &str, value: RawBsonRef<'_>) {
        match (name, value) {
            ("filter" | "query" | "$match", RawBsonRef::Document(filter)) => self.filter(filter),
            ("pipeline", RawBsonRef::Array(stages)) => {
                for (stage, argument) in documents(stages).flat_map(fields) {
                    self.token(stage);
                    self.argument(stage, argument);
                }
            }
            ("$lookup" | "$unionWith" | "$graphLookup", RawBsonRef::Document(options)) => {
                for (option, value) in fields(options) {
                    self.token(option);
                    self.argument(option, value);
                }
            }
            ("$facet", RawBsonRef::Document(facets)) => {
                for (facet, pipeline) in fields(facets) {
                    self.token(facet);
                    self.argument("pipeline", pipeline);
                }
            }
            ("projection" | "$project" | "sort" | "$sort" | "collation" | "$unset", _) => {
                self.verbatim(value);
            }
            // A string directly under an option or stage names a field or a collection, so it is
            // part of the shape.
            (_, RawBsonRef::String(name)) => self.token(name),
            _ => self.expression(value),
        }
        self.token(")");
    }

    fn filter(&mut self, filter: &RawDocument) {
        for clause in syntax::conjuncts(filter) {
            match clause {
                Clause::Comment(_) => {}
                Clause::Logical(connective, branches) => {
                    self.token(connective.name());
                    for branch in branches.iter() {
                        self.argument("filter", RawBsonRef::Document(branch));
                    }
                    self.token(")");
                }
                Clause::Expression(expression) => {
                    self.token(clause.element().0);
                    self.expression(expression);
                }
                Clause::Operator(name, argument) => self.operator(name, argument),
                Clause::Field(path, tests) => {
                    self.token(path);
                    for (name, operand) in tests.iter() {
                        self.operator(name, operand);
                    }
                }
            }
        }
    }

    fn operator(&mut self, name: &str, operand: RawBsonRef<'_>) {
        match (name, operand) {
            ("$not" | "$elemMatch", RawBsonRef::Document(_)) => {
                self.token(name);
                self.argument("filter", operand);
            }
            ("$exists" | "$type" | "$jsonSchema", _) => {
                self.token(name);
                self.verbatim(operand);
            }
            // Each element of `$all` is a separate condition, so their number is part of the shape.
            ("$all", RawBsonRef::Array(all)) => all.into_iter().for_each(|_| self.token(name)),
            _ => self.token(name),
        }
    }

    /// Hashes the operators and field paths of an expression, with a placeholder for each constant.
    fn expression(&mut self, value: RawBsonRef<'_>) {
        self.nested(value, |shape, leaf| {
            shape.token(
                leaf.as_str()
                    .filter(|it| it.starts_with('$'))
                    .unwrap_or("?"),
            );
        });
    }

    /// Hashes a value with its constants, for arguments in which they select behaviour, such as a
    /// sort direction.
    fn verbatim(&mut self, value: RawBsonRef<'_>) {
        self.nested(value, |shape, leaf| match Numeric::of(leaf) {
            Some(number) => shape.token(&number.as_double().to_string()),
            None => shape.token(&format!("{leaf:?}")),
        });
    }

    fn nested(&mut self, value: RawBsonRef<'_>, leaf: fn(&mut Shape, RawBsonRef<'_>)) {
        match value {
            RawBsonRef::Document(document) => {
                for (name, value) in fields(document) {
                    self.token(name);
                    self.nested(value, leaf);
                }
                self.token("}");
            }
            RawBsonRef::Array(elements) => {
                for element in elements.into_iter().flatten() {
                    self.nested(element, leaf);
                }
            }
            _ => leaf(self, value),
        }
    }
}

fn fields(document: &RawDocument) -> impl Iterator<Item = (&str, RawBsonRef<'_>)> {
    let fields = document.iter().flatten();
    fields.map(|(name, value)| (name.as_str(), value))
}

fn documents(array: &RawArray) -> impl Iterator<Item = &RawDocument> {
    let elements = array.into_iter().flatten();
    elements.filter_map(|element| element.as_document())
}

#[cfg(test)]
mod tests {
    use bson::{RawDocumentBuf, rawdoc};

    use super::command_digest as hash;

    fn of(filter: RawDocumentBuf) -> Option<String> {
        hash("test", &rawdoc! { "find": "c", "filter": filter })
    }

    #[test]
    fn constants_do_not_change_the_hash() {
        let explicit = rawdoc! { "$and": [{ "a": { "$eq": 2 } }, { "b": { "$in": [1, 2] } }] };
        assert_eq!(of(rawdoc! { "a": 1, "b": { "$in": [3] } }), of(explicit));
    }

    #[test]
    fn operators_stages_and_namespaces_change_the_hash() {
        let stages = |last: RawDocumentBuf| rawdoc! { "aggregate": "c", "pipeline": [last] };
        let hashes = [
            of(rawdoc! { "a": 1 }),
            of(rawdoc! { "a": { "$gt": 1 } }),
            of(rawdoc! { "a": { "$exists": true } }),
            of(rawdoc! { "a": { "$exists": false } }),
            hash("other", &rawdoc! { "find": "c", "filter": { "a": 1 } }),
            hash("test", &stages(rawdoc! { "$sort": { "a": 1 } })),
            hash("test", &stages(rawdoc! { "$sort": { "a": -1 } })),
            hash("test", &stages(rawdoc! { "$lookup": { "from": "d" } })),
            hash("test", &stages(rawdoc! { "$lookup": { "from": "e" } })),
        ];
        let distinct: std::collections::BTreeSet<_> = hashes.iter().flatten().collect();
        assert_eq!(distinct.len(), hashes.len());
    }
}
