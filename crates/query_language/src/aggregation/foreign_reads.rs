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
use crate::context::{Collections, Context, DocumentStream, Parameters};
use crate::filter::written::WrittenFilter;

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

/// The start of a pipeline, as the optimizer leaves it.
#[derive(Debug)]
pub struct LeadingRead {
    /// The find. The variables of a join are null in its filter.
    pub find: LeadingFind,
    /// The conditions of that filter that read no variable of a join.
    pub conditions: Vec<WrittenFilter>,
    /// The fields that the other conditions compare with such a variable.
    pub joined: Vec<String>,
    /// The text of the stage that reads the rows of the find.
    pub next: Option<RawDocumentBuf>,
}

/// `variables` are those of the enclosing joins. Fails if `stages` do not parse.
pub fn leading_read(
    stages: &RawArray,
    variables: &[String],
    context: &Context,
) -> Result<LeadingRead, DocumentError> {
    let checking = context.clone().with_collections(Arc::<Recorder>::default());
    let checking = checking.with_placeholders(variables.iter().map(String::as_str));
    let (find, rest) = Pipeline::parse(stages, &checking.for_analysis())?.split_leading()?;

    // Some stages need constants, so only the filter is parsed with the variables as parameters.
    let parameters = Arc::new(Parameters::new(variables.to_vec()));
    let context = context.clone().with_parameters(Some(parameters));
    let (mut conditions, mut joined) = (Vec::new(), Vec::new());
    for conjunct in find.filter.split() {
        let text = WrittenFilter::of(&[conjunct], context.edition())
            .into_parts()
            .1;
        match WrittenFilter::parse(text, &context) {
            Ok(it) if variables.is_empty() || !it.may_read_parameters() => conditions.push(it),
            Ok(it) => joined.extend(it.parameter_tests().into_iter().map(|it| it.field)),
            Err(_) => {}
        }
    }
    Ok(LeadingRead {
        find,
        conditions,
        joined,
        next: rest.shown().into_iter().next(),
    })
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
