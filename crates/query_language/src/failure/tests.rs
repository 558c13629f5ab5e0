//! Tests that a write without a `document::work` limit stops when its operation is interrupted, and
//! never returns a wrong result.

use std::sync::Arc;

use bson::{Bson, Document, RawDocumentBuf, doc};
use document::DocumentError;

use crate::filter::Filter;
use crate::interruption::{self, Requester};
use crate::testing::raw;
use crate::update::{Update, UpdateContext};

struct Killed;

impl Requester for Killed {
    fn has_given_up(&self) -> bool {
        true
    }
}

fn code<T>(outcome: Result<T, DocumentError>) -> Option<i32> {
    outcome.err().map(|error| error.kind.code())
}

/// Asserts that `work` succeeds, and fails with `Interrupted` for a client that has given up.
#[track_caller]
fn assert_interruptible<T>(what: &Document, work: impl Fn() -> Result<T, DocumentError>) {
    assert_eq!(code(work()), None, "{what}");
    let killed = interruption::during(Arc::new(Killed), work);
    assert_eq!(code(killed), Some(11601), "{what}");
}

fn large_arrays() -> RawDocumentBuf {
    let objects: Vec<Document> = (0..20_000).map(|n| doc! { "n": n }).collect();
    raw(doc! { "_id": 1, "objects": objects, "numbers": (0..20_000).collect::<Vec<_>>() })
}

#[test]
fn updates_are_interruptible() {
    let document = large_arrays();
    for (update, filters) in [
        (
            doc! { "$pull": { "objects": { "n": { "$gte": 0 } } } },
            vec![],
        ),
        (doc! { "$pull": { "numbers": { "$gte": 0 } } }, vec![]),
        (doc! { "$inc": { "numbers.$[]": 1 } }, vec![]),
        (
            doc! { "$inc": { "numbers.$[x]": 1 } },
            vec![raw(doc! { "x": -1 })],
        ),
        (
            doc! { "$push": { "objects": { "$each": [], "$sort": { "n": -1 } } } },
            vec![],
        ),
    ] {
        let parsed = Update::parse(&*raw(update.clone()), &filters).expect("valid");
        assert_interruptible(&update, || {
            parsed.apply(&document, &UpdateContext::default())
        });
    }
    let paths = vec![Bson::from("$absent"); 100];
    for stage in [
        doc! { "$set": { "objects.m": 1 } },
        doc! { "$set": { "x": paths } },
    ] {
        let stages = bson::RawArrayBuf::from_iter([raw(stage.clone())]);
        let parsed = Update::parse(&*stages, &[]).expect("valid");
        assert_interruptible(&stage, || {
            parsed.apply(&document, &UpdateContext::default())
        });
    }
}

#[test]
fn validators_are_interruptible() {
    let document = large_arrays();
    for validator in [
        doc! { "$jsonSchema": { "properties": { "numbers": { "items": { "minimum": 0 } } } } },
        doc! { "numbers": { "$elemMatch": { "$lt": 0 } } },
        doc! { "objects": { "$not": { "$elemMatch": { "n": -1 } } } },
        doc! { "$expr": { "$map": { "input": "$numbers", "in": 1 } } },
    ] {
        let filter = Filter::parse(&raw(validator.clone())).expect("valid");
        assert_interruptible(&validator, || filter.validates(&document));
        assert_interruptible(&validator, || filter.try_matches(&document));
    }
}

#[test]
fn the_search_for_the_matched_element_is_interruptible() {
    let (document, query) = (large_arrays(), doc! { "numbers": 0, "objects.n": 19_999 });
    let filter = Filter::parse(&raw(query.clone())).expect("valid");
    assert_eq!(filter.try_matched_element(&document), Ok(Some(19_999)));
    assert_interruptible(&query, || filter.try_matched_element(&document));
}

#[test]
fn a_failed_expression_fails_validation_but_not_the_operation() {
    let filter = Filter::parse(&raw(doc! { "$expr": { "$divide": [1, "$a"] } })).expect("valid");
    assert_eq!(filter.validates(&raw(doc! { "a": 0 })), Ok(false));
}

#[test]
fn a_regex_over_its_step_limit_fails_the_update_or_validator() {
    // A back-reference on a long text makes each backtrack expensive, so the search soon exceeds
    // its limit.
    let condition = doc! { "$regex": r"^(a+)+\1b", "$options": "i" };
    let document = raw(doc! { "_id": 1, "texts": ["a".repeat(1 << 20)] });
    let pull = raw(doc! { "$pull": { "texts": &condition } });
    let pull = Update::parse(&*pull, &[]).expect("valid");
    assert_eq!(
        code(pull.apply(&document, &UpdateContext::default())),
        Some(51156)
    );
    let validator = Filter::parse(&raw(doc! { "texts": { "$not": condition } })).expect("valid");
    assert_eq!(code(validator.validates(&document)), Some(51156));
}

#[test]
fn an_error_fails_only_the_innermost_check() {
    let give_up = |code| super::give_up(DocumentError::location(code, "no answer"));
    give_up(1);
    assert_eq!(code(super::checked(|| Ok(()))), None);
    let outer = super::checked(|| {
        give_up(2);
        assert_eq!(code(super::checked(|| Ok(()))), None);
        let inner = super::checked(|| {
            give_up(3);
            Ok(())
        });
        assert_eq!(code(inner), Some(3));
        Ok(())
    });
    assert_eq!(code(outer), Some(2));
}
