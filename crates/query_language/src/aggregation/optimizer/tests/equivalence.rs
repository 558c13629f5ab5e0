//! Runs random pipelines after each pass, and compares their rows with those of the plan as parsed.

use std::sync::{Arc, Mutex};

use bson::raw::RawArray;
use bson::{Bson, Document, RawArrayBuf, RawDocumentBuf, bson, doc};
use document::DocumentError;
use proptest::prelude::*;
use proptest::sample::select;

use super::{array, raw};
use crate::aggregation::optimizer::Pass;
use crate::aggregation::optimizer::narrowing::Hints;
use crate::aggregation::pipeline::Pipeline;
use crate::context::{Collections, Context, DocumentStream};
use crate::wanted::Wanted;

const PATHS: [&str; 8] = ["a", "b", "a.a", "a.b", "b.a", "a.0", "_id", "j.a"];

/// Every collection has the same rows. Its queries are not optimized.
#[derive(Debug)]
pub(super) struct Rows {
    rows: Vec<RawDocumentBuf>,
    /// The pipelines that were run.
    pub queries: Mutex<Vec<RawArrayBuf>>,
}

impl Rows {
    pub fn new(rows: &[Document]) -> Arc<Rows> {
        Arc::new(Rows {
            rows: rows.iter().map(raw).collect(),
            queries: Mutex::default(),
        })
    }

    pub fn context(self: &Arc<Self>) -> Context {
        Context::at(0, 1).with_collections(self.clone())
    }

    pub fn run(&self, pipeline: &Pipeline) -> Result<Vec<RawDocumentBuf>, DocumentError> {
        pipeline.run(self.stream()).collect()
    }

    fn stream(&self) -> DocumentStream {
        Box::new(self.rows.clone().into_iter().map(Ok))
    }
}

impl Collections for Rows {
    fn aggregate(
        &self,
        _: Option<&str>,
        pipeline: &RawArray,
        context: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        let mut queries = self.queries.lock().expect("no test panics with the lock");
        queries.push(pipeline.to_owned());
        drop(queries);
        Ok(Pipeline::parse(pipeline, context)?.run(self.stream()))
    }
}

fn value() -> impl Strategy<Value = Bson> {
    let scalar = select(vec![bson!(0), bson!(1), bson!(2), bson!("x"), Bson::Null]);
    scalar.prop_recursive(2, 6, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Bson::Array),
            (inner.clone(), inner).prop_map(|(a, b)| bson!({ "a": a, "b": b })),
        ]
    })
}

fn rows() -> impl Strategy<Value = Vec<Document>> {
    let fields = (prop::option::of(value()), prop::option::of(value()));
    prop::collection::vec(fields, 3..9).prop_map(|rows| {
        let row = |(id, (a, b)): (i32, (Option<Bson>, Option<Bson>))| {
            // Only large rows are narrowed, and have fields set aside.
            let mut row = doc! { "_id": id, "padding": "x".repeat(5_000 * (id as usize % 2)) };
            row.extend(a.map(|it| ("a".to_owned(), it)));
            row.extend(b.map(|it| ("b".to_owned(), it)));
            row
        };
        (0..).zip(rows).map(row).collect()
    })
}

fn filter() -> impl Strategy<Value = Document> {
    let test = (select(&PATHS[..]), value(), 0..12).prop_map(|(path, value, form)| match form {
        0 => doc! { path: { "$ne": value } },
        1 => doc! { path: { "$gte": value, "$lt": 2 } },
        2 => doc! { path: { "$in": [value, 1] } },
        3 => doc! { path: { "$exists": value != Bson::Null } },
        4 => doc! { path: { "$regex": "^x", "$options": "i" } },
        5 => doc! { path: { "$elemMatch": { "a": value } } },
        6 => doc! { path: { "$all": vec![value; 9] } },
        7 => doc! { "$expr": { "$lte": [format!("${path}"), { "$literal": value }] } },
        8 => doc! { "$comment": path },
        _ => doc! { path: value },
    });
    test.prop_recursive(2, 6, 2, |inner| {
        let connective = select(vec!["$and", "$or", "$nor", ""]);
        (connective, inner.clone(), inner).prop_map(|(name, mut first, second)| {
            if name.is_empty() {
                first.extend(second);
                return first;
            }
            doc! { name: [first, second] }
        })
    })
}

/// One stage, or a few that belong together.
fn local_stages() -> BoxedStrategy<Vec<Document>> {
    let names = (select(vec!["a", "b"]), select(&PATHS[..5]), 1..4, 0..15);
    let other = names.prop_map(|(name, path, rows, form)| {
        let value = format!("${path}");
        match form {
            0 => vec![doc! { "$set": { name: value } }],
            1 => vec![doc! { "$set": { path: rows } }],
            2 => vec![doc! { "$project": { name: value } }],
            3 => vec![doc! { "$project": { path: 1 } }],
            4 => vec![doc! { "$unset": path }],
            5 => vec![doc! { "$replaceWith": { "a": "$b", "b": "$a", "_id": "$_id" } }],
            6 => vec![doc! { "$unwind": value }],
            7 => vec![doc! { "$unwind": { "path": value, "preserveNullAndEmptyArrays": true } }],
            8 => vec![doc! { "$sort": { name: 1, "_id": -1 } }],
            9 => vec![doc! { "$skip": rows }],
            10 => vec![doc! { "$limit": rows }],
            11 => vec![doc! { "$sort": { "_id": -1 } }, doc! { "$limit": rows }],
            12 => {
                vec![doc! { "$set": { "a": [&value], "b": { "$ifNull": [&value, "$$REMOVE"] } } }]
            }
            13 => vec![doc! { "$setWindowFields": {
                "sortBy": { "_id": -1 }, "output": { name: { "$documentNumber": {} } }
            } }],
            // The groups are put in order, in which an array or a missing key could tie.
            _ => vec![
                doc! { "$group": { "_id": value, "a": { "$first": "$_id" }, "b": { "$sum": 1 } } },
                doc! { "$sort": { "a": 1, "b": 1, "_id": 1 } },
            ],
        }
    });
    let matching = filter().prop_map(|it| vec![doc! { "$match": it }]);
    prop_oneof![3 => other, 2 => matching].boxed()
}

fn concatenated(
    stages: impl Strategy<Value = Vec<Document>>,
    count: std::ops::Range<usize>,
) -> impl Strategy<Value = Vec<Document>> {
    prop::collection::vec(stages, count).prop_map(|it| it.concat())
}

fn pipeline() -> impl Strategy<Value = Vec<Document>> {
    let foreign = (concatenated(local_stages(), 0..3), 0..4).prop_map(|(inner, form)| {
        let by_fields = doc! {
            "from": "c", "localField": "a", "foreignField": "b", "pipeline": &inner, "as": "j"
        };
        let unwind = doc! { "$unwind": { "path": "$j", "preserveNullAndEmptyArrays": form == 1 } };
        match form {
            0 | 1 => vec![doc! { "$lookup": by_fields }, unwind],
            2 => vec![
                doc! { "$lookup": { "from": "c", "pipeline": inner, "as": "j" } },
                unwind,
            ],
            _ => vec![doc! { "$unionWith": { "coll": "c", "pipeline": inner } }],
        }
    });
    concatenated(prop_oneof![6 => local_stages(), 1 => foreign], 2..7)
}

/// Stages that read the variable `v`, in each way in which a stage can get its value.
fn correlated_stage() -> impl Strategy<Value = Document> {
    let reads = || doc! { "$set": { "a": "$$v" } };
    select(vec![
        doc! { "$match": { "$expr": { "$eq": ["$a", "$$v"] } } },
        doc! { "$match": { "b": { "$ne": 1 }, "$expr": { "$lte": ["$_id", "$$v"] } } },
        doc! { "$match": { "$or": [{ "b": 1 }, { "$expr": { "$gt": ["$_id", "$$v"] } }] } },
        reads(),
        doc! { "$set": { "a": { "$let": { "vars": { "v": 7 }, "in": "$$v" } } } },
        doc! { "$set": { "a": { "$max": ["$_id", "$$v"] } } },
        doc! { "$redact": { "$cond": [{ "$eq": ["$_id", "$$v"] }, "$$PRUNE", "$$KEEP"] } },
        doc! { "$sortByCount": "$$v" },
        doc! { "$facet": { "a": [reads()] } },
        doc! { "$unionWith": { "coll": "c", "pipeline": [reads()] } },
        doc! { "$lookup": { "from": "c", "pipeline": [reads()], "as": "b" } },
        doc! { "$lookup": { "from": "c", "let": { "v": "$a" }, "pipeline": [reads()], "as": "b" } },
        doc! { "$setWindowFields": { "output": { "a": { "$sum": "$$v" } } } },
        doc! { "$graphLookup": {
            "from": "c", "startWith": "$$v", "connectFromField": "a", "connectToField": "_id", "as": "b"
        } },
    ])
}

proptest! {
    #[test]
    fn each_pass_keeps_the_rows(stages in pipeline(), rows in rows()) {
        let rows = Rows::new(&rows);
        let parsed = Pipeline::parse(&array(&stages), &rows.context().for_analysis()).expect("valid");
        let Ok(expected) = rows.run(&parsed) else {
            return Ok(());
        };
        for pass in Pass::ALL {
            let mut plan = parsed.clone();
            pass.run(&mut plan.stages, &parsed.context, &|_| true);
            prop_assert_eq!(rows.run(&plan), Ok(expected.clone()), "{:?}", pass);
        }
        let mut narrowed = parsed.clone();
        narrowed.hints = Hints::plan(&mut narrowed.stages, Wanted::Whole).0;
        prop_assert_eq!(rows.run(&narrowed), Ok(expected.clone()), "narrowing");

        // The text of the optimized plan must mean the same as its tree.
        let optimized = parsed.optimized(Wanted::Whole);
        let shown = RawArrayBuf::from_iter(optimized.shown());
        let shown = Pipeline::parse(&shown, &rows.context()).expect("explain shows valid stages");
        prop_assert_eq!(rows.run(&optimized), Ok(expected.clone()), "all passes");
        prop_assert_eq!(rows.run(&shown), Ok(expected), "as shown");
    }

    /// The enclosing command has a variable of the same name, which must never be read.
    #[test]
    fn hoisting_keeps_the_matches_of_each_document(
        before in concatenated(local_stages(), 0..3),
        correlated in correlated_stage(),
        after in concatenated(local_stages(), 0..2),
        documents in rows(),
    ) {
        let rows = Rows::new(&documents);
        let with_variable = |v: i32| rows.context().with_constants(&raw(&doc! { "v": v }));
        let inner = [before, vec![correlated], after].concat();
        let matches_of = |id| rows.run(&Pipeline::parse(&array(&inner), &with_variable(id))?);
        let expected: Result<Vec<_>, _> = (0..documents.len() as i32).map(matches_of).collect();
        let Ok(expected) = expected else {
            return Ok(());
        };
        let join = doc! { "from": "c", "let": { "v": "$_id" }, "pipeline": &inner, "as": "j" };
        let join = Pipeline::parse(&array(&[doc! { "$lookup": join }]), &with_variable(-1));
        let found = rows.run(&join.expect("valid")).expect("no sub-pipeline fails");
        for (row, expected) in found.iter().zip(expected) {
            prop_assert_eq!(row.get_array("j").expect("the matches"), &*RawArrayBuf::from_iter(expected));
        }
    }
}
