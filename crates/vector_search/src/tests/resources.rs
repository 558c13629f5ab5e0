//! The memory of an index, and the allocations of a query.

use allocation_counter::measure;
use bson::RawArrayBuf;

use super::*;

#[test]
fn the_memory_estimate_is_near_the_allocation() {
    let fields = rawdoc! { "fields": [vector_field("v", 2, "euclidean"), filter_field("a")] };
    let definition = define(fields);
    for distinct in [1, 50, 500, 2000, 4000] {
        let documents: Vec<_> = (0..4000)
            .map(|it| rawdoc! { "a": format!("value {}", it * 7919 % distinct) })
            .collect();
        let original = index_of(&definition, &documents);
        let builders: [&dyn Fn() -> Index; 2] = [&|| index_of(&definition, &documents), &|| {
            original.compacted(&|| false).unwrap()
        }];
        for build in builders {
            let mut index = None;
            let allocated = measure(|| index = Some(build())).bytes_current as f64;
            let ratio = index.unwrap().memory_bytes() as f64 / allocated;
            assert!((0.8..1.2).contains(&ratio), "{distinct} values: {ratio}");
        }
    }
}

#[test]
fn an_equality_filter_allocates_one_bit_set() {
    let fields = rawdoc! { "fields": [vector_field("v", 2, "euclidean"), filter_field("a")] };
    let definition = define(fields);
    let mut documents = vec![rawdoc! { "a": 0 }; 8000];
    documents.push(rawdoc! { "a": 1, "v": [1, 2] });
    let index = index_of(&definition, &documents);
    let allocated = |filter: RawDocumentBuf| {
        let query = bind(&definition, rawdoc! { "filter": filter }).unwrap();
        measure(|| assert_eq!(query.candidates(&index, &[]), [8000])).bytes_total
    };
    assert!(allocated(rawdoc! {}) < 100);
    assert!(allocated(rawdoc! { "a": 1 }) < 8000 / 8 + 100);
}

#[test]
fn a_filter_with_many_conditions_on_an_array_reads_it_once() {
    let fields = rawdoc! { "fields": [vector_field("v", 2, "euclidean"), filter_field("a")] };
    let clauses = RawArrayBuf::from_iter((1..500).map(|it| rawdoc! { "a": { "$lt": -it } }));
    let query = bind(&define(fields), rawdoc! { "filter": { "$nor": clauses } }).unwrap();
    let document = rawdoc! { "v": [1, 0], "a": RawArrayBuf::from_iter(0..1000) };
    assert!(measure(|| assert_eq!(query.score(&document), Some(1.0))).count_total < 5000);
}

#[test]
fn a_wide_filter_can_be_stopped() {
    let fields = rawdoc! { "fields": [vector_field("v", 2, "euclidean"), filter_field("a")] };
    let definition = define(fields);
    let index = index_of(&definition, &[rawdoc! { "v": [1, 0], "a": 1 }]);
    let clauses = RawArrayBuf::from_iter((1..500).map(|it| rawdoc! { "a": { "$gt": -it } }));
    let query = bind(&definition, rawdoc! { "filter": { "$or": clauses } }).unwrap();
    assert_eq!(query.candidates(&index, &[]), [0]);
    let polls = std::cell::Cell::new(0);
    let stop = || polls.replace(polls.get() + 1) >= 10;
    assert!(query.candidates_until(&index, &[], &stop).is_empty());
    assert_eq!(polls.get(), 11);
}

#[test]
fn a_document_reserves_no_more_than_it_takes_and_can_be_refused() {
    let fields = rawdoc! { "nestedRoot": "c", "fields": [vector_field("c.v", 2, "euclidean"), filter_field("a")] };
    let definition = define(fields);
    let children = RawArrayBuf::from_iter((0..500).map(|_| rawdoc! { "v": [1, 2] }));
    for document in [
        rawdoc! { "c": children },
        rawdoc! { "a": RawArrayBuf::from_iter(0..5000) },
    ] {
        let (mut index, mut least) = (index_of(&definition, &[]), 0);
        assert!(
            index
                .prepare_within(&document, &mut |bytes, _| bytes < 50_000)
                .is_none()
        );
        let prepared = index.prepare_within(&document, &mut |bytes, _| {
            least = bytes;
            true
        });
        index.insert(prepared.unwrap());
        assert!(least <= index.memory_bytes());
    }
    let index = index_of(&definition, &[]);
    let repeated = rawdoc! { "a": RawArrayBuf::from_iter(std::iter::repeat_n(1, 50_000)) };
    assert!(measure(|| drop(index.prepare(&repeated))).bytes_max < 300_000);
}
