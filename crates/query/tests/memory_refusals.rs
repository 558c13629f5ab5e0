//! Parsing a regular expression can fail for lack of memory. Some code parses a text a second time
//! and ignores the error; a memory failure there must not change the result.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use bson::{RawArrayBuf, doc, rawdoc};
use document::{DocumentError, ErrorKind};
use query_language::Context;
use query_language::aggregation::Pipeline;
use query_language::resources::{MemoryPool, OperationMemory, Overdraft, Permit};
use writes::{
    FindAndModifyOperation, FindAndModifyRequest, InsertRequest, WriteOptions, WritePlanner,
};

use crate::support::{Database, namespace, raw};

/// A pattern so large that compiling it has to wait for memory if the pool is exhausted.
const LARGE_PATTERN: &str = "^[ab]{1,20000}$";

struct Refusing(Arc<MemoryPool>);

impl Overdraft for Refusing {
    fn pool(&self) -> &Arc<MemoryPool> {
        &self.0
    }

    fn acquire(&self) -> Result<Option<Permit>, DocumentError> {
        Err(DocumentError::new(ErrorKind::ExceededMemoryLimit, "busy"))
    }
}

fn without_memory<T>(work: impl FnOnce() -> T) -> T {
    OperationMemory::new(Arc::new(Refusing(MemoryPool::new(0)))).during(work)
}

#[test]
fn find_and_modify_projects_with_its_collation() {
    let mut database = Database::new();
    let options = || WriteOptions::new(namespace());
    let documents = vec![rawdoc! { "_id": 1, "s": "ab" }];
    let insert = WritePlanner::insert(options(), InsertRequest { documents });
    database.write(insert).unwrap();
    let request = FindAndModifyRequest {
        filter: rawdoc! {},
        sort: None,
        projection: Some(raw(&doc! {
            "equal": { "$eq": ["$s", "AB"] },
            "matches": { "$regexMatch": { "input": "$s", "regex": LARGE_PATTERN } },
        })),
        operation: FindAndModifyOperation::Remove,
        hint: None,
        collation: Some(rawdoc! { "locale": "en", "strength": 2 }),
    };
    let planner = WritePlanner::find_and_modify(options(), request);
    let value = without_memory(|| database.write(planner)).unwrap().value;
    let expected = rawdoc! { "_id": 1, "equal": true, "matches": true };
    assert_eq!(value, Some(expected));
}

#[test]
fn a_partial_filter_keeps_its_regexes_when_memory_is_exhausted() {
    let stage = rawdoc! { "$match": { "ns.coll": { "$regex": LARGE_PATTERN } } };
    let pipeline = Pipeline::parse(&RawArrayBuf::from_iter([stage]), &Context::none()).unwrap();
    let filter = without_memory(|| pipeline.partial_filter());
    let rejects = |name: &str| filter.rejects(&rawdoc! { "ns": { "coll": name } }, &[]);
    assert_eq!((rejects("ab"), rejects("other")), (false, true));
}
