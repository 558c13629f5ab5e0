//! The parts of the comparison that need no server.

use std::collections::{BTreeMap, BTreeSet};

use bson::raw::RawDocumentBuf;
use bson::rawdoc;
use splitmix::Random;

use super::answers::{Order, compare};
use super::queries::{Parameters, QUERIES};
use super::results::{Figures, Outcome, Ratio, Row, Run, significant};
use super::shop::{self, Shop};
use super::workloads::{Group, select};
use super::{chart, table, ycsb, zipfian};

fn agree(order: Order, theirs: &[RawDocumentBuf], ours: &[RawDocumentBuf]) -> bool {
    compare(order, &[theirs.to_vec()], &[ours.to_vec()]).is_ok()
}

#[test]
fn order_matters_only_where_the_query_specifies_it() {
    let ids = |ids: &[i32]| {
        ids.iter()
            .map(|id| rawdoc! { "_id": *id })
            .collect::<Vec<_>>()
    };
    let verdicts = |ours: &[i32]| {
        [Order::Sorted, Order::Any, Order::Random].map(|it| agree(it, &ids(&[1, 2]), &ids(ours)))
    };
    assert_eq!(verdicts(&[1, 2]), [true, true, true]);
    assert_eq!(verdicts(&[2, 1]), [false, true, true]);
    assert_eq!(verdicts(&[1, 1]), [false, false, true]);
    assert_eq!(verdicts(&[1]), [false, false, false]);
}

#[test]
fn only_rounding_errors_are_tolerated() {
    let agrees = |ours| {
        agree(
            Order::Sorted,
            &[rawdoc! { "a": [{ "x": 0.3 }], "n": 1 }],
            &[ours],
        )
    };
    assert!(agrees(rawdoc! { "a": [{ "x": 0.1 + 0.2 }], "n": 1 }));
    assert!(!agrees(rawdoc! { "a": [{ "x": 0.300_001 }], "n": 1 }));
    assert!(!agrees(rawdoc! { "a": [{ "y": 0.3 }], "n": 1 }));
    assert!(!agrees(rawdoc! { "a": [{ "x": 0.3 }, 1], "n": 1 }));
    assert!(!agrees(rawdoc! { "a": [{ "x": 0.3 }], "n": 1_i64 }));
    assert!(!agrees(rawdoc! { "a": [{ "x": 0.3 }] }));
}

#[test]
fn both_systems_get_the_same_data_and_parameters_at_any_scale() {
    for shop in [0.01, 1.0, 10.0].map(Shop::new) {
        assert_eq!(shop.order(7), shop.order(7));
        let created = shop.order(7).get_datetime("created").unwrap();
        assert!((shop::time_of(7)..shop::time_of(8)).contains(&created));
        for query in QUERIES {
            let [mut theirs, mut ours] = [(); 2].map(|()| Parameters::new(shop, query));
            for _ in 0..10 {
                assert_eq!((query.command)(&mut theirs), (query.command)(&mut ours));
            }
        }
    }
}

#[test]
fn workloads_are_selected_by_name_or_group() {
    let all = select(&[]).unwrap();
    let names: BTreeSet<&String> = all.iter().map(|it| &it.name).collect();
    assert_eq!(names.len(), all.len());
    let some = select(&["ycsb".to_owned(), "point read".to_owned()]).unwrap();
    assert_eq!(some.len(), 6 + 2);
    assert!(select(&["ycsb".to_owned(), "misspelled".to_owned()]).is_err());
}

/// The share of each value among 100,000 draws.
fn shares(mut draw: impl FnMut(&mut Random) -> u64) -> BTreeMap<u64, f64> {
    let (mut random, mut shares) = (Random::new(1), BTreeMap::new());
    for _ in 0..100_000 {
        *shares.entry(draw(&mut random)).or_default() += 1e-5;
    }
    shares
}

#[test]
fn keys_follow_the_distributions_of_ycsb() {
    // The first key of every YCSB load.
    assert_eq!(
        ycsb::record(0).get_str("_id").unwrap(),
        "user6284781860667377211"
    );
    let scrambled = shares(|random| zipfian::scrambled(random, 20_000));
    assert!((scrambled[&(zipfian::hash(0) % 20_000)] - 1.0 / 26.469).abs() < 0.003);
    let table = ycsb::Table::new(1_000);
    let latest = shares(|random| table.latest(random));
    let weight = |rank: u64| (rank as f64).powf(-0.99);
    let zeta: f64 = (1..=1_000).map(weight).sum();
    for newest in [1, 2, 10, 100] {
        let expected = (1..=newest).map(weight).sum::<f64>() / zeta;
        let found: f64 = latest.range(1_000 - newest..).map(|(_, share)| share).sum();
        assert!(
            (found - expected).abs() < 0.02,
            "{newest}: {found} {expected}"
        );
    }
}

#[test]
fn a_record_is_not_read_before_all_earlier_inserts_are_acknowledged() {
    let table = ycsb::Table::new(100);
    let newest = || shares(|random| table.latest(random)).into_keys().max();
    table.acknowledge(101);
    assert_eq!(newest(), Some(99));
    table.acknowledge(100);
    assert_eq!(newest(), Some(101));
}

fn run_with_every_outcome() -> Run {
    let took = |time_ms| {
        Outcome::Measured(Figures {
            time_ms,
            ..Figures::default()
        })
    };
    let workload = &select(&["queries".to_owned()]).unwrap()[0];
    let row = |name: &str, cstore| Row {
        name: name.to_owned(),
        cstore,
        mongodb: took(10.0),
        ..Row::new(workload)
    };
    let mismatch = Some("the answers differ".to_owned());
    Run {
        scale: 1.0,
        mongodb: "7.0.34".to_owned(),
        setup: String::new(),
        footprints: BTreeMap::new(),
        rows: vec![
            row("$in, a < b", took(1.0)),
            row("slow", Outcome::TimedOut { limit_ms: 400.0 }),
            row("broken", Outcome::Failed("no leader".to_owned())),
            row("pending", Outcome::NotRun),
            Row {
                mismatch,
                ..row("wrong", took(0.1))
            },
        ],
    }
}

#[test]
fn a_timeout_counts_as_its_limit_and_a_wrong_answer_does_not_count() {
    let run = run_with_every_outcome();
    let ratios: Vec<_> = run.rows.iter().map(Row::ratio).collect();
    assert_eq!(
        ratios,
        [
            Some(Ratio::Exact(0.1)),
            Some(Ratio::Above(40.0)),
            None,
            None,
            None
        ]
    );
    assert!((run.mean(Group::Queries, Row::ratio).unwrap() - 2.0).abs() < 1e-9);
    assert_eq!(run.mean(Group::Ycsb, Row::ratio), None);
}

#[test]
fn every_output_shows_losses_and_failures() {
    let runs = [run_with_every_outcome()];
    let markdown = table::markdown(&runs);
    for expected in [
        "| Queries | 2.00 | 1 | 2 of 5 |",
        "| `$in`, a < b | 1.00 | 10.0 | 0.10 |",
        "| slow | ≥ 400 | 10.0 | **≥ 40.0** |",
        "- broken: cstore failed: no leader",
        "- wrong: the answers differ",
    ] {
        assert!(markdown.contains(expected), "{expected} in {markdown}");
    }
    let svg = chart::svg(&runs);
    let parts = [
        "<path class='win'",
        "<path class='loss'",
        ">failed<",
        ">not run<",
        "a &lt; b",
    ];
    assert_eq!(parts.map(|part| svg.matches(part).count()), [1, 1, 2, 1, 1]);
    let json = serde_json::to_string(&runs).unwrap();
    assert_eq!(serde_json::from_str::<Vec<Run>>(&json).unwrap(), runs);
}

#[test]
fn numbers_keep_their_significant_digits() {
    let texts = [0.001_234, 1.234, 123.4, 1_234_567.0].map(|it| significant(it, 3));
    assert_eq!(texts, ["0.00123", "1.23", "123", "1,234,567"]);
}
