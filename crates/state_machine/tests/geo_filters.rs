//! `$geoWithin` in statements, validators and partial indexes: supported from the third edition on.

use bson::{Document, doc};
use state_machine::internals::encode_collection;
use state_machine::{Command, Edition, Reply, StatementResult};

use super::host::{Host, create_index, delete, deleted, id, insert, places, raw, update, updated};

fn within(side: i32) -> Document {
    doc! { "$geoWithin": { "$box": [[0, 0], [side, side]] } }
}

#[test]
fn statements_and_validators_support_geo_within() {
    let create = Command::CreateCollection {
        namespace: places(),
        options: raw(doc! { "validator": { "at": within(9) } }),
    };
    assert_eq!(create.feature_level(), 7);
    let mut host = Host::new();
    host.apply(&create);
    let outside = host.one(insert(doc! { "_id": 1, "at": [10, 10] }));
    assert!(matches!(outside, StatementResult::Failed(_)));
    host.one(insert(doc! { "_id": 1, "at": [[1, 1], [8, 8]] }));
    let pull = doc! { "$pull": { "at": within(5) } };
    let pulled = host.one(update(doc! { "at": within(1) }, pull, vec![id(1)]));
    assert_eq!(pulled, updated(1, 1));
    assert_eq!(host.documents(), [doc! { "_id": 1, "at": [[8, 8]] }]);
    let removed = host.one(delete(doc! { "at": within(8) }, vec![id(1)]));
    assert_eq!(removed, deleted(1));
}

#[test]
fn a_partial_index_on_a_region_needs_new_formats() {
    let options = doc! { "unique": true, "partialFilterExpression": { "at": within(5) } };
    let create = create_index(doc! { "n": 1 }, "n", options);
    assert_eq!(create.feature_level(), 7);
    let mut host = Host::new();
    host.refuses_in_format(4, &create);
    let created = host.apply_in(Edition::Third, &create);
    assert!(!matches!(created, Reply::Failed(_)), "{created:?}");
    let results = [(1, 1), (2, 9), (3, 2)]
        .map(|(id, x)| host.one(insert(doc! { "_id": id, "n": 0, "at": [x, x] })));
    assert_eq!(
        results.map(|result| result == StatementResult::Inserted),
        [true, true, false]
    );
    let snapshot = host.snapshot();
    let record = encode_collection(snapshot.collection(&places()).expect("created"));
    assert_eq!(record[0], 7);
    host.check();
}
