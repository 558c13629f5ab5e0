//! The allocations of pipeline stages per document, beyond those needed to read the document.

use bson::{Document, doc};
use query::write::{InsertRequest, WriteOptions, WritePlanner};

use crate::support::{Database, namespace, pipeline, raw, rows};

const DOCUMENTS: u64 = 2_000;

#[test]
fn stages_allocate_little_for_each_document() {
    let documents = (0..DOCUMENTS as i32).map(|id| {
        let items = vec![doc! { "k": id % 7, "n": 2 }; 4];
        raw(&doc! { "_id": id, "a": id, "items": items, "text": "x".repeat(4_000) })
    });
    let insert = InsertRequest {
        documents: documents.collect(),
    };
    let mut database = Database::new();
    let planner = WritePlanner::insert(WriteOptions::new(namespace()), insert);
    database.write(planner).expect("inserts");
    let state = database.reader().snapshot();
    let measure = |stages: &[Document]| {
        allocation_counter::measure(|| {
            rows(query::aggregate(&state, pipeline(stages))).expect("runs");
        })
    };
    let reading = measure(&[doc! { "$group": { "_id": null, "s": { "$sum": "$a" } } }]);
    let sum = doc! { "$sum": { "$multiply": ["$items.n", "$a"] } };
    let unwound = [
        doc! { "$unwind": "$items" },
        doc! { "$group": { "_id": "$items.k", "s": sum } },
    ];
    let top = [doc! { "$sort": { "a": 1 } }, doc! { "$limit": 3 }];
    let computed = [
        doc! { "$set": { "b": { "$add": ["$a", 1] } } },
        doc! { "$group": { "_id": null, "s": { "$sum": "$b" } } },
    ];
    for (stages, allocations_max) in [(unwound, 7), (top, 0), (computed, 2)] {
        let used = measure(&stages);
        let allocations = used.count_total.saturating_sub(reading.count_total) / DOCUMENTS;
        let bytes = used.bytes_total.saturating_sub(reading.bytes_total) / DOCUMENTS;
        assert!(allocations <= allocations_max, "{allocations}: {stages:?}");
        assert!(bytes < 1_000, "{bytes}: {stages:?}");
    }
}
