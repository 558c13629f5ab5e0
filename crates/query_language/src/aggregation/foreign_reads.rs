//! What a pipeline reads, learned from a parse without a snapshot: the other collections, for
//! authorization, and the find on its own collection, for index advice.
//!
//! The list comes from the same parser that execution uses, and is complete because a stage can
//! read a collection only after declaring it (`stages::other_collections`). Views are not resolved.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use bson::raw::{RawArray, RawDocumentBuf};
use document::{DocumentError, raw};

use super::step::Reach;
use super::{LeadingFind, Pipeline, stages};
use crate::context::{Collections, Context, DocumentStream};

/// Whether the stage names alone show that [`foreign_reads`] would find nothing, which saves a
/// parse. False for any stage that is not known to qualify.
pub fn reads_only_input(stages: &RawArray) -> bool {
    let qualifies = |name| stages::reach_of(name).is_some_and(|it| it <= Reach::Input);
    raw::members(stages).all(|stage| {
        stage
            .as_document()
            .is_some_and(|stage| raw::elements(stage).all(|field| qualifies(field.name)))
    })
}

/// The collections that `stages` read besides their input, at any depth. Fails if they do not
/// parse.
pub fn foreign_reads(
    stages: &RawArray,
    context: &Context,
) -> Result<BTreeSet<String>, DocumentError> {
    let recorder = Arc::new(Recorder::default());
    Pipeline::parse(stages, &context.clone().with_collections(recorder.clone()))?;
    Ok(std::mem::take(&mut recorder.names()))
}

/// The find that the optimizer makes of the start of `stages`, and the text of the stage that reads
/// its rows. Fails if they do not parse.
pub fn leading_read(
    stages: &RawArray,
    context: &Context,
) -> Result<(LeadingFind, Option<RawDocumentBuf>), DocumentError> {
    let context = context.clone().with_collections(Arc::<Recorder>::default());
    let (find, rest) = Pipeline::parse(stages, &context.for_analysis())?.split_leading()?;
    Ok((find, rest.shown().into_iter().next()))
}

/// The distinct names that one parse declares, which are no larger than the pipeline's text.
#[derive(Debug, Default)]
struct Recorder(Mutex<BTreeSet<String>>);

impl Recorder {
    fn names(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().expect("a panic ends the parse")
    }
}

impl Collections for Recorder {
    fn declare(&self, collection: &str) {
        self.names().insert(collection.to_owned());
    }

    fn aggregate(
        &self,
        _: Option<&str>,
        _: &RawArray,
        _: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        unreachable!("the recorded pipeline is dropped without running")
    }
}
