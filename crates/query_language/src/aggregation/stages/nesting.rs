//! An internal stage that checks nesting depth, inserted after stages that together could nest
//! values too deeply. Each stage can add as many levels as its specification has, a pipeline has up
//! to a thousand stages, and document traversals recurse once per level.

use bson::RawDocument;
use document::{DocumentError, raw};

use crate::aggregation::stage::{RunStage, Stage, map};
use crate::context::DocumentStream;
use crate::expression::budget::depth_limit_error;
use crate::expression::check_depth;

/// The maximum nesting depth of a sub-pipeline's output document. Dotted paths add levels that the
/// parser does not count, and without this limit the levels would add up across sub-pipelines.
const OUTPUT_LEVELS_MAX: usize = 2_000;
/// The minimum BSON size of one nesting level: a type byte, a name terminator, a length and a
/// document terminator.
const LEVEL_BYTES_MIN: usize = 7;

#[derive(Debug)]
struct Nesting;

/// A stage that rejects documents nested too deeply.
pub(crate) fn limit() -> Stage {
    Stage::Other(Box::new(Nesting))
}

/// Rejects an output document of a sub-pipeline that is nested too deep.
pub(super) fn check_output(document: &RawDocument) -> Result<(), DocumentError> {
    let may_be_deep = document.as_bytes().len() > OUTPUT_LEVELS_MAX * LEVEL_BYTES_MIN;
    if may_be_deep && raw::depth(document.into()) > OUTPUT_LEVELS_MAX {
        return Err(depth_limit_error(OUTPUT_LEVELS_MAX));
    }
    Ok(())
}

/// Applies [`check_output`] to each document.
pub(super) fn bound_output(rows: DocumentStream) -> DocumentStream {
    map(rows, |row| check_output(&row).map(|()| row))
}

impl RunStage for Nesting {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        map(input, |document| {
            check_depth((&*document).into())?;
            Ok(document)
        })
    }

    fn is_stateless(&self) -> bool {
        true
    }
}
