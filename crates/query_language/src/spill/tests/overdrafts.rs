//! Tests that memory that cannot spill exceeds the pool only while the operation holds the
//! `Permit`.

use bson::raw::RawArray;

use super::*;
use crate::context::Collections;
use crate::resources::testing::FixedOverdraft;
use crate::resources::{OperationMemory, Overdraft};

const MIB: usize = 1 << 20;

/// 40 different documents of 100 KB.
fn documents() -> Vec<Document> {
    let document =
        |id: i32| doc! { "_id": id, "one": 1, "text": format!("{id}{}", "x".repeat(100_000)) };
    (0..40).map(document).collect()
}

#[derive(Debug)]
struct SameDocuments;

impl Collections for SameDocuments {
    fn aggregate(
        &self,
        _: Option<&str>,
        pipeline: &RawArray,
        context: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        Ok(Pipeline::parse(pipeline, context)?.run(input(&documents())))
    }
}

fn run_in(
    overdraft: &Arc<FixedOverdraft>,
    stages: &[Document],
) -> Result<Vec<RawDocumentBuf>, i32> {
    let context = context(false)
        .with_memory(Arc::clone(overdraft.pool()))
        .with_spill(SpaceInMemory::new(100 * MIB))
        .with_collections(Arc::new(SameDocuments));
    let rows = overdraft.operation(|| run(stages, &context, &documents()));
    assert_eq!((overdraft.pool().held_bytes(), overdraft.permits()), (0, 0));
    rows.map_err(|error| error.kind.code())
}

fn assert_needs_permit(stages: &[Document]) {
    let roomy = FixedOverdraft::new(1_000 * MIB, false);
    let expected = run_in(&roomy, stages);
    assert!(expected.is_ok() && roomy.requests() == 0, "{stages:?}");
    let alone = FixedOverdraft::new(2 * MIB, true);
    assert!(run_in(&alone, stages) == expected, "{stages:?}");
    assert_eq!(alone.requests(), 1, "{stages:?}");
    let busy = FixedOverdraft::new(2 * MIB, false);
    assert_eq!(run_in(&busy, stages).err(), Some(146), "{stages:?}");
}

#[test]
fn every_accumulator_needs_the_permit_beyond_the_pool() {
    let some = doc! { "n": 100, "input": "$text" };
    let sorted = doc! { "n": 100, "output": "$text", "sortBy": { "_id": 1 } };
    let field = doc! { "$arrayToObject": [[[{ "$toString": "$_id" }, "$text"]]] };
    for accumulator in [
        doc! { "$push": "$text" },
        doc! { "$addToSet": "$text" },
        doc! { "$lastN": &some },
        doc! { "$minN": &some },
        doc! { "$topN": &sorted },
        doc! { "$mergeObjects": field },
    ] {
        let output = doc! { "all": &accumulator };
        assert_needs_permit(&[doc! { "$group": { "_id": null, "all": &accumulator } }]);
        assert_needs_permit(&[
            doc! { "$bucket": { "groupBy": "$one", "boundaries": [0, 2], "output": &output } },
        ]);
        assert_needs_permit(&[
            doc! { "$bucketAuto": { "groupBy": "$one", "buckets": 1, "output": &output } },
        ]);
        if accumulator.contains_key("$mergeObjects") {
            continue;
        }
        for window in [doc! {}, doc! { "window": { "documents": [0, 35] } }] {
            let function: Document = accumulator.clone().into_iter().chain(window).collect();
            let stage = doc! { "$setWindowFields": { "sortBy": { "_id": 1 }, "output": { "all": function } } };
            assert_needs_permit(&[stage, doc! { "$limit": 1 }]);
        }
    }
}

#[test]
fn joins_facets_and_spilled_groups_need_the_permit_beyond_the_pool() {
    let lookup = doc! { "from": "c", "localField": "one", "foreignField": "one", "as": "all" };
    let graph = doc! { "from": "c", "startWith": 1, "connectFromField": "one", "connectToField": "one", "as": "all" };
    assert_needs_permit(&[doc! { "$limit": 1 }, doc! { "$lookup": lookup }]);
    assert_needs_permit(&[doc! { "$limit": 1 }, doc! { "$graphLookup": graph }]);
    assert_needs_permit(&[doc! { "$facet": { "all": [{ "$skip": 1 }] } }]);
    // The first groups fill the pool, so that the last one is built from disk.
    let group = doc! { "_id": { "$min": ["$_id", 17] }, "all": { "$push": "$text" } };
    assert_needs_permit(&[doc! { "$group": group }]);
}

#[test]
fn small_stages_need_the_permit_only_if_there_are_many() {
    let group = doc! { "$group": { "_id": null, "all": { "$push": "$text" } } };
    for stage in [group, doc! { "$sort": { "_id": 1 } }] {
        let facets = |count: usize| {
            let stages = vec![doc! { "$limit": 8 }, stage.clone(), doc! { "$count": "n" }];
            let facet = |n: usize| (format!("f{n}"), stages.clone().into());
            [doc! { "$facet": (0..count).map(facet).collect::<Document>() }]
        };
        assert!(run_in(&FixedOverdraft::new(0, false), &facets(4)).is_ok());
        assert_needs_permit(&facets(30));
    }
}

#[test]
fn the_permit_has_a_limit_and_is_returned_when_no_longer_needed() {
    let overdraft = FixedOverdraft::new(10 * MIB, true);
    let resources = QueryResources::default().with_memory(Arc::clone(overdraft.pool()));
    let (mut operation, mut share) = (OperationMemory::new(overdraft.clone()), resources.share());
    let mut require = |bytes| {
        let outcome = operation.during(|| share.require(bytes));
        (outcome.err().map(|it| it.kind.code()), overdraft.permits())
    };
    assert_eq!(require(10 * MIB), (None, 0));
    assert_eq!(require(522 * MIB), (None, 1));
    assert_eq!(require(523 * MIB), (Some(146), 1));
    assert_eq!(require(MIB), (None, 0));
}
