//! Tests fusions against their definitions, in memory and when they spill.

use bson::raw::RawArray;

use super::*;
use crate::context::Collections;

#[derive(Debug)]
struct OwnCollection(Vec<Document>);

impl Collections for OwnCollection {
    fn aggregate(
        &self,
        _: Option<&str>,
        _: &RawArray,
        _: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        unreachable!("no stage names a collection")
    }

    fn aggregate_own(
        &self,
        pipeline: &RawArray,
        context: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        Ok(Pipeline::parse(pipeline, context)?.run(input(&self.0)))
    }
}

/// Fuses two rankings: all documents by `a`, and, with `weight`, those whose `b` is below 6 by `b`.
fn fused(values: &[(i32, i32)], weight: f64, limit: i32, context: Context) -> Vec<(i32, f64)> {
    let documents = (0..).zip(values);
    let documents = documents.map(|(id, (a, b))| doc! { "_id": id, "a": a, "b": b });
    let context = context.with_collections(Arc::new(OwnCollection(documents.collect())));
    let pipelines = doc! {
        "a": [{ "$sort": { "a": 1 } }],
        "b": [{ "$match": { "b": { "$lt": 6 } } }, { "$sort": { "b": 1 } }],
    };
    let stages = [
        doc! { "$rankFusion": {
            "input": { "pipelines": pipelines }, "combination": { "weights": { "b": weight } },
        } },
        doc! { "$project": { "s": { "$meta": "score" } } },
        doc! { "$limit": limit },
    ];
    let rows = run(&stages, &context, &[]).expect("it fits or spills");
    let pair = |row: &RawDocumentBuf| Some((row.get_i32("_id").ok()?, row.get_f64("s").ok()?));
    rows.iter().map(|it| pair(it).expect("both")).collect()
}

#[test]
fn scaled_scores_survive_spilling() {
    let documents = Vec::from_iter((0..=64).rev().map(|id| doc! { "_id": id }));
    let score = doc! { "$score": { "score": "$_id", "normalization": "minMaxScaler" } };
    let input = doc! { "pipelines": { "a": [&score] }, "normalization": "minMaxScaler" };
    for stage in [score, doc! { "$scoreFusion": { "input": input } }] {
        let space = SpaceInMemory::new(500);
        let context = context(false).with_spill(space.clone());
        let context = context.with_collections(Arc::new(OwnCollection(documents.clone())));
        let stages = [stage, doc! { "$project": { "s": { "$meta": "score" } } }];
        let rows = run(&stages, &context, &documents).expect("it spills");
        let scores = rows.iter().map(|it| it.get_f64("s").expect("a score"));
        assert!(scores.eq((0..=64).rev().map(|id| f64::from(id) / 64.0)));
        assert!(space.runs() > 0);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn scores_and_order_are_those_of_the_definition(
        values in prop::collection::vec((0..10, 0..10), 20..60),
        weight in 0.0..3.0,
        limit in 1..80,
    ) {
        let share = |before: usize| 1.0 / (61 + before) as f64;
        let score = |(a, b): &(i32, i32)| {
            let by_a = share(values.iter().filter(|it| it.0 < *a).count());
            let by_b = share(values.iter().filter(|it| it.1 < *b).count());
            if *b < 6 { by_a + weight * by_b } else { by_a }
        };
        let mut expected: Vec<(i32, f64)> = (0..).zip(values.iter().map(score)).collect();
        expected.sort_by(|left, right| right.1.total_cmp(&left.1));
        expected.truncate(limit as usize);
        prop_assert_eq!(&fused(&values, weight, limit, context(false)), &expected);

        let space = SpaceInMemory::new(500);
        let spilling = context(false).with_spill(space.clone());
        prop_assert_eq!(&fused(&values, weight, limit, spilling), &expected);
        prop_assert!(space.runs() > 0);
        prop_assert_eq!(space.records(), 0);
    }
}
