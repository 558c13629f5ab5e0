//! `2dsphere` and `2d` indexes: their formats, and the documents that they reject.

use bson::{Bson, bson, doc};
use state_machine::{CommandError, Edition, Reply, StatementResult, keyspace};

use super::host::{Host, create_index, id, insert, update};

fn failure(result: StatementResult) -> Option<(i32, usize)> {
    match result {
        StatementResult::Failed(CommandError::Document(error)) => {
            Some((error.kind.code(), error.to_string().len()))
        }
        _ => None,
    }
}

#[test]
fn older_members_never_see_a_geospatial_index() {
    for kind in ["2d", "2dsphere"] {
        let mut host = Host::new();
        let command = create_index(doc! { "p": kind }, "p", doc! {});
        assert_eq!(command.encode_for(6).map_err(|it| it.needed), Err(7));
        host.refuses_in_format(5, &command);
        // Create the collection in an older edition, so that only the geospatial index raises its
        // catalog record to version 7.
        let plain = create_index(doc! { "a": 1 }, "a", doc! {});
        host.apply_in(Edition::Second, &plain);
        assert!(!matches!(host.apply(&command), Reply::Failed(_)));
        let records = host.contents();
        let record = records.iter().find(|(key, _)| key[0] == keyspace::CATALOG);
        assert_eq!(record.map(|(_, value)| value[0]), Some(7));
        host.check();
    }
}

#[test]
fn an_invalid_location_fails_with_a_short_message() {
    let mut line: Vec<Bson> = (0..2_000).map(|x| bson!([x % 100, 0])).collect();
    line.push(bson!([0, 91]));
    for (kind, location, code) in [
        ("2dsphere", bson!(5), 16755),
        ("2dsphere", bson!([0, 91]), 16755),
        (
            "2dsphere",
            bson!({ "type": "LineString", "coordinates": &line }),
            16755,
        ),
        ("2dsphere", bson!({ "type": "x".repeat(10_000) }), 16755),
        ("2d", bson!([1]), 13068),
        ("2d", bson!([1, "x".repeat(10_000)]), 13026),
        ("2d", bson!([[1, 2], [181, 0]]), 13027),
        (
            "2d",
            bson!({ "type": "Point", "coordinates": [1, 2] }),
            16804,
        ),
    ] {
        let mut host = Host::new();
        host.apply(&create_index(doc! { "p": kind }, "p", doc! {}));
        host.one(insert(doc! { "_id": 1, "p": [1, 2] }));
        for operation in [
            insert(doc! { "_id": 2, "p": &location }),
            update(doc! {}, doc! { "$set": { "p": &location } }, vec![id(1)]),
        ] {
            let (found, message_bytes) = failure(host.one(operation)).expect("it fails");
            assert_eq!(found, code);
            assert!(message_bytes < 2_000, "{message_bytes}");
        }
        host.check();
    }
}

#[test]
fn all_shapes_of_a_document_share_one_work_limit() {
    // Every edge of this star passes close to its center, which makes it expensive to index.
    let vertex = |n: i32| {
        let angle = f64::from(n % 2_000) * std::f64::consts::TAU / 2_000.0;
        let radius = if n % 2 == 0 { 1.0 } else { 1e-4 };
        bson!([radius * angle.cos(), radius * angle.sin()])
    };
    let ring: Vec<Bson> = (0..=2_000).map(vertex).collect();
    let star = bson!({ "p": { "type": "Polygon", "coordinates": [ring] } });
    let mut host = Host::new();
    host.apply(&create_index(doc! { "a.p": "2dsphere" }, "p", doc! {}));
    let one = host.one(insert(doc! { "_id": 1, "a": [&star] }));
    assert_eq!(one, StatementResult::Inserted);
    let many = host.one(insert(doc! { "_id": 2, "a": vec![star; 60] }));
    assert_eq!(failure(many).map(|(code, _)| code), Some(16755));
}
