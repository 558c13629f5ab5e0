//! Spilling gives the same results as in-memory execution, and releases all its space.

mod fusion;
mod large_inputs;
mod overdrafts;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bson::raw::RawArrayBuf;
use bson::{Bson, Document, RawDocumentBuf, doc, rawdoc};
use document::{Collation, DocumentError, ErrorKind};
use proptest::prelude::*;

use super::sorter::DocumentSorter;
use crate::aggregation::{BorrowedDocuments, Pipeline};
use crate::context::{Context, DocumentStream};
use crate::resources::{
    MemoryPool, QueryResources, Records, SHARE_BYTES_FREE, SpillRun, SpillSpace,
};

/// An in-memory spill space with counters and a configurable stage memory limit.
#[derive(Debug)]
struct SpaceInMemory {
    memory_bytes: usize,
    /// The maximum number of live records.
    records_max: usize,
    runs: AtomicUsize,
    records: Arc<AtomicUsize>,
}

struct Run {
    written: Vec<Vec<u8>>,
    records_max: usize,
    records: Arc<AtomicUsize>,
}

impl SpaceInMemory {
    fn new(memory_bytes: usize) -> Arc<SpaceInMemory> {
        SpaceInMemory::of(memory_bytes, usize::MAX)
    }

    fn of(memory_bytes: usize, records_max: usize) -> Arc<SpaceInMemory> {
        Arc::new(SpaceInMemory {
            memory_bytes,
            records_max,
            runs: AtomicUsize::default(),
            records: Arc::default(),
        })
    }

    fn runs(&self) -> usize {
        self.runs.load(Ordering::Relaxed)
    }

    fn records(&self) -> usize {
        self.records.load(Ordering::Relaxed)
    }
}

impl SpillSpace for SpaceInMemory {
    fn begin(&self) -> Result<Box<dyn SpillRun>, DocumentError> {
        self.runs.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(Run {
            written: Vec::new(),
            records_max: self.records_max,
            records: Arc::clone(&self.records),
        }))
    }

    fn memory_bytes_max(&self) -> usize {
        self.memory_bytes
    }
}

impl SpillRun for Run {
    fn append(&mut self, record: &[u8]) -> Result<(), DocumentError> {
        if self.records.fetch_add(1, Ordering::Relaxed) >= self.records_max {
            self.records.fetch_sub(1, Ordering::Relaxed);
            return Err(DocumentError::new(ErrorKind::OutOfDiskSpace, "full"));
        }
        self.written.push(record.to_vec());
        Ok(())
    }

    fn position(&self) -> u64 {
        self.written.len() as u64
    }

    fn read_at(&mut self, position: u64) -> Result<Vec<u8>, DocumentError> {
        Ok(self.written[position as usize].clone())
    }

    fn read(mut self: Box<Self>) -> Result<Records, DocumentError> {
        let written = std::mem::take(&mut self.written);
        let left = RecordCount(written.len(), Arc::clone(&self.records));
        Ok(Box::new(written.into_iter().map(move |record| {
            let _held = &left;
            Ok(record)
        })))
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.records
            .fetch_sub(self.written.len(), Ordering::Relaxed);
    }
}

/// Decrements the record count when dropped.
struct RecordCount(usize, Arc<AtomicUsize>);

impl Drop for RecordCount {
    fn drop(&mut self) {
        self.1.fetch_sub(self.0, Ordering::Relaxed);
    }
}

fn context(collated: bool) -> Context {
    let english = rawdoc! { "locale": "en", "strength": 2 };
    let english = Collation::parse(&english).expect("valid");
    Context::at(0, 1).with_collation(english.filter(|_| collated))
}

fn input(documents: &[Document]) -> DocumentStream {
    let raw = |document| Ok(RawDocumentBuf::try_from(document).expect("no NUL in names"));
    let documents: Vec<_> = documents.iter().map(raw).collect();
    Box::new(documents.into_iter())
}

fn pipeline(stages: &[Document], context: &Context) -> Pipeline {
    let mut array = RawArrayBuf::new();
    for stage in stages {
        array.push(RawDocumentBuf::try_from(stage).expect("no NUL in names"));
    }
    Pipeline::parse(&array, context).expect("valid")
}

fn run(
    stages: &[Document],
    context: &Context,
    documents: &[Document],
) -> Result<Vec<RawDocumentBuf>, DocumentError> {
    pipeline(stages, context).run(input(documents)).collect()
}

/// Runs the pipeline over borrowed documents.
fn run_on_borrowed_input(
    stages: &[Document],
    context: &Context,
    documents: &[Document],
) -> Result<Vec<RawDocumentBuf>, DocumentError> {
    let on_loan = BorrowedDocuments::from(input(documents));
    pipeline(stages, context).run_borrowed(on_loan).collect()
}

/// Asserts that the results are the same with and without a limit of `memory` bytes. Returns the
/// number of spilled runs.
fn check_spilled_results(
    stages: &[Document],
    collated: bool,
    documents: &[Document],
    memory: usize,
) -> Result<usize, TestCaseError> {
    let in_memory = run(stages, &context(collated), documents);
    let lent = SpaceInMemory::new(memory);
    let spilling = context(collated).with_spill(lent.clone());
    prop_assert_eq!(&run(stages, &spilling, documents), &in_memory);
    prop_assert_eq!(lent.records(), 0);
    let runs = lent.runs();
    prop_assert_eq!(
        run_on_borrowed_input(stages, &spilling, documents),
        in_memory
    );
    prop_assert_eq!(lent.records(), 0);
    Ok(runs)
}

fn documents() -> impl Strategy<Value = Vec<Document>> {
    let name = prop::sample::select(vec!["a", "A", "b", "B", "ä", "c", ""]);
    let row = (name, -3i32..4, 0usize..200, any::<bool>());
    prop::collection::vec(row, 0..120).prop_map(|rows| {
        let document = |(at, (name, number, bytes, has)): (usize, (&str, i32, usize, bool))| {
            let mut document = doc! { "_id": at as i32, "name": name, "n": number };
            document.insert("text", "x".repeat(bytes));
            if has {
                document.insert("list", vec![number, -number]);
            }
            document
        };
        rows.into_iter().enumerate().map(document).collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    #[test]
    fn spilling_does_not_change_the_result_of_a_sort(
        documents in documents(),
        collated in any::<bool>(),
        memory in 300usize..4_000,
        sort in prop::sample::select(vec![
            doc! { "name": 1 }, doc! { "name": -1, "n": 1 }, doc! { "list": 1 }, doc! { "text": -1 }, doc! { "n": 1 },
        ]),
        limit in prop::option::of(1i32..60),
    ) {
        let mut stages = vec![doc! { "$sort": sort }];
        stages.extend(limit.map(|limit| doc! { "$limit": limit }));
        let runs = check_spilled_results(&stages, collated, &documents, memory)?;
        prop_assert!(runs > 0 || limit.is_some() || documents.len() < 50);
    }

    #[test]
    fn spilling_does_not_change_the_result_of_a_group(
        documents in documents(),
        collated in any::<bool>(),
        memory in 25_000usize..35_000,
        id in prop::sample::select::<Bson>(vec![
            "$name".into(), "$_id".into(), doc! { "of": "$name" }.into(), doc! { "of": "$n" }.into(), doc! { "of": "$_id" }.into(),
            doc! { "of": { "$toLower": "$name" } }.into(), doc! { "of": "$name", "and": "$n" }.into(), doc! { "of": "$list" }.into(),
        ]),
    ) {
        let stages = [
            doc! { "$group": {
                "_id": id, "n": { "$sum": "$n" }, "all": { "$push": { "id": "$_id", "text": "$text" } },
                "first": { "$first": "$_id" }, "last": { "$last": "$_id" }, "names": { "$addToSet": "$name" },
                "greatest": { "$max": "$name" }, "count": { "$count": {} }, "mean": { "$avg": "$n" },
            } },
        ];
        check_spilled_results(&stages, collated, &documents, memory)?;
    }

    #[test]
    fn spilling_does_not_change_the_result_of_sort_by_count(documents in documents(), memory in 500usize..3_000) {
        check_spilled_results(&[doc! { "$sortByCount": "$text" }], false, &documents, memory)?;
    }

    #[test]
    fn merged_runs_equal_a_stable_in_memory_sort(
        keys in prop::collection::vec((0u8..9, 0usize..400), 0..200),
        keep in prop::option::of(0usize..50),
        memory in 100usize..3_000,
    ) {
        let lent = SpaceInMemory::new(memory);
        let mut sorter = DocumentSorter::new(keep, &QueryResources::default().with_disk(lent.clone()));
        for (number, (key, bytes)) in keys.iter().enumerate() {
            let document = rawdoc! { "n": number as i32, "text": "x".repeat(*bytes) };
            sorter.push(vec![*key], document).expect("there is space");
        }
        let sorted: Vec<i32> = sorter
            .finish()
            .expect("readable")
            .map(|document| document.expect("readable").get_i32("n").expect("there"))
            .collect();
        let mut expected: Vec<i32> = (0..keys.len() as i32).collect();
        expected.sort_by_key(|number| keys[*number as usize].0);
        expected.truncate(keep.unwrap_or(usize::MAX));
        prop_assert_eq!(sorted, expected);
        prop_assert_eq!(lent.records(), 0);
    }
}

/// `count` documents of about 1 KB each, whose field `n` takes `groups` distinct values.
fn large(count: i32, groups: i32) -> Vec<Document> {
    let text = "x".repeat(1_000);
    (0..count)
        .map(|id| doc! { "_id": id, "n": id % groups, "text": &text })
        .collect()
}

#[test]
fn groups_that_grow_after_the_limit_is_reached_spill_too() {
    let stages = [doc! { "$group": { "_id": "$n", "all": { "$push": "$$ROOT" } } }];
    let documents = large(400, 40);
    let runs = check_spilled_results(&stages, false, &documents, 100_000).expect("the same");
    assert!(runs > 5, "{runs}");
}

#[test]
fn stages_that_sort_their_input_spill_too() {
    for stage in [
        doc! { "$bucketAuto": { "groupBy": "$n", "buckets": 7, "output": { "ids": { "$push": "$_id" } } } },
        doc! { "$setWindowFields": {
            "partitionBy": "$n", "sortBy": { "_id": -1 }, "output": { "r": { "$documentNumber": {} } },
        } },
        doc! { "$densify": {
            "field": "_id", "partitionByFields": ["n"], "range": { "step": 10, "bounds": "partition" },
        } },
    ] {
        let documents = large(400, 40);
        let runs = check_spilled_results(std::slice::from_ref(&stage), false, &documents, 60_000);
        assert!(runs.expect("the same") > 3, "{stage}");
    }
}

#[test]
fn open_cursors_leave_memory_for_small_queries() {
    let pool = MemoryPool::new(8 << 20);
    let lent = SpaceInMemory::new(100 << 20);
    let short = context(false).with_memory(Arc::clone(&pool));
    let spilling = short.clone().with_spill(lent.clone());
    let sort = [doc! { "$sort": { "n": 1 } }];
    let open = |_| {
        let mut rows = pipeline(&sort, &spilling).run(input(&large(3_000, 3_000)));
        assert!(rows.next().is_some_and(|row| row.is_ok()));
        rows
    };
    let cursors: Vec<_> = (0..4).map(open).collect();
    assert!(lent.runs() > 0, "they do not fit in memory together");
    for stage in [
        doc! { "$bucketAuto": { "groupBy": "$n", "buckets": 2 } },
        doc! { "$facet": { "all": [{ "$count": "n" }] } },
    ] {
        for context in [&short, &spilling] {
            let rows = run(std::slice::from_ref(&stage), context, &large(1_200, 9));
            assert!(rows.is_ok(), "{stage}: {rows:?}");
        }
    }
    drop(cursors);
    assert_eq!((pool.held_bytes(), lent.records()), (0, 0));
}

#[test]
fn one_group_larger_than_the_limit_fails_without_spilling() {
    let some = doc! { "n": 1_000, "input": "$$ROOT" };
    let sorted = doc! { "n": 1_000, "output": "$$ROOT", "sortBy": { "_id": 1 } };
    let field = doc! { "$arrayToObject": [[[{ "$toString": "$_id" }, "$text"]]] };
    for accumulator in [
        doc! { "$push": "$text" },
        doc! { "$push": "$$ROOT" },
        doc! { "$addToSet": "$$ROOT" },
        doc! { "$firstN": &some },
        doc! { "$lastN": &some },
        doc! { "$minN": &some },
        doc! { "$maxN": &some },
        doc! { "$topN": &sorted },
        doc! { "$bottomN": &sorted },
        doc! { "$mergeObjects": field },
    ] {
        let lent = SpaceInMemory::new(100_000);
        let context = context(false).with_spill(lent.clone());
        let code =
            |stage| run(&[stage], &context, &large(400, 1)).map_err(|error| error.kind.code());
        let group = doc! { "$group": { "_id": null, "all": &accumulator } };
        assert_eq!((code(group), lent.runs()), (Err(146), 0), "{accumulator}");
        let buckets = doc! { "groupBy": "$n", "buckets": 1, "output": { "all": &accumulator } };
        assert_eq!(
            code(doc! { "$bucketAuto": buckets }),
            Err(146),
            "{accumulator}"
        );
    }
}

#[test]
fn a_dominant_group_is_not_spilled_when_memory_is_short() {
    let stages = [doc! { "$group": { "_id": "$n", "all": { "$push": "$text" } } }];
    let (pool, lent) = (MemoryPool::new(2 << 20), SpaceInMemory::new(4 << 20));
    let short = context(false)
        .with_memory(pool.clone())
        .with_spill(lent.clone());
    let error = run(&stages, &short, &large(6_000, 1)).expect_err("over the limit");
    assert_eq!((error.kind.code(), lent.runs()), (146, 0));
    let fitting = [large(30, 3), large(3_000, 1), large(50, 5)].concat();
    assert!(run(&stages, &short, &fitting) == run(&stages, &context(false), &fitting));
    assert_eq!(pool.held_bytes(), 0);
}

#[test]
fn spilling_stops_when_the_operation_is_interrupted() {
    struct Disconnected;
    impl crate::interruption::Requester for Disconnected {
        fn has_given_up(&self) -> bool {
            true
        }
    }
    let resources = QueryResources::default().with_disk(SpaceInMemory::new(1 << 20));
    let mut sorter = DocumentSorter::new(None, &resources);
    let push = || sorter.push(vec![1], rawdoc! { "text": "x".repeat(2 << 20) });
    let pushed = crate::interruption::during(Arc::new(Disconnected), push);
    assert_eq!(
        pushed.map_err(|error| error.kind),
        Err(ErrorKind::Interrupted)
    );
}

#[test]
fn a_full_disk_fails_the_stage_and_releases_its_spill_space() {
    for stage in [
        doc! { "$sort": { "n": 1 } },
        doc! { "$group": { "_id": "$_id", "all": { "$push": "$text" } } },
    ] {
        let lent = SpaceInMemory::of(20_000, 100);
        let spilling = context(false).with_spill(lent.clone());
        let error = run(&[stage], &spilling, &large(400, 7));
        assert_eq!(error.map_err(|error| error.kind.code()), Err(14031));
        assert_eq!(lent.records(), 0);
    }
}

#[test]
fn dropping_an_unfinished_cursor_releases_its_spill_space() {
    for stage in [
        doc! { "$sort": { "n": 1 } },
        doc! { "$group": { "_id": "$_id", "all": { "$push": "$text" } } },
    ] {
        let lent = SpaceInMemory::new(20_000);
        let spilling = context(false).with_spill(lent.clone());
        let mut rows = pipeline(&[stage], &spilling).run(input(&large(400, 7)));
        assert!(rows.next().is_some_and(|row| row.is_ok()));
        assert!(lent.records() > 100);
        drop(rows);
        assert_eq!(lent.records(), 0);
    }
}

#[test]
fn runs_of_large_documents_are_merged_early() {
    let lent = SpaceInMemory::new(4_000);
    let mut sorter = DocumentSorter::new(None, &QueryResources::default().with_disk(lent.clone()));
    for number in (0..60i32).rev() {
        let document = rawdoc! { "n": number, "text": "x".repeat(1_000) };
        sorter
            .push(vec![number as u8], document)
            .expect("there is space");
    }
    assert!(sorter.has_used_disk());
    let sorted = sorter.finish().expect("readable");
    let numbers: Vec<i32> = sorted
        .map(|document| document.expect("readable").get_i32("n").expect("there"))
        .collect();
    assert_eq!(numbers, (0..60).collect::<Vec<_>>());
    // 15 runs of four documents, plus the runs from intermediate merges.
    assert!(lent.runs() > 17, "{}", lent.runs());
}

#[test]
fn sorts_and_groups_share_a_pool_and_spill_earlier_when_it_is_short() {
    const DOCUMENTS: i32 = 3_000;
    const POOL_BYTES: usize = 5 << 20;
    // Stages that can spill may use three quarters of the pool.
    let pool = MemoryPool::new(POOL_BYTES);
    let lent = SpaceInMemory::new(100 << 20);
    let resources = QueryResources::default()
        .with_memory(Arc::clone(&pool))
        .with_disk(lent.clone());
    let mut hog = DocumentSorter::new(None, &resources);
    let text = "x".repeat(1_000);
    let push = |sorter: &mut DocumentSorter, number: i32| {
        let document = rawdoc! { "n": number, "text": &*text };
        let key = number.to_be_bytes().to_vec();
        sorter.push(key, document).expect("there is space");
    };
    for number in 0..DOCUMENTS {
        push(&mut hog, number);
    }
    assert!(!hog.has_used_disk());
    let held = pool.held_bytes();
    assert!(held > 3_000_000, "{held}");

    let mut late = DocumentSorter::new(None, &resources);
    for number in (0..DOCUMENTS).rev() {
        push(&mut late, number);
        assert!(pool.held_bytes() <= POOL_BYTES + SHARE_BYTES_FREE);
    }
    assert!(late.has_used_disk());
    let numbers: Vec<i32> = late
        .finish()
        .expect("readable")
        .map(|document| document.expect("readable").get_i32("n").expect("there"))
        .collect();
    assert_eq!(numbers, (0..DOCUMENTS).collect::<Vec<_>>());

    let group = [doc! { "$group": { "_id": "$n", "all": { "$push": "$$ROOT" } } }];
    let documents = large(DOCUMENTS, DOCUMENTS);
    let expected = run(&group, &context(false), &documents);
    let short = context(false).with_memory(Arc::clone(&pool));
    let spilling = short.clone().with_spill(lent.clone());
    assert_eq!(run(&group, &spilling, &documents), expected);
    // Without spill space, the stage must fail.
    for stage in [
        doc! { "$sort": { "n": 1 } },
        doc! { "$bucketAuto": { "groupBy": "$n", "buckets": 2 } },
        doc! { "$setWindowFields": { "sortBy": { "n": 1 }, "output": { "all": { "$count": {} } } } },
        doc! { "$densify": { "field": "n", "range": { "step": 1, "bounds": "full" } } },
        doc! { "$facet": { "all": [{ "$sort": { "n": 1 } }] } },
        doc! { "$sample": { "size": DOCUMENTS } },
        group[0].clone(),
    ] {
        let refused = run(std::slice::from_ref(&stage), &short, &documents);
        assert_eq!(
            refused.map_err(|error| error.kind.code()),
            Err(292),
            "{stage}"
        );
    }

    let mut rows = hog.finish().expect("in memory");
    assert!(rows.next().is_some());
    assert_eq!(pool.held_bytes(), held);
    drop(rows);
    assert_eq!((pool.held_bytes(), lent.records()), (0, 0));
}

#[test]
fn without_spill_space_a_sort_over_its_memory_limit_fails() {
    let mut sorter = DocumentSorter::with_memory(None, &QueryResources::default(), 1_000);
    let text = "x".repeat(100);
    let refused = (0..100).find_map(|_| sorter.push(vec![1], rawdoc! { "text": &*text }).err());
    assert_eq!(refused.map(|error| error.kind.code()), Some(292));
}
