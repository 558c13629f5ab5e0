//! Property: a geospatial index finds the same documents as a collection scan, and `$near` returns
//! them in order of distance. This also holds around the poles, the antimeridian and a corner of
//! the cell grid.
#![allow(clippy::unwrap_used)]

use bson::{Bson, Document, bson, doc};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use query::{ExplainRequest, ExplainedCommand, FindRequest, Hint, Verbosity};
use query_language::Context;
use query_language::filter::Filter;
use state_machine::{StoredDocument, Transaction, keyspace};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::support::{Database, delete, namespace, raw, rows};

const CENTERS: &[(f64, f64)] = &[
    (0.0, 0.0),
    (180.0, 10.0),
    (30.0, 90.0),
    (-100.0, -90.0),
    (45.0, 35.264),
];

/// Three offsets from the center of an `Area`, as fractions of its `spread`.
type Offsets = [(f64, f64); 3];

/// The region that contains the documents and queries of a case.
#[derive(Debug, Clone, Copy)]
struct Area {
    center: (f64, f64),
    spread: f64,
    is_plane: bool,
}

impl Area {
    fn positions(self, offsets: Offsets) -> [Bson; 3] {
        offsets.map(|(x, y)| {
            let longitude = (self.center.0 + x * self.spread + 540.0) % 360.0 - 180.0;
            let latitude = (self.center.1 + y * self.spread).clamp(-90.0, 90.0);
            bson!([longitude, latitude])
        })
    }

    fn location(self, kind: u8, offsets: Offsets) -> Bson {
        let [a, b, c] = self.positions(offsets);
        match (kind, self.is_plane) {
            (0, _) => a,
            (_, true) => bson!([a, b]),
            (1, _) => bson!({ "type": "MultiPoint", "coordinates": [a, b] }),
            (2, _) => bson!({ "type": "LineString", "coordinates": [a, b] }),
            _ => bson!({ "type": "Polygon", "coordinates": [[a.clone(), b, c, a]] }),
        }
    }

    fn condition(self, kind: u8, offsets: Offsets) -> Document {
        let [a, b, c] = self.positions(offsets);
        let degrees = offsets[1].0.abs() * self.spread;
        let (radians, meters) = (degrees.to_radians(), degrees * 111e3);
        let point = bson!({ "type": "Point", "coordinates": a.clone() });
        match (kind, self.is_plane) {
            (0, _) => doc! { "$nearSphere": a },
            (1, _) => doc! { "$nearSphere": a, "$minDistance": radians },
            (2, _) => doc! { "$geoWithin": { "$centerSphere": [a, radians] } },
            (3, true) => {
                doc! { "$near": a, "$minDistance": degrees / 2.0, "$maxDistance": degrees }
            }
            (4, true) => doc! { "$geoWithin": { "$box": [a, b] } },
            (5, true) => doc! { "$geoWithin": { "$center": [a, degrees] } },
            (_, true) => doc! { "$geoWithin": { "$polygon": [a, b, c] } },
            (3, _) => doc! { "$near": { "$geometry": point, "$maxDistance": meters } },
            (4, _) => doc! { "$geoWithin": { "$geometry": self.location(3, offsets) } },
            (5, _) => doc! { "$geoIntersects": { "$geometry": self.location(3, offsets) } },
            (6, _) => doc! { "$geoIntersects": { "$geometry": self.location(2, offsets) } },
            _ => doc! { "$geoIntersects": { "$geometry": point } },
        }
    }
}

fn offsets() -> impl Strategy<Value = Offsets> {
    // Whole-number offsets produce duplicate points, and points on the edges of cells.
    let offset = || prop_oneof![3 => -1.0..1.0, 1 => (-1..=1).prop_map(f64::from)];
    prop::array::uniform3((offset(), offset()))
}

fn index() -> impl Strategy<Value = Document> {
    prop::sample::select(vec![
        doc! { "key": { "p": "2dsphere" } },
        doc! { "key": { "g": -1, "p": "2dsphere" } },
        doc! { "key": { "p": "2dsphere", "g": 1 } },
        doc! { "key": { "p": "2d", "g": 1 } },
        doc! { "key": { "p": "2d" }, "bits": 5, "min": -200, "max": 300 },
    ])
}

fn database(mut spec: Document, documents: impl Iterator<Item = Document>) -> Database {
    let mut database = Database::new();
    spec.insert("name", "geo");
    database.create_index(raw(&spec)).unwrap();
    let mut options = WriteOptions::new(namespace());
    // Degenerate shapes are rejected; an unordered insert continues with the other documents.
    options.ordered = false;
    let documents = documents.map(|document| raw(&document)).collect();
    let insert = WritePlanner::insert(options, InsertRequest { documents });
    database.write(insert).unwrap();
    database
}

fn check(database: &Database, filter: &Document) -> Result<(), TestCaseError> {
    let Ok(parsed) = Filter::parse_in(&raw(filter), &Context::none()) else {
        return Ok(()); // a degenerate shape
    };
    let snapshot = database.reader().snapshot();
    let all = FindRequest::new(namespace(), raw(&doc! {}));
    let mut expected = rows(query::find(&snapshot, all)).unwrap();
    expected.retain(|document| parsed.matches(&raw(document)));
    let request = FindRequest {
        hint: Some(Hint::Name("geo".to_owned())),
        ..FindRequest::new(namespace(), raw(filter))
    };
    let mut found = rows(query::find(&snapshot, request)).unwrap();
    if let Some(near) = parsed.near() {
        let distance = |document: &Document| near.nearest(&raw(document)).unwrap().distance;
        let distances: Vec<f64> = found.iter().map(distance).collect();
        prop_assert!(distances.is_sorted(), "{filter}: {distances:?}");
    }
    found.sort_by_key(|document| document.get_i32("_id").unwrap());
    prop_assert_eq!(found, expected, "{}", filter);
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        cases: std::env::var("PROPTEST_CASES").map_or(40, |cases| cases.parse().unwrap()),
        ..ProptestConfig::default()
    })]

    #[test]
    fn index_and_scan_agree(
        spec in index(),
        center in prop::sample::select(CENTERS),
        spread in prop::sample::select(&[1e-6, 0.01, 40.0][..]),
        kinds_max in prop::sample::select(&[1, 4][..]),
        locations in prop::collection::vec((0..4u8, offsets()), 0..60),
        conditions in prop::collection::vec((0..8u8, offsets(), 0..3usize), 6),
    ) {
        let is_plane = spec.get_document("key").unwrap().get_str("p").unwrap() == "2d";
        let area = Area { center, spread, is_plane };
        let documents = locations.iter().zip(0..).map(|((kind, offsets), id)| {
            doc! { "_id": id, "g": id % 3, "p": area.location(kind % kinds_max, *offsets) }
        });
        let mut database = database(spec, documents);
        let removal = vec![delete(&doc! { "_id": { "$lt": 3 } }, true)];
        database.write(WritePlanner::delete(WriteOptions::new(namespace()), removal)).unwrap();
        let verified = database.reader().snapshot().verify_indexes(&namespace());
        prop_assert!(verified.unwrap().unwrap().is_sound());
        let groups = [bson!(1), bson!({ "$in": [0, 1, 2] }), bson!({ "$gte": 1 })];
        for (kind, offsets, group) in conditions {
            check(&database, &doc! { "p": area.condition(kind, offsets), "g": &groups[group] })?;
        }
    }
}

fn grid(side: i32) -> Database {
    let point = |id: i32| [f64::from(id % side) / 100.0, f64::from(id / side) / 100.0];
    let documents = (0..side * side).map(|id| doc! { "_id": id, "p": point(id).to_vec() });
    database(doc! { "key": { "p": "2dsphere" } }, documents)
}

#[test]
fn a_limit_bounds_the_keys_and_documents_that_near_examines() {
    let filter = raw(&doc! { "p": { "$nearSphere": [0.2013, 0.1527] } });
    let explained = ExplainedCommand::Find(FindRequest {
        limit: Some(10),
        ..FindRequest::new(namespace(), filter)
    });
    let request = ExplainRequest {
        explained,
        verbosity: Verbosity::ExecutionStats,
    };
    let explained = query::explain(&grid(40).reader().snapshot(), request).unwrap();
    let statistics = explained.get_document("executionStats").unwrap();
    assert_eq!(statistics.get_i32("totalDocsExamined").unwrap(), 10);
    assert!(
        statistics.get_i32("totalKeysExamined").unwrap() < 150,
        "{statistics}"
    );
}

#[test]
fn the_read_set_of_a_strict_transaction_includes_the_searched_region() {
    let database = grid(2);
    let transaction = Transaction::strict(database.reader().snapshot());
    let filter = raw(&doc! { "p": { "$nearSphere": [10, 10], "$maxDistance": 0.001 } });
    let found = query::find(transaction.view(), FindRequest::new(namespace(), filter));
    assert!(rows(found).unwrap().is_empty());
    let has_met = |location: Bson| {
        let bytes = raw(&doc! { "_id": 9, "p": location }).into_bytes().into();
        let key = keyspace::record_key(1, 9);
        transaction
            .has_met(&namespace(), &StoredDocument { key, bytes })
            .unwrap()
    };
    assert!(has_met(bson!([10.01, 10])));
    assert!(!has_met(bson!([-120, 10])));
    // The index held only points, so the search skipped the larger cells in which this polygon
    // would be indexed. The polygon must still conflict with the transaction's read.
    let ring = bson!([[0, 0], [30, 0], [30, 30], [0, 30], [0, 0]]);
    assert!(has_met(bson!({ "type": "Polygon", "coordinates": [ring] })));
}
