use std::sync::Arc;

use bson::raw::RawArray;
use bson::{Document, RawArrayBuf, RawDocumentBuf, doc, rawdoc};

use super::*;
use crate::aggregation::{Collections, DocumentStream, Pipeline};
use crate::context::Context;

/// A mock in which every collection is a view that runs this pipeline on one document.
#[derive(Debug)]
struct Views(RawArrayBuf);

impl Collections for Views {
    fn aggregate(
        &self,
        _: Option<&str>,
        _: &RawArray,
        context: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        let input = Box::new(std::iter::once(Ok(rawdoc! { "_id": 1 })));
        Ok(Pipeline::parse(&self.0, context)?.run(input))
    }
}

/// The first error code from a view that reads itself, run with the server's stack size.
fn first_error(stages: Vec<Document>) -> Option<i32> {
    let run = move || {
        let raw = |stage| RawDocumentBuf::try_from(stage).expect("BSON");
        let views = Arc::new(Views(stages.iter().map(raw).collect()));
        let context = Context::checking().with_collections(views.clone());
        let rows = views.aggregate(None, &views.0, &context);
        rows.expect("it parses").find_map(Result::err)
    };
    let thread = std::thread::Builder::new().stack_size(2 * PIPELINE_STACK_BYTES_MAX);
    let error = thread
        .spawn(run)
        .expect("a thread")
        .join()
        .expect("no panic");
    error.map(|error| error.kind.code())
}

#[test]
fn stages_are_counted_even_if_they_take_no_stack() {
    let _outer = Pull::begin(NESTED_STAGES_MAX - 1).expect("within the limit");
    assert!(Pull::begin(2).is_err());
    assert!(Pull::begin(1).is_ok());
    assert!(Pull::begin(1).is_ok(), "the last pull has ended");
}

#[test]
fn sub_pipelines_fail_before_the_stack_overflows() {
    let union = doc! { "$unionWith": "view" };
    let lookup = doc! { "$lookup": { "from": "view", "pipeline": [], "as": "x" } };
    let window = doc! { "$setWindowFields": { "output": { "n": { "$count": {} } } } };
    for (first, repeated) in [
        (&union, doc! { "$group": { "_id": "$_id" } }),
        (&union, doc! { "$sort": { "_id": 1 } }),
        (&union, window),
        (&lookup, doc! { "$sortByCount": "$_id" }),
        (&lookup, doc! { "$facet": { "a": [{ "$count": "n" }] } }),
        (&lookup, doc! { "$unwind": "$x" }),
    ] {
        let stages = [vec![first.clone()], vec![repeated.clone(); 900]].concat();
        assert_eq!(first_error(stages), Some(TOO_DEEP), "{repeated}");
    }
}
