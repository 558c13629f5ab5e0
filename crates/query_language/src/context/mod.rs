//! What queries, updates and pipelines may know besides documents. All of it is supplied by the
//! caller, so that the same inputs give the same results on every replica: nothing here reads a
//! clock or draws from the system.
//!
//! A [`Context`] is put together of parts, and who needs but one of them takes that one: a
//! [`Comparison`], resources, scores.

mod comparison;
mod constants;
mod near_source;
mod scores;
mod stop;

use std::sync::Arc;

use bson::raw::{RawArray, RawBson, RawBsonRef, RawDocument};
use bson::{DateTime, RawDocumentBuf, Timestamp};
use document::path::Path;
use document::text::TextRules;
use document::value_order::ValueOrder;
use document::{Collation, DocumentError, Edition, raw};

use crate::resources::{MemoryPool, QueryResources, SpillSpace};
pub use comparison::Comparison;
use constants::Constants;
pub(crate) use constants::{RandomSequence, check_variable_name};
pub(crate) use near_source::NearSource;
pub(crate) use scores::TextScores;
pub(crate) use stop::StopSignal;

/// In [`Context::constants`], precedes the name of a constant whose value is missing.
const MISSING_PREFIX: char = '$';

/// The surroundings of an evaluation. Cheap to clone; clones share the sequence of random numbers.
#[derive(Debug, Clone, Default)]
pub struct Context {
    comparison: Comparison,
    constants: Constants,
    /// The text index that `$text` searches.
    text: Option<Arc<TextRules>>,
    scores: TextScores,
    near_source: NearSource,
    default_near_key: Option<Arc<Result<String, DocumentError>>>,
    collections: Option<Arc<dyn Collections>>,
    resources: QueryResources,
    stop: Option<StopSignal>,
    /// Stages that what is parsed stands behind or in.
    stages_around: usize,
    is_strict: bool,
}

/// Documents flowing between stages.
pub type DocumentStream = Box<dyn Iterator<Item = Result<RawDocumentBuf, DocumentError>> + Send>;

/// Where stages read other collections, as of the state the pipeline itself reads.
pub trait Collections: std::fmt::Debug + Send + Sync {
    /// Called during parsing for each collection that a stage will read.
    fn declare(&self, _collection: &str) {}

    /// The documents of `collection` through `pipeline`; without a collection the pipeline makes
    /// its own. A collection that does not exist is empty.
    fn aggregate(
        &self,
        collection: Option<&str>,
        pipeline: &RawArray,
        context: &Context,
    ) -> Result<DocumentStream, DocumentError>;

    /// A faster way to run many queries like `query` on `collection`, if there is one.
    fn equality_index(
        &self,
        _collection: &str,
        _query: &JoinQuery<'_>,
    ) -> Result<Option<Arc<dyn EqualityIndex>>, DocumentError> {
        Ok(None)
    }
}

/// The query that a join would run for one of its input documents.
#[derive(Debug)]
pub struct JoinQuery<'a> {
    /// The field that is compared with values of the input document.
    pub field: &'a Path,
    /// The whole query.
    pub pipeline: &'a RawArray,
    /// Whether that comparison is all that `pipeline` does.
    pub is_plain: bool,
    /// The context of `pipeline`.
    pub context: &'a Context,
}

/// Finds the documents of one collection by the value of one field.
pub trait EqualityIndex: std::fmt::Debug + Send + Sync {
    /// The documents whose field equals one of `values` as in a filter, in the order in which the
    /// query would read them; `None` if the query has to be run for these values.
    fn matches(
        self: Arc<Self>,
        values: &[RawBsonRef<'_>],
    ) -> Result<Option<DocumentStream>, DocumentError>;
}

impl Context {
    /// No time, no random numbers, no variables: expressions that ask for them are refused.
    pub fn none() -> Context {
        Context::default()
    }

    /// The same for what compares by given rules.
    pub fn comparing(comparison: Comparison) -> Context {
        Context {
            comparison,
            ..Context::default()
        }
    }

    /// For checking what a client sent without evaluating it: everything is there, nothing has a
    /// meaning.
    pub fn checking() -> Context {
        Context::at(0, 0)
    }

    /// The time of `$$NOW` in milliseconds since the epoch, and what `$rand` and `$sample` draw
    /// from.
    pub fn at(now_ms: i64, random_seed: u64) -> Context {
        Context {
            constants: Constants::at(now_ms, random_seed),
            ..Context::default()
        }
    }

    /// For what was written under the rules of `edition`; otherwise the newest hold.
    pub fn in_edition(mut self, edition: Edition) -> Context {
        self.comparison = self.comparison.in_edition(edition);
        self
    }

    /// Whether to reject syntax that MongoDB rejects and earlier releases accepted. Off by default,
    /// because log entries, validators, views and partial filters may contain such syntax.
    pub fn with_strict_syntax(mut self, is_strict: bool) -> Context {
        self.is_strict = is_strict;
        self
    }

    /// See [`Context::with_strict_syntax`].
    pub(crate) fn is_strict(&self) -> bool {
        self.is_strict
    }

    /// The collation of comparisons; `None` compares bytes.
    pub fn with_collation(mut self, collation: Option<Collation>) -> Context {
        self.comparison = self.comparison.with_collation(collation);
        self
    }

    /// By which rules values are compared.
    pub fn comparison(&self) -> &Comparison {
        &self.comparison
    }

    /// The rules that hold.
    pub fn edition(&self) -> Edition {
        self.comparison.edition()
    }

    /// The collation of comparisons.
    pub fn collation(&self) -> Option<&Collation> {
        self.comparison.collation()
    }

    /// Whether [`Context::with_collation`] said which, be it the simple one.
    pub fn is_collation_given(&self) -> bool {
        self.comparison.is_collation_given()
    }

    /// How values are compared.
    pub(crate) fn value_order(&self) -> ValueOrder {
        self.comparison.value_order()
    }

    /// The same without random numbers: for filters that are evaluated more than once and must
    /// answer the same.
    pub fn without_random(mut self) -> Context {
        self.constants.random_numbers = None;
        self
    }

    /// For the filter of a write, which is evaluated in the search and again before the change:
    /// `$rand` gives the same numbers for the same document, in every filter parsed with this seed.
    pub fn with_repeatable_random(mut self, seed: u64) -> Context {
        self.constants.random_numbers = Some(RandomSequence::new(seed, true));
        self
    }

    /// The context for parsing one filter, if its random numbers are repeatable.
    pub(crate) fn with_restarted_random(&self) -> Option<Context> {
        let numbers = self.random_numbers().filter(|it| it.is_repeatable)?;
        let mut context = self.clone();
        context.constants.random_numbers = Some(numbers.restarted());
        Some(context)
    }

    /// Adds the values of constants that were computed before: see [`Context::constants`]. The
    /// edition must be set first.
    pub fn with_constants(self, constants: &RawDocument) -> Context {
        if constants.is_empty() {
            return self;
        }
        let has_missing = self.edition() >= Edition::Fourth;
        let bind = |constant: raw::Element<'_>| match constant.name.strip_prefix(MISSING_PREFIX) {
            Some(name) if has_missing => (name.to_owned(), None),
            _ => (constant.name.to_owned(), Some(constant.value().into())),
        };
        let bound = raw::elements(constants).map(bind).collect();
        self.with_optional_variables(bound)
    }

    /// The values of all constants, for a write that is evaluated in `edition`. The frozen editions
    /// get null for a missing value.
    pub fn constants(&self, edition: Edition) -> RawDocumentBuf {
        let mut constants = RawDocumentBuf::new();
        for (name, value) in self.constants.variables() {
            let name = match value {
                None if edition >= Edition::Fourth => format!("{MISSING_PREFIX}{name}"),
                _ => name.clone(),
            };
            if let Ok(name) = bson::raw::CString::try_from(name) {
                constants.append(
                    name,
                    value
                        .as_ref()
                        .map_or(RawBsonRef::Null, RawBson::as_raw_bson_ref),
                );
            }
        }
        constants
    }

    /// Adds constants; later ones hide earlier ones of the same name.
    pub(crate) fn with_variables(mut self, more: Vec<(String, RawBson)>) -> Context {
        self.constants
            .add(more.into_iter().map(|(name, value)| (name, Some(value))));
        self
    }

    /// The same for constants whose value can be missing.
    pub(crate) fn with_optional_variables(
        mut self,
        more: Vec<(String, Option<RawBson>)>,
    ) -> Context {
        self.constants.add(more);
        self
    }

    /// The value of a `let` variable; `Some(None)` if it is defined but missing.
    pub(crate) fn variable(&self, name: &str) -> Option<Option<RawBsonRef<'_>>> {
        self.constants.variable(name)
    }

    /// The time of `$$NOW`.
    pub(crate) fn now(&self) -> Option<DateTime> {
        self.constants.now
    }

    /// Sets `$$CLUSTER_TIME`. It is not among the [`Context::constants`], so it never reaches apply.
    pub fn with_cluster_time(mut self, time: Timestamp) -> Context {
        self.constants.cluster_time = Some(time);
        self
    }

    pub(crate) fn cluster_time(&self) -> Option<Timestamp> {
        self.constants.cluster_time
    }

    /// The random numbers, where there are any.
    pub(crate) fn random_numbers(&self) -> Option<&Arc<RandomSequence>> {
        self.constants.random_numbers.as_ref()
    }

    /// Says which text index there is, if there is one.
    pub fn with_text(mut self, rules: Option<Arc<TextRules>>) -> Context {
        self.text = rules;
        self
    }

    /// The text index that `$text` searches.
    pub(crate) fn text(&self) -> Option<&Arc<TextRules>> {
        self.text.as_ref()
    }

    /// For what looks at documents whose scores are known, or known to be missing.
    pub(crate) fn with_scores(mut self, scores: TextScores) -> Context {
        self.scores = scores;
        self
    }

    /// The scores of the documents that are looked at.
    pub(crate) fn scores(&self) -> &TextScores {
        &self.scores
    }

    /// Adds where `$lookup` and its kin read other collections.
    pub fn with_collections(mut self, collections: Arc<dyn Collections>) -> Context {
        self.collections = Some(collections);
        self
    }

    /// Where other collections are read.
    pub(crate) fn collections(&self) -> Option<&Arc<dyn Collections>> {
        self.collections.as_ref()
    }

    /// Adds space outside memory for stages that hold much.
    pub fn with_spill(mut self, spill: Arc<dyn SpillSpace>) -> Context {
        self.resources = self.resources.with_disk(spill);
        self
    }

    /// Counts what stages hold in memory.
    pub fn with_memory(mut self, pool: Arc<MemoryPool>) -> Context {
        self.resources = self.resources.with_memory(pool);
        self
    }

    /// What stages that hold much may use.
    pub fn resources(&self) -> &QueryResources {
        &self.resources
    }

    /// Adds a question that is asked every few documents between stages: whether to end with an
    /// error.
    pub fn with_stop(mut self, stop: impl Fn() -> bool + Send + Sync + 'static) -> Context {
        self.stop = Some(StopSignal::new(stop));
        self
    }

    /// Whether to go on.
    pub(crate) fn stop(&self) -> Option<&StopSignal> {
        self.stop.as_ref()
    }

    /// For pipelines inside a stage with so many before it and around it, itself included.
    pub(crate) fn inside(mut self, stages: usize) -> Context {
        self.stages_around = stages;
        self
    }

    /// Stages that what is parsed stands behind or in.
    pub(crate) fn stages_around(&self) -> usize {
        self.stages_around
    }
}
