//! Tests updates against a reference model that edits document trees one path at a time.

use bson::{Bson, Document, RawDocumentBuf, bson, doc};
use document::ErrorKind;
use document::validate::{DOCUMENT_BYTES_MAX, NESTING_MAX};
use proptest::prelude::*;

use super::Update;
use super::operator::UpdateContext;
use crate::filter::Filter;

fn raw(document: &Document) -> RawDocumentBuf {
    RawDocumentBuf::try_from(document).expect("names without NUL")
}

fn tree(document: &RawDocumentBuf) -> Document {
    Document::try_from(document).expect("well-formed")
}

fn apply(update: &Document, document: &Document) -> Result<Option<Document>, ErrorKind> {
    let update = raw(update);
    Update::parse(&update, &[])
        .and_then(|update| update.apply(&raw(document), &UpdateContext::default()))
        .map(|updated| updated.as_ref().map(tree))
        .map_err(|error| error.kind)
}

#[derive(Debug, Clone)]
enum Edit {
    Set(Bson),
    Unset,
    Increment(i32),
    Push(Bson),
}

impl Edit {
    fn modifier(&self) -> (&'static str, Bson) {
        match self {
            Edit::Set(value) => ("$set", value.clone()),
            Edit::Unset => ("$unset", Bson::Int32(1)),
            Edit::Increment(by) => ("$inc", Bson::Int32(*by)),
            Edit::Push(value) => ("$push", value.clone()),
        }
    }

    /// The new value; `None` removes the field.
    fn change(&self, existing: Option<&Bson>) -> Result<Option<Bson>, ()> {
        Ok(Some(match (self, existing) {
            (Edit::Unset, _) => return Ok(None),
            (Edit::Set(value), _) => value.clone(),
            (Edit::Increment(by), None) => Bson::Int32(*by),
            (Edit::Increment(by), Some(Bson::Int32(current))) => Bson::Int32(current + by),
            (Edit::Push(value), None) => Bson::Array(vec![value.clone()]),
            (Edit::Push(value), Some(Bson::Array(members))) => {
                let mut members = members.clone();
                members.push(value.clone());
                Bson::Array(members)
            }
            _ => return Err(()),
        }))
    }

    fn edit(&self, container: &mut Bson, path: &[&str]) -> Result<(), ()> {
        let creates = !matches!(self, Edit::Unset);
        match container {
            Bson::Document(document) => self.edit_document(document, path, creates),
            Bson::Array(members) => self.edit_array(members, path, creates),
            _ if creates => Err(()),
            _ => Ok(()),
        }
    }

    fn edit_document(
        &self,
        document: &mut Document,
        path: &[&str],
        creates: bool,
    ) -> Result<(), ()> {
        let (name, below) = path.split_first().expect("a path is not empty");
        if below.is_empty() {
            match self.change(document.get(name))? {
                Some(value) => drop(document.insert(*name, value)),
                None => {
                    *document = std::mem::take(document)
                        .into_iter()
                        .filter(|(known, _)| known != name)
                        .collect();
                }
            }
            return Ok(());
        }
        if let Some(next) = document.get_mut(name) {
            return self.edit(next, below);
        }
        if creates {
            let mut next = Bson::Document(Document::new());
            self.edit(&mut next, below)?;
            document.insert(*name, next);
        }
        Ok(())
    }

    fn edit_array(&self, members: &mut Vec<Bson>, path: &[&str], creates: bool) -> Result<(), ()> {
        let (name, below) = path.split_first().expect("a path is not empty");
        let Ok(index) = name.parse::<usize>() else {
            return if creates { Err(()) } else { Ok(()) };
        };
        if index >= members.len() {
            if !creates {
                return Ok(());
            }
            let mut created = Bson::Document(Document::new());
            if below.is_empty() {
                created = self.change(None)?.expect("creates");
            } else {
                self.edit(&mut created, below)?;
            }
            members.resize(index, Bson::Null);
            members.push(created);
            return Ok(());
        }
        if below.is_empty() {
            members[index] = self.change(Some(&members[index]))?.unwrap_or(Bson::Null);
            return Ok(());
        }
        self.edit(&mut members[index], below)
    }
}

fn values() -> impl Strategy<Value = Bson> {
    let leaf = prop_oneof![
        (-5i32..5).prop_map(Bson::Int32),
        "[xy]{0,2}".prop_map(Bson::String),
        Just(Bson::Null),
        Just(Bson::Boolean(true)),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Bson::Array),
            documents(inner).prop_map(Bson::Document),
        ]
    })
}

fn documents(values: impl Strategy<Value = Bson>) -> impl Strategy<Value = Document> {
    prop::collection::vec((prop::sample::select(vec!["c", "a", "b"]), values), 0..3)
        .prop_map(|fields| fields.into_iter().map(|(n, v)| (n.to_owned(), v)).collect())
}

fn paths() -> impl Strategy<Value = Vec<&'static str>> {
    let first = prop::sample::select(vec!["a", "b", "c", "d"]);
    let below = prop::sample::select(vec!["0", "1", "3", "a", "b", "c"]);
    (first, prop::collection::vec(below, 0..3)).prop_map(|(first, mut below)| {
        below.insert(0, first);
        below
    })
}

fn edits() -> impl Strategy<Value = Edit> {
    prop_oneof![
        values().prop_map(Edit::Set),
        Just(Edit::Unset),
        (-5i32..5).prop_map(Edit::Increment),
        values().prop_map(Edit::Push),
    ]
}

fn starts_with(path: &[&str], prefix: &[&str]) -> bool {
    path.len() >= prefix.len() && path[..prefix.len()] == *prefix
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn modifiers_agree_with_the_model(
        document in documents(values()),
        changes in prop::collection::vec((paths(), edits()), 1..4),
    ) {
        let mut update = Document::new();
        for (path, edit) in &changes {
            let (modifier, argument) = edit.modifier();
            // A document with `$each` would not be a plain value; the strategy never generates one.
            let fields = update
                .entry(modifier.to_owned())
                .or_insert_with(|| Bson::Document(Document::new()));
            fields.as_document_mut().expect("just made").insert(path.join("."), argument);
        }
        let conflicting = changes.iter().enumerate().any(|(position, (path, edit))| {
            changes[..position].iter().any(|(other, other_edit)| {
                // The same path under the same modifier is one field of the update.
                let same = path == other && edit.modifier().0 == other_edit.modifier().0;
                !same && (starts_with(path, other) || starts_with(other, path))
            })
        });
        let result = apply(&update, &document);
        if conflicting {
            prop_assert_eq!(result, Err(ErrorKind::ConflictingUpdateOperators));
            return Ok(());
        }
        // The last change with the same path and modifier wins; digits sort before letters.
        let mut last: Vec<(Vec<&str>, Edit)> = Vec::new();
        for (path, edit) in changes {
            last.retain(|(known, _)| *known != path);
            last.push((path, edit));
        }
        last.sort_by(|(left, _), (right, _)| left.cmp(right));
        let mut expected = Bson::Document(document.clone());
        let outcome: Result<(), ()> = last.iter().try_for_each(|(path, edit)| edit.edit(&mut expected, path));
        let Bson::Document(expected) = expected else { unreachable!() };
        match outcome {
            Err(()) => prop_assert!(result.is_err(), "{result:?}"),
            Ok(()) => {
                let updated = result.expect("the model accepts it");
                prop_assert_eq!(updated.is_none(), expected == document);
                prop_assert_eq!(updated.unwrap_or(document), expected);
            }
        }
    }

    #[test]
    fn a_second_application_of_set_changes_nothing(
        document in documents(values()),
        path in paths(),
        value in values(),
    ) {
        let update = doc! { "$set": { path.join("."): value } };
        if let Ok(Some(updated)) = apply(&update, &document) {
            prop_assert_eq!(apply(&update, &updated), Ok(None));
        }
    }

    #[test]
    fn min_and_max_keep_the_extreme(left in values(), right in values()) {
        let extreme = |modifier: &str| {
            let update = doc! { modifier: { "a": right.clone() } };
            apply(&update, &doc! { "a": left.clone() })
                .expect("no type is refused")
                .map_or(left.clone(), |updated| updated.get("a").expect("there").clone())
        };
        let compare = |l: &Bson, r: &Bson| {
            let (l, r) = (raw(&doc! { "": l.clone() }), raw(&doc! { "": r.clone() }));
            let value = |document: &RawDocumentBuf| {
                bson::RawBson::from(document.get("").expect("fine").expect("there"))
            };
            document::order::compare(value(&l).as_raw_bson_ref(), value(&r).as_raw_bson_ref())
        };
        for value in [&left, &right] {
            prop_assert!(compare(&extreme("$min"), value).is_le());
            prop_assert!(compare(&extreme("$max"), value).is_ge());
        }
    }
}

#[test]
fn results_above_the_size_limit_are_refused() {
    let half = "x".repeat(DOCUMENT_BYTES_MAX / 2);
    let document = doc! { "_id": 1, "a": &half };
    assert_eq!(
        apply(&doc! { "$set": { "b": &half } }, &document),
        Err(ErrorKind::Location(17419))
    );
}

#[test]
fn results_above_the_nesting_limit_are_refused() {
    let nested = |levels: usize| (1..levels).fold(doc! {}, |inner, _| doc! { "a": inner });
    let set = |levels| {
        apply(
            &doc! { "$set": { "b.c": nested(levels) } },
            &doc! { "b": {} },
        )
    };
    assert!(set(NESTING_MAX - 1).is_ok());
    assert_eq!(set(NESTING_MAX), Err(ErrorKind::Overflow));
    let path = vec!["a"; NESTING_MAX + 1].join(".");
    assert!(apply(&doc! { "$set": { &path: 1 } }, &doc! {}).is_ok());
    let path = format!("{path}.a");
    assert_eq!(
        apply(&doc! { "$set": { path: 1 } }, &doc! {}),
        Err(ErrorKind::Overflow)
    );
}

#[test]
fn an_upsert_without_any_id_is_refused() {
    let update = raw(&doc! { "$set": { "a": 1 } });
    let update = Update::parse(&update, &[]).expect("valid");
    let filter = Filter::parse(&raw(&doc! {})).expect("valid");
    let error = update
        .upsert(&filter, None, &UpdateContext::default())
        .expect_err("no _id");
    assert_eq!(error.kind, ErrorKind::InvalidIdField);
}

#[test]
fn the_matched_element_is_that_of_the_last_array_condition() {
    let document = raw(&doc! { "a": [1, 2, 3], "b": { "c": [{ "d": 1 }, { "d": 2 }] }, "e": 1 });
    let matched = |query: Document| {
        let filter = Filter::parse(&raw(&query)).expect("valid");
        filter.matched_element(&document)
    };
    assert_eq!(matched(doc! { "a": { "$gt": 1 } }), Some(1));
    assert_eq!(matched(doc! { "a": 3, "b.c.d": 1 }), Some(0));
    assert_eq!(
        matched(doc! { "$and": [{ "b.c": { "$elemMatch": { "d": 2 } } }] }),
        Some(1)
    );
    assert_eq!(matched(doc! { "e": 1 }), None);
    assert_eq!(matched(doc! { "a": 3, "e": 1 }), Some(2));
}

/// The order is that of MongoDB 8.0.
#[test]
fn the_precedence_of_element_matches_on_one_path_is_by_their_conditions() {
    let on_fields = [
        (doc! { "b": 4, "a": 4 }, bson!({ "a": 4, "b": 4 })),
        (
            doc! { "b": 5, "a": 5, "c": 5 },
            bson!({ "a": 5, "b": 5, "c": 5 }),
        ),
        (doc! { "a": 6, "c": 6 }, bson!({ "a": 6, "c": 6 })),
        (doc! { "$or": [{ "a": 7 }, { "b": 7 }] }, bson!({ "a": 7 })),
        (
            doc! { "$or": [{ "a": 8 }, { "$or": [{ "b": 8 }, { "c": 8 }] }] },
            bson!({ "a": 8 }),
        ),
        (doc! { "$or": [{ "a": 9 }, { "c": 9 }] }, bson!({ "a": 9 })),
        (
            doc! { "$or": [{ "a": 2 }, { "a": 3 }, { "b": 2 }] },
            bson!({ "a": 2 }),
        ),
        (doc! { "a": 1 }, bson!({ "a": 1 })),
        (doc! { "b": 3 }, bson!({ "b": 3 })),
        (doc! { "a": { "$gt": 100 } }, bson!({ "a": 101 })),
        (doc! { "a": { "$not": { "$type": "int" } } }, bson!({})),
    ];
    let on_values = [
        (doc! { "$eq": 1 }, bson!(1)),
        (doc! { "$lte": -5 }, bson!(-6)),
        (doc! { "$gte": 50, "$lte": 60 }, bson!(51)),
        (doc! { "$gt": 10, "$lt": 20 }, bson!(11)),
        (doc! { "$lt": 40, "$gte": 30 }, bson!(31)),
        (doc! { "$gt": 100 }, bson!(101)),
        (doc! { "$in": [2, 3] }, bson!(2)),
        (doc! { "$not": { "$type": "number" } }, bson!("s")),
    ];
    for pair in on_fields.windows(2).chain(on_values.windows(2)) {
        let document = raw(&doc! { "l": [&pair[0].1, &pair[1].1] });
        for [a, b] in [[&pair[0].0, &pair[1].0], [&pair[1].0, &pair[0].0]] {
            let query = doc! { "l": { "$all": [{ "$elemMatch": a }, { "$elemMatch": b }] } };
            let filter = Filter::parse(&raw(&query)).expect("valid");
            assert_eq!(filter.matched_element(&document), Some(1), "{query}");
        }
    }
}

/// The expected positions for the current edition are those of MongoDB 8.0.
#[test]
fn the_precedence_of_array_conditions_is_by_operator_and_path_except_in_frozen_editions() {
    let document = raw(&doc! { "a": [0, 3], "b": [3, 0], "c": [{ "x": 1 }] });
    for (query, current, frozen) in [
        (doc! { "a": { "$gte": 1, "$lte": 4 } }, 1, 0),
        (doc! { "a": { "$lte": 4, "$gte": 1 } }, 1, 1),
        (doc! { "a": { "$lt": 4, "$lte": 4, "$eq": 3 } }, 0, 1),
        (doc! { "a": { "$in": [3, 4], "$gte": 0 } }, 1, 0),
        (doc! { "a": { "$gte": 0, "$in": [3] } }, 0, 1),
        (doc! { "b": 3, "a": 3 }, 0, 1),
        (
            doc! { "b": { "$gte": 0 }, "$or": [{ "a": 3 }, { "a": 3 }] },
            0,
            1,
        ),
        (
            doc! { "$or": [{ "a": 3 }, { "a": 4 }], "b": { "$gte": 0 } },
            1,
            0,
        ),
        (doc! { "a": 3, "c": { "$elemMatch": { "x": 1 } } }, 1, 0),
        (
            doc! { "a": { "$gt": 2 }, "$and": [{ "a": 0 }, { "b": 3 }] },
            1,
            0,
        ),
        (doc! { "a": { "$all": [3, 0] } }, 0, 0),
    ] {
        let matched = |edition| {
            let context = crate::Context::none().in_edition(edition);
            let filter = Filter::parse_in(&raw(&query), &context).expect("valid");
            filter.matched_element(&document)
        };
        assert_eq!(
            matched(document::Edition::CURRENT),
            Some(current),
            "{query}"
        );
        assert_eq!(
            matched(document::Edition::LAST_FROZEN),
            Some(frozen),
            "{query}"
        );
    }
}

#[test]
fn replacements_and_positional_updates_are_recognized() {
    let parse = |update: Document| Update::parse(&raw(&update), &[]).expect("valid");
    assert!(parse(doc! { "a": 1 }).is_replacement());
    assert!(parse(doc! {}).is_replacement());
    assert!(!parse(doc! { "$set": { "a": 1 } }).is_replacement());
    assert!(parse(doc! { "$set": { "a.$": 1 } }).is_positional());
    assert!(!parse(doc! { "$set": { "a.$[]": 1 } }).is_positional());
}

/// Tests the binary search among values against a linear search.
mod sets {
    use bson::raw::{RawBson, RawBsonRef};
    use proptest::prelude::*;

    use super::{Update, UpdateContext};
    use crate::Context;
    use crate::testing::any_value;
    use document::raw::{DocumentWriter, array_of, members};
    use document::{Edition, order};

    fn equal(left: &RawBson, right: &RawBson) -> bool {
        order::compare(left.as_raw_bson_ref(), right.as_raw_bson_ref()).is_eq()
    }

    /// Encodes values for comparison, because NaN does not equal itself.
    fn bytes(values: &[RawBson]) -> Vec<u8> {
        let array = array_of(values.iter().map(RawBson::as_raw_bson_ref));
        array.as_bytes().to_vec()
    }

    /// `array` after `{$operator: {a: values}}`, with the values under `$each` if `each` is set.
    fn updated(operator: &str, each: bool, values: &[RawBson], array: &[RawBson]) -> Vec<RawBson> {
        let list = |values: &[RawBson]| array_of(values.iter().map(RawBson::as_raw_bson_ref));
        let mut update = DocumentWriter::with_capacity(64);
        let modifier = update.begin_document(operator);
        match each {
            true => {
                let clauses = update.begin_document("a");
                update.append("$each", RawBsonRef::Array(&list(values)));
                update.end(clauses);
            }
            false => update.append("a", RawBsonRef::Array(&list(values))),
        }
        update.end(modifier);
        let mut document = DocumentWriter::with_capacity(64);
        document.append("a", RawBsonRef::Array(&list(array)));
        let (update, document) = (update.finish(), document.finish());
        let context = Context::none().in_edition(Edition::First);
        let parsed = Update::parse_in(&update, &[], &context).expect("a valid update");
        let changed = parsed
            .apply(&document, &UpdateContext::default())
            .expect("an array")
            .unwrap_or(document);
        let Ok(Some(RawBsonRef::Array(array))) = changed.get("a") else {
            panic!("the array stays one");
        };
        members(array).map(RawBson::from).collect()
    }

    proptest! {
        #[test]
        fn add_to_set_and_pull_all_agree_with_a_linear_search(
            array in prop::collection::vec(any_value(), 0..8),
            values in prop::collection::vec(any_value(), 0..8),
        ) {
            let mut added = array.clone();
            for value in &values {
                if !added.iter().any(|member| equal(member, value)) {
                    added.push(value.clone());
                }
            }
            prop_assert_eq!(bytes(&updated("$addToSet", true, &values, &array)), bytes(&added));
            let mut left = array.clone();
            left.retain(|member| !values.iter().any(|value| equal(member, value)));
            prop_assert_eq!(bytes(&updated("$pullAll", false, &values, &array)), bytes(&left));
        }
    }
}
