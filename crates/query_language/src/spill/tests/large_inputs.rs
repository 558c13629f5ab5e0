//! Tests that every stage gives its in-memory result on an input ten times its memory budget.

use bson::raw::RawArray;

use super::*;
use crate::context::Collections;
use crate::interruption::{self, Requester};

const BUDGET_BYTES: usize = 1 << 20;
const DOCUMENTS: i32 = 1_280;
const TEXT_BYTES: usize = 10 * BUDGET_BYTES / DOCUMENTS as usize;
/// The peak memory allowed per stage. Besides its budget, a stage holds merge buffers, or a window
/// after its sort.
const PEAK_BYTES_MAX: usize = 2 * BUDGET_BYTES;

/// Stages that need no disk however large their input is.
const STREAMING: &[&str] = &[
    r#"[{"$facet": {"total": [{"$count": "n"}], "page": [{"$sort": {"n": -1}}, {"$unset": "v"}, {"$skip": 20}, {"$limit": 10}]}}]"#,
    r#"[{"$facet": {"a": [{"$match": {"g": 1}}, {"$skip": 3}, {"$limit": 2}], "b": [{"$sortByCount": "$g"}], "c": [{"$sample": {"size": 3}}],
        "d": [{"$set": {"l": [1, 2]}}, {"$unwind": "$l"}, {"$bucket": {"groupBy": "$l", "boundaries": [1, 2, 3]}}]}}]"#,
    r#"[{"$limit": 2}, {"$lookup": {"from": "all", "localField": "one", "foreignField": "one", "as": "r"}},
        {"$unwind": {"path": "$r", "includeArrayIndex": "i"}}, {"$match": {"r.g": 1}}]"#,
    r#"[{"$limit": 1}, {"$graphLookup": {"from": "all", "startWith": 1, "connectFromField": "g", "connectToField": "one", "as": "r"}},
        {"$unwind": "$r"}]"#,
    r#"[{"$unionWith": "all"}]"#,
    r#"[{"$fill": {"output": {"v": {"method": "locf"}, "w": {"value": 0}}}}]"#,
];

const SPILLING: &[&str] = &[
    r#"[{"$sort": {"n": 1}}]"#,
    r#"[{"$group": {"_id": "$n", "all": {"$push": "$text"}}}]"#,
    r#"[{"$sortByCount": {"$concat": [{"$toString": "$n"}, {"$substrBytes": ["$text", 0, 4000]}]}}]"#,
    r#"[{"$bucketAuto": {"groupBy": "$n", "buckets": 7, "output": {"ids": {"$push": "$_id"}}}}]"#,
    r#"[{"$sample": {"size": 1000}}]"#,
    r#"[{"$densify": {"field": "n", "range": {"step": 0.5, "bounds": "full"}}}]"#,
    r#"[{"$fill": {"sortBy": {"n": 1}, "output": {"v": {"method": "linear"}, "rare": {"method": "linear"}}}}]"#,
    r#"[{"$facet": {"last": [{"$sort": {"n": 1}}, {"$skip": 1278}]}}]"#,
    r#"[{"$facet": {"buckets": [{"$bucketAuto": {"groupBy": "$n", "buckets": 3}}]}}]"#,
    WHOLE_WINDOW,
    r#"[{"$setWindowFields": {"sortBy": {"n": 1}, "output": {"rank": {"$rank": {}},
        "before": {"$shift": {"output": "$_id", "by": -500}}, "after": {"$shift": {"output": "$_id", "by": 500}}}}}]"#,
    r#"[{"$setWindowFields": {"partitionBy": "$g", "sortBy": {"n": 1}, "output": {
        "sum": {"$sum": "$v", "window": {"documents": [-300, 300]}},
        "rest": {"$max": "$_id", "window": {"documents": [1, "unbounded"]}},
        "mean": {"$avg": "$v", "window": {"range": [-700, "current"]}},
        "top": {"$topN": {"n": 2, "sortBy": {"_id": 1}, "output": "$_id"}, "window": {"range": [-500, 500]}},
        "slope": {"$derivative": {"input": "$_id"}, "window": {"documents": ["unbounded", 5]}}}}}]"#,
];

const WHOLE_WINDOW: &str = r#"[{"$setWindowFields": {"output": {"total": {"$count": {}}}}}]"#;

/// Generates the documents of every collection, and records the pool's peak usage whenever a stage
/// reads a document, returns one or creates a spill file.
#[derive(Debug, Clone)]
struct Observer {
    pool: Arc<MemoryPool>,
    peak_bytes: Arc<AtomicUsize>,
    space: Arc<SpaceInMemory>,
}

impl Observer {
    fn new(space: Arc<SpaceInMemory>) -> Observer {
        Observer {
            pool: MemoryPool::new(usize::MAX / 2),
            peak_bytes: Arc::default(),
            space,
        }
    }

    fn observe(&self) {
        self.peak_bytes
            .fetch_max(self.pool.held_bytes(), Ordering::Relaxed);
    }

    fn documents(&self) -> DocumentStream {
        let (observer, text) = (self.clone(), "x".repeat(TEXT_BYTES));
        Box::new((0..DOCUMENTS).map(move |id| {
            observer.observe();
            let n = id * 7 % DOCUMENTS;
            let mut document = rawdoc! { "_id": id, "n": n, "g": id % 2, "one": 1, "text": &*text };
            if id % 3 == 0 {
                document.append(bson::raw::cstr!("v"), id);
            }
            if n == 0 || n == DOCUMENTS - 1 {
                document.append(bson::raw::cstr!("rare"), n);
            }
            Ok(document)
        }))
    }

    fn run(&self, stages: &str) -> DocumentStream {
        let stages: Vec<Document> = serde_json::from_str(stages).expect("a pipeline in JSON");
        let context = context(false)
            .with_memory(Arc::clone(&self.pool))
            .with_spill(Arc::new(self.clone()))
            .with_collections(Arc::new(self.clone()));
        let observer = self.clone();
        let rows = pipeline(&stages, &context).run(self.documents());
        Box::new(rows.inspect(move |_| observer.observe()))
    }

    fn assert_released(&self) {
        assert_eq!((self.pool.held_bytes(), self.space.records()), (0, 0));
    }
}

impl SpillSpace for Observer {
    fn begin(&self) -> Result<Box<dyn SpillRun>, DocumentError> {
        self.observe();
        self.space.begin()
    }

    fn memory_bytes_max(&self) -> usize {
        self.space.memory_bytes_max()
    }
}

/// Interrupts the operation once something has spilled.
impl Requester for Observer {
    fn has_given_up(&self) -> bool {
        self.space.records() > 0
    }
}

impl Collections for Observer {
    fn aggregate(
        &self,
        _: Option<&str>,
        pipeline: &RawArray,
        context: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        Ok(Pipeline::parse(pipeline, context)?.run(self.documents()))
    }
}

/// Checks the pipeline's results and peak memory, and returns whether it spilled.
fn check_within_budget(stages: &str) -> bool {
    let unlimited = Observer::new(SpaceInMemory::new(100 * BUDGET_BYTES));
    let limited = Observer::new(SpaceInMemory::new(BUDGET_BYTES));
    let rows = |observer: &Observer| {
        let rows: Result<Vec<_>, _> = observer.run(stages).collect();
        rows.unwrap_or_else(|error| panic!("{stages}: {error}"))
    };
    let expected = rows(&unlimited);
    assert!(
        !expected.is_empty() && unlimited.space.runs() == 0,
        "{stages}"
    );
    assert!(rows(&limited) == expected, "{stages}");
    let peak_bytes = limited.peak_bytes.load(Ordering::Relaxed);
    // `$sortByCount` is two stages, a group and a sort.
    let count = if stages.contains("$sortByCount") {
        2
    } else {
        1
    };
    assert!(
        peak_bytes <= count * PEAK_BYTES_MAX,
        "{stages}: {peak_bytes}"
    );
    limited.assert_released();
    limited.space.runs() > 0
}

#[test]
fn streaming_stages_need_no_disk() {
    for stages in STREAMING {
        assert!(!check_within_budget(stages), "{stages}");
    }
}

#[test]
fn other_stages_spill() {
    for stages in SPILLING {
        assert!(check_within_budget(stages), "{stages}");
    }
}

#[test]
fn a_spilled_window_is_released_however_it_ends() {
    let observer = Observer::new(SpaceInMemory::new(BUDGET_BYTES));
    let mut rows = observer.run(WHOLE_WINDOW);
    assert!(rows.next().is_some_and(|row| row.is_ok()) && observer.space.records() > 0);
    drop(rows);
    observer.assert_released();

    let first_error = |observer: &Observer| {
        let error = observer.run(WHOLE_WINDOW).find_map(Result::err);
        observer.assert_released();
        error.map(|error| error.kind)
    };
    let full = Observer::new(SpaceInMemory::of(BUDGET_BYTES, 100));
    assert_eq!(first_error(&full), Some(ErrorKind::OutOfDiskSpace));

    let interrupted = interruption::during(Arc::new(observer.clone()), || first_error(&observer));
    assert_eq!(interrupted, Some(ErrorKind::Interrupted));
}

#[test]
fn without_disk_only_wide_windows_fail() {
    let short = context(false).with_memory(MemoryPool::new(BUDGET_BYTES));
    let code = |function: Document| {
        let stage = doc! { "$setWindowFields": { "output": { "o": function } } };
        run(&[stage], &short, &large(2_000, 1))
            .err()
            .map(|error| error.kind.code())
    };
    assert_eq!(code(doc! { "$locf": "$n" }), None);
    assert_eq!(code(doc! { "$count": {} }), Some(5_643_011));
}
