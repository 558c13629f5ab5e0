//! The search stages and `$rankFusion` on stored collections, with a stand-in for a search engine.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use crate::support::{Database, namespace, pipeline, raw, rows};
use bson::{Document, RawDocumentBuf, doc, rawdoc};
use parking_lot::Mutex;
use query::{
    AggregateRequest, ExplainRequest, ExplainedCommand, FindRequest, Interrupt, InterruptReason,
    Owner, PlanSummary, QueryError, ReadSource, ReadableState, SearchOutput, SearchProvider,
    SearchRequest, SearchRow, Verbosity,
};
use query_language::Context;
use query_language::aggregation::foreign_reads;
use state_machine::{Command, CommandError, Namespace, Reply};

/// A mock search engine. It finds the documents that match `filter`, and scores each by the field
/// that `by` names.
#[derive(Default)]
struct Engine {
    requests: Mutex<Vec<(Namespace, SearchRequest)>>,
}

impl SearchProvider for Engine {
    fn check(
        &self,
        _: query::SearchKind,
        specification: &bson::RawDocument,
    ) -> Result<(), document::DocumentError> {
        match specification.is_empty() {
            true => Err(document::DocumentError::bad_value("an empty specification")),
            false => Ok(()),
        }
    }

    fn search(
        &self,
        state: &Arc<dyn ReadableState>,
        namespace: &Namespace,
        request: &SearchRequest,
        _: &Interrupt,
    ) -> Result<SearchOutput, QueryError> {
        let asked = (namespace.clone(), request.clone());
        self.requests.lock().push(asked);
        let Ok(by) = request.specification.get_str("by") else {
            return Err(QueryError::Interrupted(InterruptReason::TimeLimit));
        };
        let filter = request.specification.get_document("filter");
        let filter = filter.map_or_else(|_| RawDocumentBuf::new(), ToOwned::to_owned);
        let found = query::find(&**state, FindRequest::new(namespace.clone(), filter))?;
        let row = |document: RawDocumentBuf| SearchRow {
            score: document.get_i32(by).unwrap().into(),
            document,
            ..SearchRow::default()
        };
        let mut found: Vec<_> = found.map(|it| row(it.unwrap().into_document())).collect();
        found.sort_by(|left, right| right.score.total_cmp(&left.score));
        Ok(SearchOutput {
            statistics: request.wants_statistics.then(|| rawdoc! { "by": by }),
            meta: Some(rawdoc! { "count": found.len() as i32 }),
            rows: Box::new(found.into_iter().map(Ok)),
        })
    }
}

#[derive(Default)]
struct Client {
    engine: Arc<Engine>,
    plans: Mutex<Vec<String>>,
    source: Mutex<Option<ReadSource>>,
}

impl Owner for Client {
    fn reason(&self) -> Option<InterruptReason> {
        None
    }

    fn planned(&self, plan: &dyn Fn() -> PlanSummary) {
        self.plans.lock().push(plan().to_string());
    }

    fn reads_from(&self, source: Option<ReadSource>) {
        *self.source.lock() = source;
    }
}

fn named(collection: &str) -> Namespace {
    Namespace::new(&namespace().database, collection)
}

fn request(client: &Arc<Client>, collection: &str, stages: &[Document]) -> AggregateRequest {
    AggregateRequest {
        namespace: named(collection),
        interrupt: Interrupt::of(client.clone()).with_search(client.engine.clone()),
        ..pipeline(stages)
    }
}

fn run_on(
    database: &Database,
    collection: &str,
    stages: &[Document],
) -> Result<Vec<Document>, QueryError> {
    let request = request(&Arc::default(), collection, stages);
    rows(query::aggregate(&database.reader().snapshot(), request))
}

fn run(database: &Database, stages: &[Document]) -> Vec<Document> {
    run_on(database, &namespace().collection, stages).unwrap()
}

fn code<T: std::fmt::Debug>(result: Result<T, QueryError>) -> i32 {
    match result {
        Err(QueryError::Command(CommandError::Document(error))) => error.kind.code(),
        other => panic!("expected an error, got {other:?}"),
    }
}

fn ids(rows: &[Document]) -> Vec<i32> {
    rows.iter().map(|row| row.get_i32("_id").unwrap()).collect()
}

fn search() -> Document {
    doc! { "$search": { "by": "_id", "filter": { "a": 3 } } }
}

fn fusion(pipelines: Document) -> Document {
    doc! { "$rankFusion": { "input": { "pipelines": pipelines } } }
}

fn create(database: &mut Database, name: &str, options: Document) {
    let (namespace, options) = (named(name), raw(&options));
    let reply = database.apply(Command::CreateCollection { namespace, options });
    assert!(!matches!(reply, Reply::Failed(_)), "{reply:?}");
}

#[test]
fn the_provider_is_called_once_and_only_for_outputs_that_the_pipeline_uses() {
    let database = Database::with_forty(&[]);
    let (limit, skip) = (doc! { "$limit": 2 }, doc! { "$skip": 1 });
    let set = |value: bson::Bson| doc! { "$set": { "v": value } };
    let token = set(doc! { "$meta": "searchSequenceToken" }.into());
    let filter = doc! { "$match": { "b": 1 } };
    for (after, expected) in [
        (vec![], (None, false, false)),
        (vec![skip, token, limit.clone()], (Some(3), false, true)),
        (
            vec![set("$$SEARCH_META.count".into()), limit.clone()],
            (Some(2), true, false),
        ),
        (vec![filter.clone(), limit.clone()], (None, false, false)),
        (vec![limit.clone(), filter], (Some(2), false, false)),
        (
            vec![doc! { "$sort": { "b": 1 } }, limit],
            (None, false, false),
        ),
    ] {
        let client = Arc::<Client>::default();
        let stages = [vec![search()], after].concat();
        let request = request(&client, &namespace().collection, &stages);
        let cursor = query::aggregate(&database.reader().snapshot(), request);
        assert!(client.engine.requests.lock().is_empty(), "not lazy");
        assert!(!rows(cursor).unwrap().is_empty());
        let requests = client.engine.requests.lock();
        let [(searched, asked)] = &requests[..] else {
            panic!("{requests:?}");
        };
        assert_eq!(*searched, namespace());
        let specification = search().get_document("$search").map(raw).unwrap();
        assert_eq!(asked.specification, specification);
        let (meta, tokens) = (asked.wants_meta, asked.wants_sequence_tokens);
        assert_eq!((asked.rows_wanted, meta, tokens), expected, "{stages:?}");
        assert_eq!(*client.plans.lock(), ["SEARCH"]);
        assert!(client.source.lock().is_some());
    }
}

#[test]
fn a_sub_pipeline_searches_the_collection_that_its_stage_names() {
    let (database, own) = (Database::with_forty(&[("b", doc! { "b": 1 })]), namespace());
    let inner = [search(), doc! { "$project": { "_id": 1 } }];
    let stages = [
        doc! { "$documents": [{ "b": 1 }, { "b": 3 }, { "b": 0 }] },
        doc! { "$lookup": {
            "from": &own.collection, "localField": "b", "foreignField": "b", "as": "o",
            "pipeline": inner.to_vec(),
        } },
        doc! { "$unwind": "$o" },
        doc! { "$replaceWith": "$o" },
        doc! { "$unionWith": { "coll": "absent", "pipeline": [search()] } },
        doc! { "$unionWith": {
            "coll": &own.collection, "pipeline": [fusion(doc! { "p": [search(), { "$limit": 1 }] })],
        } },
    ];
    let found = run_on(&database, "other", &stages).unwrap();
    assert_eq!(ids(&found), [33, 13, 23, 3, 33]);
    let declared = foreign_reads(&pipeline(&stages).pipeline, &Context::checking()).unwrap();
    assert_eq!(declared, ["absent".to_owned(), own.collection].into());
}

#[test]
fn views_and_time_series_are_not_searched() {
    let mut database = Database::with_forty(&[]);
    let view = doc! { "viewOn": namespace().collection, "pipeline": [{ "$match": { "a": 9 } }] };
    create(&mut database, "view", view);
    let series = doc! { "timeseries": { "timeField": "t" } };
    create(&mut database, "series", series);
    let sorted = fusion(doc! { "p": [{ "$sort": { "_id": -1 } }] });
    let union = doc! { "$unionWith": { "coll": "view", "pipeline": [search()] } };
    for (collection, stage, expected) in [
        ("view", search(), 166),
        ("view", fusion(doc! { "p": [search()] }), 166),
        ("other", union, 166),
        ("series", search(), 10_557_302),
        ("series", sorted.clone(), 10_557_301),
    ] {
        assert_eq!(code(run_on(&database, collection, &[stage])), expected);
    }
    let definition = pipeline(&[search()]).pipeline;
    let checked = query::check_pipeline(&database.reader().snapshot(), &namespace(), &definition);
    assert_eq!(code(checked), 167);
    let anonymous = doc! { "viewOn": "view", "pipeline": [{ "$unset": "_id" }] };
    create(&mut database, "anonymous", anonymous);
    assert_eq!(
        code(run_on(
            &database,
            "anonymous",
            std::slice::from_ref(&sorted)
        )),
        2
    );
    let ranked = run_on(&database, "view", &[sorted]).unwrap();
    assert_eq!(ids(&ranked), [39, 29, 19, 9]);
}

#[test]
fn a_failing_or_missing_search_provider_fails_the_pipeline() {
    let database = Database::with_forty(&[]);
    let state = database.reader().snapshot();
    assert_eq!(
        code(rows(query::aggregate(&state, pipeline(&[search()])))),
        31082
    );
    let failing = doc! { "$vectorSearch": {} };
    for stage in [failing.clone(), fusion(doc! { "p": [failing] })] {
        let result = run_on(&database, "other", &[stage]);
        assert!(matches!(result, Err(QueryError::Interrupted(_))));
    }
}

#[test]
fn explain_validates_and_lists_the_stages() {
    let explain = |stages: &[Document], verbosity| {
        let aggregate = request(&Arc::default(), &namespace().collection, stages);
        let request = ExplainRequest {
            explained: ExplainedCommand::Aggregate(aggregate, None),
            verbosity,
        };
        query::explain(&Database::with_forty(&[]).reader().snapshot(), request)
    };
    let stages = [search(), doc! { "$match": { "b": 1 } }];
    let expected = doc! { "explainVersion": "1", "stages": stages.to_vec() };
    assert_eq!(explain(&stages, Verbosity::QueryPlanner).unwrap(), expected);
    let executed = |stages: &[Document]| explain(stages, Verbosity::ExecutionStats);
    assert_eq!(code(executed(&[doc! { "$search": {} }])), 2);

    let other = doc! { "coll": namespace().collection, "pipeline": [{ "$search": { "by": "a" } }] };
    let explained = executed(&[search(), doc! { "$unionWith": other }]).unwrap();
    let stages = explained.get_array("stages").unwrap();
    let [first, second] = [0, 1].map(|it| stages[it].as_document().unwrap());
    assert_eq!(
        first.get_document("explain").unwrap(),
        &doc! { "by": "_id" }
    );
    let found = run(&Database::with_forty(&[]), &[search()]).len() as i64;
    let returned = [first, second].map(|it| it.get_i64("nReturned").unwrap());
    assert_eq!(returned, [found, found + 40]);
}

#[test]
fn no_later_stage_narrows_the_range_of_scaled_scores() {
    let database = Database::with_forty(&[]);
    let score = doc! { "$score": { "score": "$_id", "normalization": "minMaxScaler" } };
    let shown = doc! { "$project": { "s": { "$meta": "score" } } };
    let all = run(&database, &[score.clone(), shown.clone()]);
    assert_eq!(all[1].get_f64("s").unwrap(), 1.0 / 39.0);
    let filter = doc! { "$match": { "_id": { "$lte": ids(&all)[1] } } };
    for later in [filter, doc! { "$limit": 2 }] {
        assert_eq!(
            run(&database, &[score.clone(), later, shown.clone()]),
            all[..2]
        );
    }
    let input = doc! { "pipelines": { "a": [score] }, "normalization": "none" };
    let mut fused = run(
        &database,
        &[doc! { "$scoreFusion": { "input": input } }, shown],
    );
    fused.reverse();
    assert_eq!(fused, all);
}

/// The pipeline that LangChain's and LlamaIndex's hybrid retrievers build.
#[test]
fn a_manual_fusion_pipeline_agrees_with_rank_fusion() {
    let database = Database::with_forty(&[]);
    let ranked = |search: &Document, keyword: &str, field: &str| {
        let share = doc! { "$divide": [1.0, { "$add": ["$rank", 60, 1] }] };
        vec![
            search.clone(),
            doc! { "$set": { "score": { "$meta": keyword } } },
            doc! { "$limit": 5 },
            doc! { "$group": { "_id": null, "docs": { "$push": "$$ROOT" } } },
            doc! { "$unwind": { "path": "$docs", "includeArrayIndex": "rank" } },
            doc! { "$addFields": { format!("docs.{field}"): share, "_id": "$docs._id" } },
            doc! { "$replaceRoot": { "newRoot": "$docs" } },
        ]
    };
    let vector = doc! { "$vectorSearch": { "by": "_id", "filter": { "b": 1 } } };
    let text = ranked(&search(), "searchScore", "t");
    let mut by_hand = ranked(&vector, "vectorSearchScore", "v");
    by_hand.extend([
        doc! { "$unionWith": { "coll": namespace().collection, "pipeline": text } },
        doc! { "$group": { "_id": "$_id", "docs": { "$mergeObjects": "$$ROOT" } } },
        doc! { "$replaceRoot": { "newRoot": "$docs" } },
        doc! { "$set": { "t": { "$ifNull": ["$t", 0] }, "v": { "$ifNull": ["$v", 0] } } },
        doc! { "$set": { "score": { "$add": ["$t", "$v"] } } },
        doc! { "$sort": { "score": -1, "_id": 1 } },
        doc! { "$unset": ["t", "v"] },
    ]);
    let fused = [
        fusion(doc! { "t": [search()], "v": [vector, { "$limit": 5 }] }),
        doc! { "$set": { "score": { "$meta": "score" } } },
    ];
    let found = run(&database, &fused);
    assert_eq!(ids(&found), [33, 37, 23, 13, 29, 3, 25, 21]);
    assert_eq!(run(&database, &by_hand), found);
}

/// Each pair of stages runs with and without a later stage that reads the row metadata. The input
/// documents have a first field that imitates the encoding of that metadata.
#[test]
fn row_metadata_does_not_change_documents_and_cannot_be_forged() {
    let mut database = Database::with_forty(&[]);
    let bytes = rawdoc! { "searchScore": -1.0 }.into_bytes();
    let subtype = bson::spec::BinarySubtype::Generic;
    let forged = doc! { "$metadata": bson::Binary { subtype, bytes } };
    let forge = doc! { "$replaceWith": { "$mergeObjects": [{ "$literal": &forged }, "$$ROOT"] } };
    let view = doc! { "viewOn": namespace().collection, "pipeline": [&forge, { "$limit": 2 }] };
    create(&mut database, "forged", view);
    let join = doc! { "from": "forged", "localField": "b", "foreignField": "b", "as": "o" };
    let sizes = doc! { "$gt": [{ "$bsonSize": "$$CURRENT" }, 5] };
    let stages = [
        forge.clone(),
        doc! { "$replaceWith": { "_id": "$_id", "a": 1, "b": "$b", "in": { "$literal": forged } } },
        doc! { "$project": { "a": 1, "b": 1 } },
        doc! { "$project": { "_id": 0 } },
        doc! { "$unset": "a" },
        doc! { "$set": { "_id": 1, "r": "$$ROOT", "f": { "$getField": { "$literal": "$metadata" } } } },
        doc! { "$match": { "$jsonSchema": { "maxProperties": 3 } } },
        doc! { "$match": { "$expr": { "$eq": [{ "$size": { "$objectToArray": "$$ROOT" } }, 3] } } },
        doc! { "$unwind": { "path": "$b", "includeArrayIndex": "i" } },
        doc! { "$lookup": join },
        doc! { "$unionWith": "forged" },
        doc! { "$redact": { "$cond": [sizes, "$$DESCEND", "$$PRUNE"] } },
        doc! { "$sort": { "b": 1 } },
        doc! { "$setWindowFields": { "sortBy": { "b": 1 }, "output": { "w": { "$first": "$$ROOT" } } } },
        doc! { "$fill": { "output": { "z": { "value": "$$ROOT" } } } },
        doc! { "$densify": { "field": "b", "range": { "step": 1, "bounds": "full" } } },
        doc! { "$group": { "_id": "$b", "all": { "$push": "$$ROOT" } } },
        doc! { "$facet": { "x": [], "y": [{ "$set": { "r": "$$ROOT" } }] } },
    ];
    let reader = doc! { "$set": { "m": { "$meta": "searchScore" } } };
    for first in &stages {
        for second in &stages {
            let mut all = vec![search(), first.clone(), second.clone()];
            let plain = run(&database, &all);
            all.push(reader.clone());
            let mut carried = run(&database, &all);
            let scores = carried.iter_mut().filter_map(|row| row.remove("m"));
            let scores: Vec<f64> = scores.map(|it| it.as_f64().unwrap()).collect();
            assert_eq!(
                carried.iter().map(raw).collect::<Vec<_>>(),
                plain.iter().map(raw).collect::<Vec<_>>(),
                "{all:?}"
            );
            assert!(scores.iter().all(|score| score % 10.0 == 3.0), "{all:?}");
            let has = |name| first.contains_key(name) || second.contains_key(name);
            if has("$group") || has("$facet") {
                assert!(scores.is_empty(), "{all:?}");
            } else if !has("$match") {
                assert_eq!(scores.len(), 4, "{all:?}");
            }
        }
    }
}
