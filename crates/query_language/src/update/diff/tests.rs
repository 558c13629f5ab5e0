//! The expected diffs and paths are those of MongoDB 8.0.

use bson::{Bson, Document, doc};

use super::*;
use crate::update::{Update, UpdateContext};

fn raw(document: &Document) -> RawDocumentBuf {
    RawDocumentBuf::try_from(document).unwrap()
}

fn diff_with(before: &Document, update: &Document, filters: &[Document]) -> Option<Diff> {
    let (before, context) = (raw(before), UpdateContext::default());
    let filters: Vec<_> = filters.iter().map(raw).collect();
    let update = Update::parse(&*raw(update), &filters).unwrap();
    let after = update.apply(&before, &context).unwrap();
    update.diff(&before, after.as_ref().unwrap_or(&before), &context, &[])
}

/// Compares bytes, so field order and types count.
#[track_caller]
fn assert_same(actual: &RawDocument, expected: &Document) {
    let shown = Document::try_from(actual).unwrap();
    assert!(actual == &*raw(expected), "{shown} is not {expected}");
}

#[track_caller]
fn check(before: Document, update: Document, expected: Document) {
    let diff = diff_with(&before, &update, &[]).expect("something was written");
    assert_same(diff.as_document(), &expected);
}

#[test]
fn operators_report_the_paths_that_they_wrote() {
    check(
        doc! {"o": {"a": 1, "b": 2}, "same": 1, "nan": f64::NAN},
        doc! {"$set": {"o": {"a": 1, "b": 3}, "same": 1}},
        doc! {"u": {"o": {"a": 1, "b": 3}}},
    );
    check(
        doc! {"z": 1, "b": 1, "m": {"z": 1, "a": 1}, "d": 1, "c": 1},
        doc! {"$set": {"z": 2, "b": 2, "y.x": 1, "m.z": 2, "m.a": 2}, "$unset": {"d": 1, "c": 1}},
        doc! {
            "d": {"c": false, "d": false},
            "u": {"b": 2, "z": 2},
            "i": {"y": {"x": 1}},
            "sm": {"u": {"a": 2, "z": 2}},
        },
    );
    check(
        doc! {"nan": f64::NAN, "n": 1},
        doc! {"$inc": {"nan": 1, "n": 0}},
        doc! {"u": {"nan": f64::NAN}},
    );
}

#[test]
fn a_rename_removes_its_source_after_writing_its_destination() {
    check(
        doc! {"z": 1, "a": 1, "q": 1, "y": 1},
        doc! {"$rename": {"z": "b", "a": "y"}, "$unset": {"q": 1}},
        doc! {"d": {"z": false, "q": false, "a": false}, "u": {"y": 1}, "i": {"b": 1}},
    );
}

#[test]
fn elements_are_in_numeric_order_and_padding_is_not_reported() {
    check(
        doc! {"l": [1, {}]},
        doc! {"$set": {"l.10": null, "l.2.a": 1, "l.1.a": 1}, "$unset": {"l.0": 1, "l.5": 1}},
        doc! {"sl": {"a": true, "u0": null, "s1": {"i": {"a": 1}}, "u2": {"a": 1}, "u10": null}},
    );
}

#[test]
fn only_a_plain_append_reports_single_elements() {
    let push = |clauses: Document| doc! {"$push": {"l": clauses}};
    let whole = |array: &[i32]| doc! {"u": {"l": array}};
    let appended = || doc! {"sl": {"a": true, "u1": 2}};
    for (update, expected) in [
        (push(doc! {"$each": [2]}), appended()),
        (push(doc! {"$each": [2], "$slice": 2}), appended()),
        (push(doc! {"$each": [2], "$position": 5}), appended()),
        (doc! {"$addToSet": {"l": {"$each": [1, 2]}}}, appended()),
        (push(doc! {"$each": [2], "$position": 1}), whole(&[1, 2])),
        (push(doc! {"$each": [2], "$sort": 1}), whole(&[1, 2])),
        (push(doc! {"$each": [2], "$slice": 1}), whole(&[1])),
        (doc! {"$pop": {"l": 1}}, whole(&[])),
        (doc! {"$pull": {"l": 1}}, whole(&[])),
    ] {
        check(doc! {"l": [1]}, update, expected);
    }
    check(doc! {"l": []}, push(doc! {"$each": [2]}), whole(&[2]));
    let nothing = push(doc! {"$each": [], "$slice": 5});
    assert_eq!(diff_with(&doc! {"l": [1]}, &nothing, &[]), None);
    let nothing = push(doc! {"$each": [], "$sort": 1});
    assert_eq!(diff_with(&doc! {"l": []}, &nothing, &[]), None);
}

#[test]
fn array_filters_report_a_path_an_element_or_the_array() {
    let before = doc! {"l": [{"a": 1}, {"a": 2}, {"a": 3}]};
    for (least, expected) in [
        (3, doc! {"sl": {"a": true, "s2": {"u": {"a": 2}}}}),
        (2, doc! {"sl": {"a": true, "u2": {"a": 2}}}),
        (1, doc! {"u": {"l": [{"a": 2}, {"a": 2}, {"a": 2}]}}),
    ] {
        let filters = [doc! {"e.a": {"$gte": least}}];
        let diff = diff_with(&before, &doc! {"$set": {"l.$[e].a": 2}}, &filters);
        assert_same(diff.unwrap().as_document(), &expected);
    }
}

#[test]
fn a_comparison_keeps_field_order_and_prefers_the_smaller_form() {
    let long = "x".repeat(200);
    let before = doc! {"p": &long, "o": {"a": 1}, "l": [&long, 2, 3], "z": 1, "a": 1, "b": 2};
    let after = doc! {"p": &long, "o": {"a": 2}, "l": [&long, 3], "b": 2, "a": 1};
    let diff = Diff::between(&raw(&before), &raw(&after)).unwrap();
    let expected = doc! {
        "d": {"z": false},
        "u": {"o": {"a": 2}},
        "i": {"a": 1},
        "sl": {"a": true, "l": 2, "u1": 3},
    };
    assert_same(diff.as_document(), &expected);
    assert_eq!(diff.paths().truncated, [("l".to_owned(), 2)]);

    let padded = |length: usize, a: i32| raw(&doc! {"_id": 1, "p": "x".repeat(length), "a": a});
    assert_eq!(Diff::between(&padded(6, 1), &padded(6, 2)), None);
    assert!(Diff::between(&padded(7, 1), &padded(7, 2)).is_some());
}

#[test]
fn paths_with_dots_or_numeric_names_are_disambiguated() {
    let diff = Diff(raw(&doc! {
        "u": {"0": 1, "a.b": 1},
        "sl": {"a": true, "s0": {"d": {"1": false, "01": false}, "i": {"2": 1}}, "u1": 1},
    }));
    let paths = diff.paths();
    assert_same(
        &paths.updated,
        &doc! {"0": 1, "a.b": 1, "l.0.2": 1, "l.1": 1},
    );
    assert_eq!(paths.removed, ["l.0.1", "l.0.01"]);
    assert_same(
        &paths.ambiguous,
        &doc! {"a.b": ["a.b"], "l.0.2": ["l", 0, "2"], "l.0.1": ["l", 0, "1"]},
    );
}

#[test]
fn many_paths_below_a_long_name_are_reported_as_the_whole_field() {
    let name = "n".repeat(10_000);
    let array = vec![Bson::Int32(1); 100];
    check(
        doc! {&name: [1], "gone": 1},
        doc! {"$push": {&name: {"$each": &array[1..]}}, "$unset": {"gone": 1}},
        doc! {"d": {"gone": false}, "u": {&name: &array}},
    );
}
