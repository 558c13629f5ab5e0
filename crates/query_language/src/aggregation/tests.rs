//! Tests pipelines against reference implementations with plain loops, and checks their laziness
//! and limits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bson::raw::{RawArrayBuf, RawDocument, RawDocumentBuf};
use bson::{Bson, Document, doc, rawdoc};
use document::raw::DocumentWriter;
use document::{DocumentError, ErrorKind};
use proptest::prelude::*;

use super::borrowed::{BorrowedDocuments, LendDocuments};
use super::pipeline::Pipeline;
use crate::context::{Context, DocumentStream};
use crate::projection::TopLevelFields;
use crate::testing::any_value;

fn raw(document: &Document) -> RawDocumentBuf {
    RawDocumentBuf::try_from(document).expect("names without NUL")
}

fn parse(stages: &[Document]) -> Pipeline {
    let mut array = RawArrayBuf::new();
    for stage in stages {
        array.push(raw(stage));
    }
    Pipeline::parse(&array, &Context::at(0, 1)).expect("valid")
}

fn input(documents: &[Document]) -> DocumentStream {
    let documents: Vec<_> = documents.iter().map(|document| Ok(raw(document))).collect();
    Box::new(documents.into_iter())
}

fn run(stages: &[Document], documents: &[Document]) -> Vec<Document> {
    let output: Result<Vec<_>, _> = parse(stages).run(input(documents)).collect();
    let output = output.expect("no stage fails");
    output
        .iter()
        .map(|d| Document::try_from(d).expect("well-formed"))
        .collect()
}

/// A source of borrowed documents whose owned copies contain only the needed fields.
struct DocumentLender(std::vec::IntoIter<RawDocumentBuf>, Option<RawDocumentBuf>);

impl LendDocuments for DocumentLender {
    fn lend(&mut self) -> Option<Result<&RawDocument, DocumentError>> {
        let next = self.0.next()?;
        Some(Ok(self.1.insert(next)))
    }

    fn give(
        &mut self,
        needed: Option<&TopLevelFields>,
    ) -> Option<Result<RawDocumentBuf, DocumentError>> {
        let next = self.0.next()?;
        Some(Ok(needed.map_or(next.clone(), |needed| needed.of(&next))))
    }
}

/// A document with values of any type in the fields `k`, `v` and `w`, which may be duplicated.
fn any_row() -> impl Strategy<Value = RawDocumentBuf> {
    let field = (prop::sample::select(vec!["k", "v", "w"]), any_value());
    prop::collection::vec(field, 0..5).prop_map(|fields| {
        let mut row = DocumentWriter::with_capacity(64);
        for (name, value) in &fields {
            row.append(name, value.as_raw_bson_ref());
        }
        row.finish()
    })
}

proptest! {
    /// Grouping by a plain field, which takes the one-pass extraction fast path, must match
    /// grouping by an equivalent expression.
    #[test]
    fn grouping_by_a_field_matches_grouping_by_an_equivalent_expression(
        some in prop::collection::vec(any_row(), 0..12), order in prop::collection::vec(any::<prop::sample::Index>(), 0..40),
        collated in any::<bool>(),
    ) {
        // Repeat rows, so that groups contain more than one.
        let chosen = order.iter().filter(|_| !some.is_empty()).map(|at| some[at.index(some.len())].clone());
        let rows: Vec<RawDocumentBuf> = chosen.collect();
        let grouped = |key: Bson, value: Bson| doc! { "$group": {
            "_id": key, "n": { "$sum": 1 }, "sum": { "$sum": value.clone() }, "least": { "$min": value.clone() },
            "all": { "$push": value },
        } };
        let same = |path: &str| Bson::from(doc! { "$cond": [true, path, Bson::Null] });
        let english = document::Collation::parse(&rawdoc! { "locale": "en", "strength": 2 }).expect("valid");
        let context = Context::at(0, 1).with_collation(english.filter(|_| collated));
        let pipeline = |stage: Document| {
            let mut stages = RawArrayBuf::new();
            stages.push(raw(&stage));
            Pipeline::parse(&stages, &context).expect("valid")
        };
        let stream = |rows: Vec<RawDocumentBuf>| -> DocumentStream { Box::new(rows.into_iter().map(Ok)) };
        let by_expressions = pipeline(grouped(same("$k"), same("$v"))).run(stream(rows.clone()));
        let by_expressions: Result<Vec<_>, _> = by_expressions.collect();
        let by_fields = pipeline(grouped("$k".into(), "$v".into()));
        prop_assert_eq!(&by_fields.run(stream(rows.clone())).collect::<Result<Vec<_>, _>>(), &by_expressions);
        let needed = ["k".to_owned(), "v".to_owned()].into();
        let on_loan = Box::new(DocumentLender(rows.into_iter(), None));
        let on_loan = BorrowedDocuments::new(on_loan, TopLevelFields::new(&needed));
        prop_assert_eq!(by_fields.run_borrowed(on_loan).collect::<Result<Vec<_>, _>>(), by_expressions);
    }
}

/// A stream of documents, and a counter of how many have been pulled from it.
fn counting(documents: usize) -> (DocumentStream, Arc<AtomicUsize>) {
    let pulled = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&pulled);
    let stream = (0..documents).map(move |number| {
        counter.fetch_add(1, Ordering::Relaxed);
        Ok(rawdoc! { "n": number as i64 })
    });
    (Box::new(stream), pulled)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn group_accumulators_match_a_reference_implementation(rows in prop::collection::vec((0i32..4, -100i32..100), 0..30)) {
        let documents: Vec<Document> = rows.iter().map(|(k, v)| doc! { "k": k, "v": v }).collect();
        let groups = run(
            &[doc! { "$group": {
                "_id": "$k", "n": { "$sum": 1 }, "sum": { "$sum": "$v" }, "avg": { "$avg": "$v" },
                "min": { "$min": "$v" }, "max": { "$max": "$v" }, "all": { "$push": "$v" },
            } }],
            &documents,
        );
        let mut expected: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for (key, value) in rows {
            expected.entry(key).or_default().push(value);
        }
        let expected: Vec<Document> = expected
            .into_iter()
            .map(|(key, values)| {
                let sum: i32 = values.iter().sum();
                doc! {
                    "_id": key,
                    "n": values.len() as i32,
                    "sum": sum,
                    "avg": f64::from(sum) / values.len() as f64,
                    "min": values.iter().min().copied(),
                    "max": values.iter().max().copied(),
                    "all": values.into_iter().map(Bson::Int32).collect::<Vec<_>>(),
                }
            })
            .collect();
        prop_assert_eq!(groups, expected);
    }

    #[test]
    fn splitting_off_the_leading_find_preserves_the_results(
        rows in prop::collection::vec((0i32..6, 0i32..6), 0..25),
        stages in prop::collection::vec((0usize..6, 1i32..6), 0..6),
    ) {
        let documents: Vec<Document> =
            rows.iter().enumerate().map(|(id, (a, b))| doc! { "_id": id as i32, "a": a, "b": b }).collect();
        let stages: Vec<Document> = stages
            .into_iter()
            .map(|(kind, number)| match kind {
                0 => doc! { "$match": { "a": { "$gte": number } } },
                1 => doc! { "$sort": { "b": 1, "_id": -1 } },
                2 => doc! { "$skip": number },
                3 => doc! { "$limit": number },
                4 => doc! { "$match": { "b": { "$ne": number } } },
                _ => doc! { "$count": "n" },
            })
            .collect();
        let (leading, rest) = parse(&stages).split_leading().expect("valid");
        let mut found: Vec<RawDocumentBuf> =
            documents.iter().map(raw).filter(|document| leading.filter.matches(document)).collect();
        if let Some(sort) = &leading.sort {
            found.sort_by(|left, right| sort.compare(left, right));
        }
        let limit = leading.limit.map_or(usize::MAX, |limit| limit as usize);
        let mut found: Vec<RawDocumentBuf> =
            found.into_iter().skip(leading.skip as usize).take(limit).collect();
        if let Some(shape) = leading.count {
            let count = found.len();
            found.clear();
            if count > 0 {
                found.push(raw(&doc! { shape.field: count as i32 }));
            }
        }
        let split: Vec<RawDocumentBuf> = rest
            .run(Box::new(found.into_iter().map(Ok)))
            .collect::<Result<_, _>>()
            .expect("no stage fails");
        let whole: Vec<RawDocumentBuf> = run(&stages, &documents).iter().map(raw).collect();
        prop_assert_eq!(split, whole);
    }
}

#[test]
fn stages_pull_no_more_than_they_need() {
    let (stream, pulled) = counting(1000);
    let stages = [
        doc! { "$match": { "n": { "$gte": 10 } } },
        doc! { "$skip": 5 },
        doc! { "$limit": 3 },
    ];
    let output: Vec<_> = parse(&stages).run(stream).collect();
    assert_eq!(output.len(), 3);
    assert_eq!(pulled.load(Ordering::Relaxed), 18);
    let (stream, pulled) = counting(1000);
    let mut unread = parse(&[doc! { "$sort": { "n": -1 } }]).run(stream);
    assert_eq!(
        pulled.load(Ordering::Relaxed),
        0,
        "nothing happens before the first pull"
    );
    assert!(unread.next().is_some());
    assert_eq!(pulled.load(Ordering::Relaxed), 1000);
}

#[test]
fn an_error_ends_the_stream() {
    let failing = |at: i64| -> DocumentStream {
        Box::new((0..10i64).map(move |number| match number == at {
            true => Err(DocumentError::bad_value("broken")),
            false => Ok(rawdoc! { "n": number }),
        }))
    };
    for stages in [
        vec![doc! { "$match": {} }, doc! { "$skip": 1 }],
        vec![doc! { "$sort": { "n": 1 } }],
        vec![doc! { "$group": { "_id": "$n" } }],
        vec![doc! { "$count": "n" }],
        vec![doc! { "$project": { "n": 1 } }, doc! { "$unwind": "$n" }],
    ] {
        let output: Vec<_> = parse(&stages).run(failing(4)).collect();
        let errors = output.iter().filter(|result| result.is_err()).count();
        assert_eq!(errors, 1, "{stages:?}");
        assert!(output.last().is_some_and(Result::is_err), "{stages:?}");
    }
}

#[test]
fn group_fails_at_the_memory_limit() {
    for (groups, kind) in [
        (1, ErrorKind::ExceededMemoryLimit),
        (4, ErrorKind::QueryExceededMemoryLimitNoDiskUseAllowed),
    ] {
        let text = "x".repeat(1 << 20);
        let stream = (0..200).map(move |n| Ok(rawdoc! { "g": n % groups, "t": text.as_str() }));
        let pipeline = parse(&[doc! { "$group": { "_id": "$g", "all": { "$push": "$t" } } }]);
        let output: Vec<_> = pipeline.run(Box::new(stream)).collect();
        let error = output[0].as_ref().expect_err("200 MiB do not fit");
        assert_eq!(error.kind, kind);
    }
}

#[test]
fn documents_between_stages_may_be_larger_than_those_returned() {
    let text = "x".repeat(1 << 20);
    let stream = (0..20).map(move |_| Ok(rawdoc! { "t": text.as_str() }));
    let stages = [
        doc! { "$group": { "_id": 1, "all": { "$push": "$t" } } },
        doc! { "$unwind": "$all" },
        doc! { "$count": "n" },
    ];
    let run = |context: Context| {
        let stages: RawArrayBuf = stages.iter().map(raw).collect();
        let pipeline = Pipeline::parse(&stages, &context).expect("valid");
        let output = pipeline.run(Box::new(stream.clone())).next();
        output.expect("a count")
    };
    let counted = run(Context::checking()).expect("20 MiB on their way");
    assert_eq!(counted.get_i32("n").expect("there"), 20);
    // The first edition of the query language limits intermediate documents to 16 MiB.
    let refused = run(Context::checking().in_edition(document::Edition::First));
    assert_eq!(
        refused.expect_err("20 MiB").kind,
        ErrorKind::BsonObjectTooLarge
    );
}

fn number() -> impl Strategy<Value = Bson> {
    prop_oneof![
        4 => (-9i32..9).prop_map(Bson::Int32),
        2 => (-9i64..9).prop_map(Bson::Int64),
        2 => (-9i32..9).prop_map(|n| Bson::Double(f64::from(n) / 4.0)),
        1 => Just(Bson::Null),
        1 => Just(Bson::from("text")),
    ]
}

/// Equality that ignores rounding errors and numeric types, in which MongoDB's window functions
/// differ from its `$group` accumulators.
fn is_near(left: &Bson, right: &Bson) -> bool {
    let number = |value: &Bson| match value {
        Bson::Int32(integer) => Some(f64::from(*integer)),
        Bson::Int64(integer) => Some(*integer as f64),
        other => other.as_f64(),
    };
    match (left, right, number(left).zip(number(right))) {
        (_, _, Some((left, right))) => (left - right).abs() < 1e-9,
        (Bson::Array(left), Bson::Array(right), _) => {
            left.len() == right.len() && left.iter().zip(right).all(|(l, r)| is_near(l, r))
        }
        _ => left == right,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// A sliding window merges partial aggregates. Its result must equal that of a `$group` over
    /// the same documents.
    #[test]
    fn window_functions_match_a_group_over_the_same_documents(
        values in prop::collection::vec(number(), 1..40), from in -6i32..3, width in 0i32..9,
        only_grows in any::<bool>(),
    ) {
        let accumulators = [
            "$sum", "$avg", "$min", "$max", "$first", "$last", "$stdDevPop", "$stdDevSamp", "$push", "$addToSet",
            "$firstN", "$lastN", "$minN", "$maxN", "$topN", "$bottomN", "$top", "$bottom", "$median", "$percentile",
        ];
        let argument = |name: &str| -> Bson {
            match name {
                "$firstN" | "$lastN" | "$minN" | "$maxN" => doc! { "input": "$v", "n": 3 }.into(),
                "$topN" | "$bottomN" => doc! { "output": "$_id", "sortBy": { "v": 1, "_id": 1 }, "n": 3 }.into(),
                "$top" | "$bottom" => doc! { "output": "$_id", "sortBy": { "v": 1, "_id": 1 } }.into(),
                "$median" => doc! { "input": "$v", "method": "approximate" }.into(),
                "$percentile" => doc! { "input": "$v", "method": "approximate", "p": [0, 0.9, 1] }.into(),
                _ => "$v".into(),
            }
        };
        let documents: Vec<Document> = (0i32..)
            .zip(&values)
            .map(|(id, value)| doc! { "_id": id, "v": value })
            .collect();
        let lower = if only_grows { Bson::from("unbounded") } else { Bson::from(from) };
        let window = doc! { "documents": [lower, from + width] };
        let mut output = Document::new();
        let mut group = doc! { "_id": null };
        for name in accumulators {
            output.insert(&name[1..], doc! { name: argument(name), "window": window.clone() });
            group.insert(&name[1..], doc! { name: argument(name) });
        }
        let stage = doc! { "$setWindowFields": { "sortBy": { "_id": 1 }, "output": output } };
        for (index, row) in (0i32..).zip(run(&[stage], &documents)) {
            let within = |document: &&Document| {
                let id = document.get_i32("_id").expect("there");
                (only_grows || index + from <= id) && id <= index + from + width
            };
            let there: Vec<Document> = documents.iter().filter(within).cloned().collect();
            let Some(expected) = run(&[doc! { "$group": group.clone() }], &there).pop() else {
                prop_assert_eq!(row.get("sum"), Some(&Bson::Int32(0)));
                prop_assert_eq!(row.get("min"), Some(&Bson::Null));
                continue;
            };
            for name in accumulators {
                let (found, expected) = (row.get(&name[1..]), expected.get(&name[1..]));
                let (found, expected) = (found.expect("there"), expected.expect("there"));
                prop_assert!(is_near(found, expected), "{} at {}: {} and {}", name, index, found, expected);
            }
        }
    }
}

#[test]
fn redact_counts_loop_iterations_for_each_document_separately() {
    // A repeatable `$rand` depends on the document and on the count of iterations, so equal
    // documents have the same fate only if each count starts at zero.
    let drawn = doc! { "$last": { "$map": { "input": "$tags", "in": { "$rand": {} } } } };
    let stage = doc! { "$redact": { "$cond": [{ "$lt": [drawn, 0.5] }, "$$KEEP", "$$PRUNE"] } };
    let stages = RawArrayBuf::from_iter([raw(&stage)]);
    let documents = vec![doc! { "tags": [1, 2, 3] }; 64];
    let kept = |seed| {
        let context = Context::none().with_repeatable_random(seed);
        let pipeline = Pipeline::parse(&stages, &context).expect("valid");
        let rows: Result<Vec<_>, _> = pipeline.run(input(&documents)).collect();
        rows.expect("no stage fails").len()
    };
    let counts: BTreeSet<usize> = (0..32).map(kept).collect();
    assert_eq!(counts, BTreeSet::from([0, documents.len()]));
}
