//! Property: on a time series stored in column blocks, optimized plans return exactly the same
//! result as running the stages on all measurements. The optimizations skip blocks, read only the
//! first or last measurement of each series, or aggregate directly on columns.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use bson::{Bson, DateTime, Document, RawDocumentBuf, bson, doc, rawdoc};
use platform::SimulatedDisk;
use query::{
    AggregateRequest, DistinctRequest, ExplainRequest, ExplainedCommand, FindRequest, Interrupt,
    Row, Verbosity,
};
use query_language::Context;
use splitmix::Random;
use state_machine::{Command, Reply, SeriesSearch, Snapshot, keyspace};
use storage_engine::{Engine, LsmEngine, Options};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::parallel_model::{Client, Mode};
use crate::pipelines::measure;
use crate::support::{Database, delete, namespace, pipeline, raw, rows};

const STEP_MS: i64 = 47_000;

pub(crate) struct Series {
    pub database: Database,
    pub engine: Arc<LsmEngine>,
}

impl Series {
    pub fn new() -> Series {
        let options = Options {
            level_0_tables_max: 2,
            ..Options::default()
        };
        let engine =
            LsmEngine::open_stepped(SimulatedDisk::new(0), "/engine".as_ref(), options).unwrap();
        let mut database = Database::on(engine.clone());
        database.apply(Command::CreateCollection {
            namespace: namespace(),
            options: rawdoc! { "timeseries": { "timeField": "t", "metaField": "m" } },
        });
        Series { database, engine }
    }

    pub fn insert(&mut self, documents: impl IntoIterator<Item = Document>) {
        let documents = documents.into_iter().map(|it| raw(&it)).collect();
        let planner =
            WritePlanner::insert(WriteOptions::new(namespace()), InsertRequest { documents });
        assert_eq!(self.database.write(planner).unwrap().errors().count(), 0);
    }

    pub fn compact(&mut self) {
        self.engine.flush_all().unwrap();
        self.engine.compact_all().unwrap();
    }
}

pub(crate) fn pick<T: Clone>(random: &mut Random, choices: &[T]) -> T {
    choices[random.index(choices.len())].clone()
}

/// The time of a step. The times lie around 2000-01-01, the reference date of `$dateTrunc`'s bins.
pub(crate) fn at(step: i64) -> DateTime {
    DateTime::from_millis(946_684_800_000 + (step - 200) * STEP_MS)
}

fn measurement(random: &mut Random, series: usize, step: i64) -> Document {
    let metas = [
        vec![Some(bson!({ "s": 1, "r": "a" }))],
        vec![Some(bson!({ "s": 2, "r": "a" }))],
        vec![Some(bson!({ "s": [2, 3], "r": "b" }))],
        vec![Some(bson!({ "s": 4 })), Some(bson!({ "s": 4.0 }))],
        vec![Some(Bson::Null), None],
    ];
    let tenths = random.below(100) as i32 + 100 * series as i32;
    let v = if tenths % 10 == 0 {
        bson!(tenths / 10)
    } else {
        bson!(f64::from(tenths) / 10.0)
    };
    let mut document = doc! { "_id": 1, "t": at(step - random.below(2) as i64), "v": v };
    document.extend(pick(random, &metas[series]).map(|it| ("m".to_owned(), it)));
    document.insert("i", pick(random, &[0, 1, -7, 40, i32::MAX, i32::MIN]));
    document.insert(
        "d",
        pick(random, &[0.0, -0.0, 0.1, 2.5, 1e17, f64::INFINITY]),
    );
    let rare = [
        bson!(f64::NAN),
        bson!("text"),
        bson!([1, 500]),
        Bson::Null,
        bson!(1_i64 << 60),
    ];
    match random.below(600) {
        0 => document.insert("w", pick(random, &rare)),
        1..300 => document.insert("w", step as i32),
        _ => None,
    };
    // Constant for whole blocks, except in the first series.
    let names = [
        bson!("ok"),
        bson!("Ok"),
        bson!("failed"),
        bson!(true),
        Bson::Null,
        bson!(["failed"]),
    ];
    let state = if series == 0 {
        pick(random, &names)
    } else {
        names[(step / 250) as usize].clone()
    };
    let nested = [
        bson!({ "n": tenths }),
        bson!({ "n": state.clone() }),
        bson!([{ "n": 7 }]),
        bson!({}),
        bson!(7),
    ];
    document.insert("o", pick(random, &nested[..=series]));
    document.extend((series != 3).then(|| ("state".to_owned(), state)));
    document
}

fn filter(random: &mut Random) -> Document {
    let (step, number) = (random.below(700) as i64, random.below(55) as i32);
    let by_meta = [
        doc! { "m.s": 2 },
        doc! { "m.r": "a" },
        doc! { "m": { "s": 4 } },
        doc! { "m": null },
        doc! { "m.s": { "$type": "double" } },
    ];
    let by_time = [
        bson!({ "$gte": at(step) }),
        bson!({ "$gt": at(step), "$lte": at(step + 150) }),
        bson!({ "$ne": at(step) }),
    ];
    let by_value = [
        doc! { "v": { "$gt": number } },
        doc! { "w": { "$gte": 20 * number } },
        doc! { "i": { "$in": [number, -7.0] }, "d": { "$lte": 0 } },
        doc! { "w": { "$lt": pick(random, &[bson!(number), bson!(f64::NAN), bson!((1_i64 << 60) + 1)]) } },
        doc! { "$or": [{ "i": 1 }, { "d": { "$gt": number } }] },
        doc! { "w": pick(random, &[Bson::Null, bson!("text"), bson!(f64::NAN)]) },
        doc! { "$expr": { "$lt": ["$w", number] } },
        doc! { "state": pick(random, &[bson!("failed"), bson!({ "$ne": "ok" }), bson!({ "$regex": "k$" }), bson!(true), Bson::Null]) },
        doc! { "o.n": pick(random, &[bson!(7), bson!({ "$lt": number }), bson!("Ok"), bson!({ "$exists": false })]) },
        doc! { "o": { "$elemMatch": { "n": 7 } } },
        doc! { "$or": [{ "state": "failed", "v": { "$lt": number } }, { "m.s": 2, "t": { "$gt": at(step) } }, { "o.n": number }] },
    ];
    let parts = [
        pick(random, &by_meta),
        doc! { "t": pick(random, &by_time) },
        pick(random, &by_value),
    ];
    parts
        .into_iter()
        .filter(|_| random.below(3) == 0)
        .flatten()
        .collect()
}

fn stages(random: &mut Random) -> Vec<Document> {
    let truncated =
        |unit, size| bson!({ "$dateTrunc": { "date": "$t", "unit": unit, "binSize": size } });
    let keys = [
        bson!("$m"),
        bson!("$m.s"),
        bson!("$i"),
        bson!({ "m": "$m", "r": "$m.r" }),
        Bson::Null,
        bson!({ "s": "$m.s", "at": truncated("hour", 1) }),
        bson!({ "a": truncated("minute", 7), "b": { "$hour": "$t" } }),
        truncated("day", 2),
        bson!({ "$dateToString": { "date": "$t", "format": "%d %H" } }),
        bson!({ "$hour": { "date": "$t", "timezone": "+05:30" } }),
    ];
    let at_ends = [
        doc! { "$first": "$v" },
        doc! { "$last": "$w" },
        doc! { "$max": "$t" },
        doc! { "$first": "$m.r" },
        doc! { "$top": { "sortBy": { "t": -1 }, "output": "$v" } },
        doc! { "$bottom": { "sortBy": { "m.s": 1 }, "output": "$v" } },
    ];
    let of_all = [
        doc! { "$avg": "$v" },
        doc! { "$sum": "$w" },
        doc! { "$sum": 1 },
        doc! { pick(random, &["$sum", "$avg", "$min", "$max"]): "$i" },
        doc! { pick(random, &["$sum", "$avg", "$min", "$max"]): "$d" },
        doc! { "$sum": { "$multiply": ["$v", 2] } },
        doc! { "$min": "$w" },
        doc! { "$stdDevPop": "$v" },
    ];
    let mut group = doc! { "_id": pick(random, &keys) };
    for name in ["a", "b"].into_iter().take(random.index(3)) {
        let accumulators = if random.below(2) == 0 {
            &at_ends[..]
        } else {
            &of_all[..]
        };
        group.insert(name, pick(random, accumulators));
    }
    let sort = doc! { "$sort": pick(random, &[doc! { "t": -1 }, doc! { "t": 1 }, doc! { "m.s": 1, "t": -1 }, doc! { "m.r": -1 }]) };
    let rest = match random.below(10) {
        0 => vec![],
        8 => vec![doc! { "$project": { "w": 1, "r": "$m.r" } }],
        9 => vec![doc! { "$sort": { "v": -1 } }, doc! { "$limit": 5 }],
        1 => vec![doc! { "$count": "n" }],
        // Keep only `t`, because the order of ties is undefined when a series is read backward.
        2 => vec![
            sort,
            doc! { "$limit": random.between(1, 30) as i32 },
            doc! { "$project": { "t": 1, "m": 1 } },
            doc! { "$project": { "t": 1 } },
        ],
        3 | 4 if group.get("_id") == Some(&bson!("$m")) => vec![
            doc! { "$sort": { "m": 1, "t": -1 } },
            doc! { "$group": group },
        ],
        _ => vec![doc! { "$group": group }],
    };
    [vec![doc! { "$match": filter(random) }], rest].concat()
}

pub(crate) fn distinct(key: &str, filter: &Document) -> DistinctRequest {
    DistinctRequest {
        namespace: namespace(),
        key: key.to_owned(),
        filter: raw(filter),
        hint: None,
        context: Context::at(0, 1),
        interrupt: Interrupt::never(),
    }
}

fn check(snapshot: &Snapshot, random: &mut Random) {
    let stored = snapshot.scan(snapshot.collection(&namespace()).unwrap().id);
    let stored = stored.map(|entry| RawDocumentBuf::from_bytes(entry.unwrap().1.to_vec()));
    let all: Vec<Row> = stored.map(|it| it.unwrap().into()).collect();
    let on_all = |stages: &[Document]| {
        let (input, request) = (all.clone().into_iter().map(Ok), pipeline(stages));
        query::aggregate_of(input, &request.pipeline, request.context, request.interrupt)
    };
    let mut spawned = 0;
    for _ in 0..100 {
        let stages = stages(random);
        let mode = pick(random, &[Mode::Busy, Mode::Inline, Mode::Threads]);
        let client = Client::new(mode, pick(random, &[20, 100]));
        let request = AggregateRequest {
            interrupt: Interrupt::of(client.clone()),
            ..pipeline(&stages)
        };
        let cursor = query::aggregate(snapshot, request).unwrap();
        let found: Vec<Document> = cursor
            .inspect(|_| {
                if random.below(100) == 0 {
                    client.suspend();
                }
            })
            .map(|row| Document::try_from(&*row.unwrap()).unwrap())
            .collect();
        spawned += client.spawned();
        let expected = rows(on_all(&stages)).unwrap();
        assert!(
            found.iter().map(raw).eq(expected.iter().map(raw)),
            "{stages:?}\n{found:?}\n{expected:?}"
        );
    }
    assert!(spawned > 0, "no query used a worker");
    for key in ["m", "m.s", "m.r"] {
        let filter = filter(random);
        let matches = on_all(&[doc! { "$match": &filter }]).unwrap();
        let expected = query::distinct_of(matches, key, &Context::at(0, 1)).unwrap();
        assert_eq!(
            query::distinct(snapshot, distinct(key, &filter)).unwrap(),
            expected,
            "{filter}"
        );
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn optimized_plans_equal_running_the_stages_on_all_measurements() {
    let first = std::env::var("PROPTEST_RNG_SEED").map_or(1, |it| it.parse().unwrap());
    let (random, mut series) = (&mut Random::new(first), Series::new());
    for steps in [0..250, 250..500, 500..560] {
        let places = steps
            .clone()
            .flat_map(|step| (0..5).map(move |it| (it, step)));
        series.insert(places.map(|(it, step)| measurement(random, it, step)));
        let older = series.database.reader().snapshot();
        series.insert((steps.end..steps.end + 20).map(|step| measurement(random, 0, step)));
        if steps.start == 250 {
            series.compact();
        }
        series.engine.flush_all().unwrap();
        check(&older, random);
        // A late measurement and a deletion, whose keys overlap the existing column blocks.
        series.insert([measurement(random, 1, steps.start + 9)]);
        let gone = delete(&doc! { "m.s": 3, "t": at(steps.start + 30) }, true);
        series
            .database
            .write(WritePlanner::delete(
                WriteOptions::new(namespace()),
                vec![gone],
            ))
            .unwrap();
        check(&series.database.reader().snapshot(), random);
    }
}

#[test]
fn expiry_deletes_the_start_of_each_series_with_its_index_entries() {
    let mut series = Series::new();
    let reading = |m: i32, step: i64| doc! { "t": at(step), "m": m, "v": step };
    // One series has more expired measurements than a single log entry may delete, and most series
    // have none.
    series.insert((-5_000..10).map(|step| reading(0, step)));
    series.insert((1..600).map(|m| reading(m, if m % 290 == 0 { 0 } else { 1 })));
    series
        .database
        .create_index(rawdoc! { "key": { "v": 1 }, "name": "v" })
        .unwrap();
    series.compact();
    let set_expiry = |series: &mut Series, seconds: i64| {
        let (namespace, changes) = (namespace(), rawdoc! { "expireAfterSeconds": seconds });
        series.database.apply(Command::ModifyCollection {
            namespace,
            changes,
            index: None,
        });
    };
    let search = |series: &Series, from: &[u8]| {
        let snapshot = series.database.reader().snapshot();
        let id = snapshot.collection(&namespace()).unwrap().id;
        snapshot
            .find_expired_measurements(id, from, at(0).timestamp_millis() + 60_000)
            .unwrap()
    };
    set_expiry(&mut series, 60);
    let SeriesSearch::Found(overtaken) = search(&series, &[]) else {
        panic!("measurements have expired");
    };
    set_expiry(&mut series, 1_000_000);
    assert!(matches!(
        series.database.apply(*overtaken),
        Reply::MeasurementsExpired { deleted: 0, .. }
    ));

    set_expiry(&mut series, 60);
    let (mut position, mut counts) = (Some(Vec::new()), Vec::new());
    while let Some(from) = position {
        position = match search(&series, &from) {
            SeriesSearch::Finished => None,
            SeriesSearch::NotBefore(next) => Some(next),
            SeriesSearch::Found(command) => match series.database.apply(*command) {
                Reply::MeasurementsExpired { deleted, next } => {
                    counts.push(deleted);
                    next
                }
                other => panic!("{other:?}"),
            },
        };
    }
    assert_eq!(counts, [2_044, 2_044, 913, 2]);
    let snapshot = series.database.reader().snapshot();
    assert_eq!(snapshot.counts(&namespace()).unwrap().documents, 9 + 597);
    let index_id = snapshot
        .collection(&namespace())
        .unwrap()
        .indexes
        .last()
        .unwrap()
        .id;
    assert_eq!(
        snapshot.prefix(&keyspace::index_prefix(index_id)).count(),
        9 + 597
    );
    let left = rows(query::find(
        &snapshot,
        FindRequest::new(namespace(), rawdoc! {}),
    ))
    .unwrap();
    assert_eq!(left.len(), 9 + 597);
    assert!(left.iter().all(|it| it.get_i64("v").unwrap() > 0));
}

#[test]
fn last_point_distinct_meta_and_rare_value_queries_examine_few_documents() {
    let mut series = Series::new();
    let reading = |n: i32| doc! { "t": at((n / 4).into()), "m": { "s": n % 4 }, "v": if n == 5_000 { 99 } else { n % 50 } };
    series.insert((0..8_000).map(reading));
    series.compact();
    let examined = |explained| {
        let request = ExplainRequest {
            explained,
            verbosity: Verbosity::ExecutionStats,
        };
        let mut explained = query::explain(&series.database.reader().snapshot(), request).unwrap();
        if let Ok(stages) = explained.get_array("stages") {
            explained = stages[0]
                .as_document()
                .unwrap()
                .get_document("$cursor")
                .unwrap()
                .clone();
        }
        explained
            .get_document("executionStats")
            .unwrap()
            .get_i32("totalDocsExamined")
            .unwrap()
    };
    let of = |stages: &[Document]| examined(ExplainedCommand::Aggregate(pipeline(stages), None));
    let latest = doc! { "$group": { "_id": "$m.s", "v": { "$first": "$v" } } };
    assert_eq!(
        of(&[doc! { "$sort": { "m.s": 1, "t": -1 } }, latest]),
        4 * 7
    );
    assert_eq!(
        of(&[doc! { "$group": { "_id": "$m", "t": { "$max": "$t" } } }]),
        4 * 7
    );
    assert_eq!(
        of(&[doc! { "$sort": { "t": -1 } }, doc! { "$limit": 10 }]),
        4 * 24
    );
    assert_eq!(
        examined(ExplainedCommand::Distinct(distinct("m.s", &doc! {}))),
        4 * 5
    );
    assert!(of(&[doc! { "$match": { "v": { "$gt": 90 } } }]) <= 1_024);
}

#[test]
fn blocks_without_a_match_are_skipped_for_any_type_and_path_and_in_a_disjunction() {
    let mut series = Series::new();
    let reading = |n: i32| {
        let is_rare = n == 5_000;
        let state = if is_rare {
            "failed".to_owned()
        } else {
            format!("ok {}", n % 9)
        };
        let mut reading = doc! { "t": at((n / 4).into()), "m": n % 4, "state": state, "flag": is_rare, "o": { "n": n }, "v": n };
        reading.extend((!is_rare).then(|| ("usual".to_owned(), bson!(1))));
        reading
    };
    series.insert((0..8_000).map(reading));
    series.compact();
    for filter in [
        doc! { "state": "failed" },
        doc! { "state": { "$regex": "ile" } },
        doc! { "flag": true },
        doc! { "o.n": 5_000 },
        doc! { "usual": null },
        doc! { "$or": [{ "v": { "$lt": 0 } }, { "state": "failed", "m": 0 }] },
    ] {
        let stages = [
            doc! { "$match": filter },
            doc! { "$project": { "_id": 0, "v": 1 } },
        ];
        let (found, work) = measure(&series.database, pipeline(&stages));
        assert!(
            found == [doc! { "v": 5_000 }] && work.documents <= 1_024,
            "{stages:?} {work:?}"
        );
    }
}

#[test]
fn a_secondary_index_is_used_only_where_it_is_cheaper_than_the_key_order() {
    let mut series = Series::new();
    let reading = |n: i32| doc! { "t": at((n / 20).into()), "m": { "id": n % 20, "site": n % 2 }, "v": n * 7 % 1_000, "w": n };
    series.insert((0..6_000).map(reading));
    let matching = |filter: Document| doc! { "$match": filter };
    let latest = |count: i32| [doc! { "$sort": { "t": -1 } }, doc! { "$limit": count }];
    let total = doc! { "$group": { "_id": null, "sum": { "$sum": "$w" } } };
    let cases = [
        (
            vec![matching(doc! { "m.id": 3, "t": { "$gte": at(100) } })],
            "CLUSTERED_IXSCAN",
        ),
        (
            vec![matching(doc! { "m.site": 1 }), total.clone()],
            "CLUSTERED_IXSCAN",
        ),
        (
            vec![matching(doc! { "v": { "$gt": 100 } }), total.clone()],
            "COLLSCAN",
        ),
        (
            vec![
                matching(doc! { "$or": [{ "v": { "$gt": 100 } }, { "t": at(0) }] }),
                total.clone(),
            ],
            "COLLSCAN",
        ),
        (
            [&[matching(doc! { "m.id": 99 })], &latest(1)[..]].concat(),
            "CLUSTERED_IXSCAN",
        ),
        (vec![matching(doc! { "v": 14 }), total], "IXSCAN { v: 1 }"),
        (vec![matching(doc! { "t": at(7) })], "IXSCAN { t: 1 }"),
        (latest(10).to_vec(), "IXSCAN { t: 1 }"),
    ];
    let answer = |series: &Series, stages: &[Document]| {
        let (found, work) = measure(&series.database, pipeline(stages));
        let mut values = Vec::from_iter(
            found
                .iter()
                .map(|it| format!("{:?}", it.get("sum").or(it.get("t")))),
        );
        values.sort();
        (values, work)
    };
    let expected = Vec::from_iter(cases.iter().map(|it| answer(&series, &it.0).0));
    for key in [
        doc! { "t": 1 },
        doc! { "m.site": 1, "t": 1 },
        doc! { "v": 1 },
    ] {
        let spec = doc! { "name": key.to_string(), "key": key };
        series.database.create_index(raw(&spec)).unwrap();
    }
    for has_blocks in [false, true] {
        if has_blocks {
            series.compact();
        }
        for ((stages, plan), expected) in cases.iter().zip(&expected) {
            let (found, work) = answer(&series, stages);
            assert!(
                found == *expected && work.plans[0].starts_with(plan),
                "{has_blocks} {stages:?} {work:?}"
            );
        }
    }
}
