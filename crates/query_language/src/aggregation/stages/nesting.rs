//! No client's stage: it stands behind stages that together can nest values deeper than anything
//! should. A stage adds as many levels as it is nested itself, and a pipeline has up to a thousand;
//! whatever walks over a document goes as deep as that.

use crate::aggregation::stage::{RunStage, Stage, map};
use crate::context::DocumentStream;
use crate::expression::check_depth;

#[derive(Debug)]
struct Nesting;

/// Refuses documents that are nested too deep.
pub(crate) fn limit() -> Stage {
    Stage::Other(Box::new(Nesting))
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
