//! The sub-pipeline of a `$lookup` or `$unionWith`, as far as it is known before it runs.
//!
//! Its plan depends on the other collection, which may be a view and has its own text index, and on
//! the values of the variables. So it keeps its text, which is parsed again with those.

use std::sync::Arc;

use bson::raw::RawArray;
use bson::{RawArrayBuf, RawDocumentBuf, rawdoc};
use document::raw;

use crate::aggregation::step::{Kind, Reach, STAGES_MAX, Source, Step, Variables};
use crate::context::{Context, Uses};
use crate::filter::written::WrittenFilter;

/// A filter is appended only to a pipeline of fewer stages, including those around it. That leaves
/// room for the stages of a view.
const FILTERED_STAGES_MAX: usize = STAGES_MAX / 2;

#[derive(Debug, Clone)]
pub(super) struct SubPipeline {
    text: Arc<RawArrayBuf>,
    sources: Vec<Arc<Source>>,
}

impl SubPipeline {
    /// `steps` must have been parsed [for analysis](Context::for_analysis), and not be optimized.
    pub fn new(steps: &[Step]) -> SubPipeline {
        let sources = Vec::from_iter(steps.iter().filter_map(Step::source).cloned());
        let text = sources
            .first()
            .map(|it| Arc::clone(&it.pipeline))
            .unwrap_or_default();
        SubPipeline { text, sources }
    }

    pub fn text(&self) -> &RawArray {
        &self.text
    }

    pub fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    /// The uses of all stages.
    pub fn uses(&self) -> Uses {
        let mut all = Uses::default();
        self.sources.iter().for_each(|it| all.unite(&it.uses));
        all
    }

    /// Whether one parse serves all values of the variables `names`.
    pub fn takes_parameters(&self, names: &[&str]) -> bool {
        let mut correlated = self.sources.iter().filter(|it| it.uses.has_any(names));
        // A variable named `CURRENT` changes the meaning of every field path.
        !names.contains(&"CURRENT")
            && correlated
                .all(|it| it.kind.variables == Variables::AsParameters && !it.uses.needs_constants)
    }

    /// The stages that can be parsed without the values of the variables `names`, and the others.
    pub fn split_parsable(&self, names: &[&str]) -> (RawArrayBuf, &[Arc<Source>]) {
        let is_parsable = |it: &&Arc<Source>| {
            it.kind.variables == Variables::AsParameters || !it.uses.has_any(names)
        };
        let count = self.sources.iter().take_while(is_parsable).count();
        let (parsable, others) = self.sources.split_at(count);
        (parsable.iter().map(|it| it.text()).collect(), others)
    }

    /// The text with the stage `first` as early as possible: a source stage replaces the scan of
    /// the collection, so it stays in front.
    pub fn starting_with(&self, first: &RawDocumentBuf) -> RawArrayBuf {
        let is_source = |it: &&Arc<Source>| it.kind.reach == Reach::Source;
        let (source, rest) =
            (self.sources).split_at(self.sources.iter().take(1).filter(is_source).count());
        let texts = |sources| <[Arc<Source>]>::iter(sources).map(|it| it.text());
        texts(source).chain([&**first]).chain(texts(rest)).collect()
    }

    /// This pipeline and then `filter`; `None` if that could exceed the limit on its length.
    pub fn filtered(&self, filter: &WrittenFilter, context: &Context) -> Option<SubPipeline> {
        (context.stages_around() + self.sources.len() + 1 < FILTERED_STAGES_MAX).then_some(())?;
        let mut text = RawArrayBuf::clone(&self.text);
        text.push(rawdoc! { "$match": filter.document().to_owned() });
        let text = Arc::new(text);
        let last = raw::members(&text).last()?.as_document()?;
        let kind = Kind {
            reach: Reach::Document,
            variables: Variables::AsParameters,
        };
        // The filter only tests paths.
        let source = Arc::new(Source::new(&text, last, kind, Uses::default()));
        let sources = self.sources.iter().cloned().chain([source]).collect();
        Some(SubPipeline { text, sources })
    }
}
