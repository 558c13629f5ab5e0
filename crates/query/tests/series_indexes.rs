//! Indexes with entries per series: answers equal those of a collection without indexes, and the
//! work and the entries grow with the series, not with the measurements.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use bson::{Bson, Document, RawBson, bson, doc, rawdoc};
use query::{AggregateRequest, Hint, Interrupt};
use splitmix::Random;
use state_machine::catalog::time_series::MERGED_SERIES_MAX;
use state_machine::{
    Command, IndexEntry, IndexVerification, Reply, SeriesSearch, SessionStamp, Snapshot,
    Transaction, keyspace,
};
use storage_engine::Engine;
use writes::{UpdateStatement, WriteOptions, WritePlanner};

use crate::parallel_model::{Client, Mode};
use crate::pipelines::measure;
use crate::series_model::{Series, at, distinct, pick};
use crate::support::{delete, namespace, pipeline, raw, rows, update_one};

impl Series {
    fn snapshot(&self) -> Snapshot {
        self.database.reader().snapshot()
    }

    fn create_index(&mut self, key: Document) {
        self.database
            .create_index(raw(&doc! { "key": key, "name": "i", "perSeries": true }))
            .unwrap();
    }

    fn index(&self) -> Arc<IndexEntry> {
        self.snapshot()
            .collection(&namespace())
            .unwrap()
            .index("i")
            .unwrap()
            .clone()
    }

    fn verify(&self) -> IndexVerification {
        self.snapshot()
            .verify_indexes(&namespace())
            .unwrap()
            .unwrap()
    }

    /// The number of entries in the ready indexes, which must be consistent.
    fn entries(&self) -> u64 {
        let found = self.verify();
        assert!(found.is_sound(), "{found:?}");
        assert!(self.snapshot().stray_data().unwrap().is_empty());
        found.entries
    }

    fn delete(&mut self, filter: &Document) {
        let planner =
            WritePlanner::delete(WriteOptions::new(namespace()), vec![delete(filter, true)]);
        assert_eq!(self.database.write(planner).unwrap().errors().count(), 0);
    }

    fn set(&mut self, filter: &Document, fields: &Document) {
        let update = RawBson::Document(raw(&doc! { "$set": fields }));
        let statement = UpdateStatement {
            multi: true,
            ..update_one(filter, update)
        };
        let planner = WritePlanner::update(WriteOptions::new(namespace()), vec![statement]);
        assert_eq!(self.database.write(planner).unwrap().errors().count(), 0);
    }

    fn expire_until(&mut self, step: i64) {
        self.database.apply(Command::ModifyCollection {
            namespace: namespace(),
            changes: rawdoc! { "expireAfterSeconds": 0_i64 },
            index: None,
        });
        let id = self.snapshot().collection(&namespace()).unwrap().id;
        let search =
            |it: Snapshot| it.find_expired_measurements(id, &[], at(step).timestamp_millis());
        while let SeriesSearch::Found(command) = search(self.snapshot()).unwrap() {
            self.database.apply(*command);
        }
    }

    /// Applies up to `steps` background commands, with chunks of 50 measurements.
    fn run_background(&mut self, steps: usize) {
        let reader = self.database.reader();
        for mut command in std::iter::from_fn(|| reader.background_command()).take(steps) {
            if let Command::IndexBuildChunk { limit, .. } = &mut command {
                *limit = 50;
            }
            assert!(!matches!(self.database.apply(command), Reply::Failed(_)));
        }
    }
}

fn value(random: &mut Random) -> Bson {
    let long = |bytes: usize, end: u64| bson!(format!("{}{end}", "x".repeat(bytes)));
    match random.below(14) {
        0 => long(pick(random, &[2_040, 2_100, 2_100]), random.below(4)),
        1 | 2 => bson!(pick(random, &["a", "A", "b"])),
        3 => Bson::Null,
        4 => bson!(random.below(4) as f64),
        _ => bson!(random.below(4) as i32),
    }
}

fn meta(random: &mut Random, has_arrays: bool) -> Bson {
    let b = random.below(3) as i32;
    match random.below(10) {
        0 => Bson::Null,
        1 => bson!({ "b": b }),
        2 | 3 if has_arrays => bson!({ "a": [value(random), value(random)], "b": b }),
        _ => bson!({ "a": value(random), "b": b }),
    }
}

fn filter(random: &mut Random) -> Document {
    let (a, other, b) = (value(random), value(random), random.below(3) as i32);
    let step = random.below(100) as i64;
    let by_meta = [
        doc! { "m.a": &a },
        doc! { "m.a": &a, "m.b": b },
        doc! { "m.a": { "$in": [&a, &other] } },
        doc! { "m.a": { "$gte": &a }, "m.b": b },
        doc! { "m.a": { pick(random, &["$lt", "$ne", "$gt"]): &a } },
        doc! { "m.a": { "$regex": "a|2" } },
        doc! { "m.a": { "$type": "double" } },
        doc! { "m.b": b },
        doc! { "m": null },
        doc! { "$or": [{ "m.a": &a }, { "m.b": b }] },
        doc! { "$or": [{ "m.a": &a, "t": { "$lt": at(step) } }, { "m.a": &other }] },
        doc! {},
    ];
    let others = [
        doc! {},
        doc! {},
        doc! { "t": { "$gt": at(step), "$lte": at(step + 30) } },
        doc! { "t": { "$in": [at(step), at(step + 1), at(step + 9), 5] } },
        doc! { "t": { pick(random, &["$ne", "$lt", "$gte"]): at(step) } },
        doc! { "v": { "$lt": 30 } },
    ];
    pick(random, &by_meta)
        .into_iter()
        .chain(pick(random, &others))
        .collect()
}

/// A pipeline whose result does not depend on ties, and whether it determines the order.
fn stages(random: &mut Random) -> (Vec<Document>, bool) {
    let (sign, limit) = (pick(random, &[1, -1]), pick(random, &[1, 7, 10_000]));
    let sorts = [
        doc! { "t": sign },
        doc! { "m.a": sign, "t": sign },
        doc! { "m.b": sign, "m.a": -sign, "t": -sign },
    ];
    let sort = doc! { "$sort": pick(random, &sorts) };
    let times = doc! { "$project": { "_id": 0, "t": 1 } };
    let choice = random.below(9);
    let rest = match choice {
        0 => vec![sort, times],
        1 | 2 => vec![
            sort,
            doc! { "$skip": choice as i32 - 1 },
            doc! { "$limit": limit },
            times,
        ],
        3 => vec![doc! { "$count": "n" }],
        4 => vec![doc! { "$limit": limit }, doc! { "$count": "n" }],
        5 => vec![doc! { "$group": { "_id": "$m.b", "v": { "$sum": "$v" } } }],
        6 => vec![
            doc! { "$sort": { "t": sign } },
            doc! { "$group": { "_id": "$m.b", "t": { "$first": "$t" } } },
        ],
        7 => vec![doc! { "$project": { "_id": 0, "m.a": 1 } }],
        _ => vec![doc! { "$project": { "_id": 0 } }],
    };
    (
        [vec![doc! { "$match": filter(random) }], rest].concat(),
        choice < 3,
    )
}

fn compare([plain, indexed]: [Snapshot; 2], random: &mut Random) {
    let ready = indexed.collection(&namespace()).unwrap().ready_indexes();
    let ready = Vec::from_iter(ready);
    for _ in 0..10 {
        let ((stages, is_ordered), index) = (stages(random), pick(random, &ready));
        let hint = (random.below(3) == 0).then(|| Hint::Name(index.name.clone()));
        let client = Client::new(pick(random, &[Mode::Busy, Mode::Inline]), 20);
        let mut run = |state: &Snapshot, hint| {
            let interrupt = Interrupt::of(client.clone());
            let mut request = AggregateRequest {
                hint,
                interrupt,
                ..pipeline(&stages)
            };
            request.context = request.context.with_collation(index.collation.clone());
            let mut found = Vec::new();
            for row in query::aggregate(state, request).unwrap() {
                found.push(row.unwrap().as_bytes().to_vec());
                if random.below(30) == 0 {
                    client.suspend();
                }
            }
            if !is_ordered {
                found.sort();
            }
            found
        };
        assert!(
            run(&indexed, hint.clone()) == run(&plain, None),
            "{stages:?} {hint:?}"
        );
    }
    let (key, filter) = (pick(random, &["m", "m.a", "m.b", "t"]), filter(random));
    for filter in [filter, doc! {}] {
        let [found, expected] = [&indexed, &plain].map(|state| {
            let values = query::distinct(state, distinct(key, &filter)).unwrap();
            document::key_encoding::id_key(bson::RawBsonRef::Array(&values))
        });
        assert!(found == expected, "{key} {filter}");
    }
}

fn write(both: &mut [Series; 2], random: &mut Random, has_arrays: bool) {
    let mut documents = Vec::new();
    for _ in 0..3 {
        let meta = meta(random, has_arrays);
        for _ in 0..pick(random, &[1, 1, 2, 40]) {
            let mut document =
                doc! { "t": at(random.below(100) as i64), "v": random.below(99) as i32 };
            if meta != Bson::Null || random.below(2) == 0 {
                document.insert("m", &meta);
            }
            documents.push(document);
        }
    }
    let (choice, gone, step) = (random.below(9), filter(random), random.below(40) as i64);
    let moved = doc! { "m.a": value(random), "m.b": { "$gte": 1 } };
    let target = doc! { "m.a": value(random) };
    for series in both {
        series.insert(documents.clone());
        match choice {
            0 | 1 => series.delete(&gone),
            2 | 3 => series.set(&moved, &target),
            4 => series.expire_until(step),
            5 => series.engine.flush_all().map(drop).unwrap(),
            6 | 7 => series.compact(),
            _ => {}
        }
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn answers_equal_those_without_indexes_during_writes_builds_and_conversions() {
    let first: u64 = std::env::var("PROPTEST_RNG_SEED").map_or(1, |it| it.parse().unwrap());
    let specs = [
        doc! { "key": { "m.a": 1, "t": 1 } },
        doc! { "key": { "m.b": 1, "m.a": -1, "t": -1 } },
        doc! { "key": { "m.a": -1, "m.b": 1 } },
        doc! { "key": { "m.b": 1 } },
        doc! { "key": { "m.a": 1, "t": -1 }, "collation": { "locale": "en", "strength": 2 } },
        doc! { "key": { "m": -1, "t": 1 } },
        doc! { "key": { "v": 1 } },
    ];
    for seed in first..first + 4 {
        println!("seed {seed}");
        let (random, mut both) = (&mut Random::new(seed), [Series::new(), Series::new()]);
        for round in 0..24 {
            if round == 0 || round == 8 {
                let numbers = [0, 3].map(|it| (seed as usize + round + it) % specs.len());
                let specs = numbers.map(|it| {
                    let mut spec = specs[it].clone();
                    spec.insert("name", it.to_string());
                    spec.insert("perSeries", it + 1 < specs.len());
                    raw(&spec)
                });
                let (namespace, specs) = (namespace(), specs.into());
                let reply = both[1]
                    .database
                    .apply(Command::StartIndexBuild { namespace, specs });
                assert!(!matches!(reply, Reply::Failed(_)), "{reply:?}");
            }
            for series in both.iter_mut().filter(|_| round == 16) {
                series
                    .insert((0..40).map(|c| doc! { "t": at(c), "m": { "a": 1, "b": 1, "c": c } }));
            }
            write(&mut both, random, seed % 2 == 0);
            both[1].run_background(4);
            both[1].entries();
            compare(both.each_ref().map(Series::snapshot), random);
        }
        both[1].run_background(usize::MAX);
        both[1].entries();
        both[1].delete(&doc! {});
        assert_eq!(both[1].entries(), 0);
    }
}

/// Four series for each site.
fn readings(series: i64, length: i64) -> impl Iterator<Item = Document> {
    (0..series * length).map(move |n| {
        let id = n % series;
        doc! { "t": at(n / series), "m": { "id": id, "site": id / 4 }, "v": n }
    })
}

#[test]
fn work_does_not_grow_with_the_number_or_length_of_the_series() {
    let site = doc! { "$match": { "m.site": 1 } };
    let pipelines = [
        vec![
            site.clone(),
            doc! { "$sort": { "t": -1 } },
            doc! { "$limit": 3 },
        ],
        vec![
            site,
            doc! { "$group": { "_id": "$m.id", "t": { "$max": "$t" } } },
        ],
        vec![
            doc! { "$sort": { "m.site": 1, "t": 1 } },
            doc! { "$limit": 3 },
        ],
        vec![doc! { "$match": { "m.site": 1, "t": { "$gt": at(5), "$lt": at(9) } } }],
    ];
    let [small, large] = [(12, 30), (48, 120)].map(|(count, length)| {
        let mut series = Series::new();
        series.insert(readings(count, length));
        series.create_index(doc! { "m.site": 1, "t": 1 });
        series.compact();
        assert_eq!(series.entries(), count as u64);
        // A count takes whole blocks.
        let count = [doc! { "$match": { "m.site": 1 } }, doc! { "$count": "n" }];
        assert!(measure(&series.database, pipeline(&count)).1.keys <= 16);
        pipelines.each_ref().map(|stages| {
            let (_, work) = measure(&series.database, pipeline(stages));
            assert!(work.plans[0].starts_with("IXSCAN"), "{stages:?} {work:?}");
            (work.keys, work.documents)
        })
    });
    assert_eq!(small, large);
}

#[test]
fn only_an_index_with_the_time_field_is_converted_when_a_key_has_too_many_series() {
    let most = MERGED_SERIES_MAX as u64;
    for (key, entries) in [
        (doc! { "m.x": 1, "t": 1 }, 4 * most + 1),
        (doc! { "m.x": 1 }, most + 1),
    ] {
        let [mut early, mut late] = [Series::new(), Series::new()];
        early.create_index(key.clone());
        for series in [&mut early, &mut late] {
            series.insert(readings(most as i64, 4));
            assert!(series.database.reader().background_command().is_none());
            series.insert([doc! { "t": at(0) }]);
        }
        late.create_index(key);
        early.run_background(1);
        let snapshot = early.snapshot();
        let index = early.index();
        early.run_background(usize::MAX);
        assert_eq!([early.entries(), late.entries()], [entries; 2]);
        // This decodes the catalog record from the middle of the conversion.
        let old = early
            .database
            .reader()
            .snapshot_at(snapshot.as_of())
            .unwrap()
            .unwrap();
        let decoded = old.collection(&namespace()).unwrap().index("i").unwrap();
        assert!(index.per_series.is_some() && decoded.per_series == index.per_series);
    }
}

#[test]
fn entries_per_series_need_the_option_level_10_and_meta_fields() {
    for (level, field) in [(9, "m.id"), (10, "v")] {
        let mut series = Series::new();
        series.database.feature_level = level;
        let spec = doc! { "key": { field: 1 }, "name": "i", "perSeries": true };
        let error = series.database.create_index(raw(&spec)).unwrap_err();
        assert!(error.to_string().contains("perSeries"), "{error}");
        let spec = doc! { "key": { "m.id": 1, "t": 1 }, "name": "i" };
        series.database.create_index(raw(&spec)).unwrap();
        series.insert(readings(3, 5));
        series.database.feature_level = 10;
        series.insert(readings(3, 5));
        assert_eq!(series.entries(), 30);
        let changed = doc! { "key": { "m.id": 1, "t": 1 }, "name": "i", "perSeries": true };
        let error = series.database.create_index(raw(&changed)).unwrap_err();
        assert!(error.to_string().contains("different options"), "{error}");
    }
}

#[test]
fn validation_finds_missing_outdated_and_extra_entries() {
    for damage in 0..3 {
        let mut series = Series::new();
        series.create_index(doc! { "m.id": 1, "t": 1 });
        series.insert(readings(2, 1));
        let prefix = keyspace::index_prefix(series.index().entries_id());
        let (key, of_one) = series.snapshot().prefix(&prefix).next().unwrap().unwrap();
        series.insert(readings(2, 3));
        if damage == 2 {
            series.delete(&doc! { "m.id": 0 });
        }
        series.insert([doc! { "t": at(0) }]);
        let edit = (key.to_vec(), (damage > 0).then(|| of_one.to_vec()));
        series.engine.write(series.snapshot().as_of(), &[edit]);
        let found = series.verify();
        let count = if damage == 2 {
            found.superfluous
        } else {
            found.missing
        };
        assert_eq!(count["i"], 1);
    }
}

#[test]
fn a_commit_keeps_the_entry_of_a_series_that_has_grown_since_its_snapshot() {
    for grows in [false, true] {
        let mut series = Series::new();
        series.create_index(doc! { "m.id": 1, "t": 1 });
        series.insert(readings(1, 1));
        let (filter, mut transaction) = (doc! { "m.id": 0 }, Transaction::new(series.snapshot()));
        let mut planner = series.database.begin(WritePlanner::delete(
            WriteOptions::new(namespace()),
            vec![delete(&filter, false)],
        ));
        series.database.plan(&mut planner).unwrap();
        let mut environment = writes::Environment {
            now_ms: 0,
            generate_id: &mut || unreachable!("it deletes"),
        };
        let executed = planner.current().execute(&transaction, &mut environment);
        transaction.keep(executed.unwrap());
        if grows {
            series.insert(readings(1, 1));
        }
        let request = pipeline(&[doc! { "$match": filter }]);
        assert!(
            rows(query::aggregate(transaction.view(), request))
                .unwrap()
                .is_empty()
        );
        let session = SessionStamp {
            lsid: vec![7; 16],
            txn_number: 1,
        };
        let commit = transaction.commit(session, 1, 0).unwrap().unwrap();
        series.database.apply(Command::CommitTransaction(commit));
        assert_eq!(
            [series.entries(), series.verify().documents],
            [u64::from(grows); 2]
        );
    }
}
