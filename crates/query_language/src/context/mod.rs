//! The inputs of queries, updates and pipelines other than documents. The caller supplies all of
//! them, so that every replica computes the same results: nothing here reads a clock or system
//! randomness.
//!
//! A [`Context`] consists of parts, and code that needs only one part takes just that part: a
//! [`Comparison`], the resources or the metadata.
//!
//! An edition (`document::Edition`) is a version of the query language. Older editions are frozen,
//! because applying old log entries must always give the same results.

mod comparison;
mod constants;
mod metadata;
mod near_source;
mod parameters;
mod stop;
mod uses;

use std::sync::Arc;

use bson::raw::{RawArray, RawBson, RawBsonRef, RawDocument};
use bson::{DateTime, RawArrayBuf, RawDocumentBuf, Timestamp};
use document::path::Path;
use document::text::TextRules;
use document::value_order::ValueOrder;
use document::{Collation, DocumentError, Edition, ErrorKind, raw};

use crate::resources::{MemoryPool, QueryResources, SpillSpace};
use crate::search::{SearchRequest, SearchResults};
pub use comparison::Comparison;
use constants::Constants;
pub(crate) use constants::{RandomSequence, check_variable_name};
pub(crate) use metadata::{Available, Export, MetaSource, RowMetadata, SearchMeta, TextScores};
pub(crate) use near_source::NearSource;
pub(crate) use parameters::Parameters;
pub(crate) use stop::StopSignal;
pub(crate) use uses::Uses;

/// The prefix that marks a constant whose value is missing, in the document that
/// [`Context::constants`] returns.
const MISSING_PREFIX: char = '$';

const USER_ROLES: &str = "USER_ROLES";

/// The environment of an evaluation. Cheap to clone; clones share the random sequence.
#[derive(Debug, Clone, Default)]
pub struct Context {
    comparison: Comparison,
    constants: Constants,
    /// They hide constants of the same names.
    parameters: Option<Arc<Parameters>>,
    recorder: Option<Arc<uses::Recorder>>,
    /// The text index that `$text` searches.
    text: Option<Arc<TextRules>>,
    scores: TextScores,
    metadata: RowMetadata,
    near_source: NearSource,
    default_near_key: Option<Arc<Result<String, DocumentError>>>,
    collections: Option<Arc<dyn Collections>>,
    resources: QueryResources,
    stop: Option<StopSignal>,
    /// The number of stages that precede or enclose the one being parsed.
    stages_around: usize,
    is_strict: bool,
    is_api_strict: bool,
    has_placeholders: bool,
    lacks_recent_syntax: bool,
}

/// Documents flowing between stages.
pub type DocumentStream = Box<dyn Iterator<Item = Result<RawDocumentBuf, DocumentError>> + Send>;

/// Gives stages access to collections, at the pipeline's own snapshot.
pub trait Collections: std::fmt::Debug + Send + Sync {
    /// Called during parsing for each collection that a stage will read, so that the read can be
    /// authorized.
    fn declare(&self, _collection: &str) {}

    /// Runs `pipeline` on `collection`; without a collection, the pipeline generates its input. A
    /// collection that does not exist is empty.
    fn aggregate(
        &self,
        collection: Option<&str>,
        pipeline: &RawArray,
        context: &Context,
    ) -> Result<DocumentStream, DocumentError>;

    /// An index that answers queries like `query` on `collection` without planning each one; `None`
    /// if no such index is available.
    fn equality_index(
        &self,
        _collection: &str,
        _query: &JoinQuery<'_>,
    ) -> Result<Option<Arc<dyn EqualityIndex>>, DocumentError> {
        Ok(None)
    }

    /// Whether a query of `collection` for values of `field` may read fewer documents if it also
    /// bounds `other`.
    fn narrows_join(&self, _collection: &str, _field: &str, _other: &str) -> bool {
        false
    }

    /// Like `aggregate`, on the pipeline's own collection, which needs no declaration.
    fn aggregate_own(&self, _: &RawArray, _: &Context) -> Result<DocumentStream, DocumentError> {
        Err(no_own_collection())
    }

    /// Searches the pipeline's own collection.
    fn search(&self, _request: &SearchRequest) -> Result<SearchResults, DocumentError> {
        Err(no_own_collection())
    }

    /// Whether this filter would have an index scan fetch so much of the pipeline's own collection that
    /// reading all of it is faster. The pipeline reads the `needed` paths; `None` for all.
    fn fetches_too_much(
        &self,
        _filter: &bson::RawDocument,
        _needed: Option<std::collections::BTreeSet<String>>,
        _context: &Context,
    ) -> bool {
        false
    }
}

fn no_own_collection() -> DocumentError {
    let message = "this pipeline has no collection to search";
    DocumentError::new(ErrorKind::CommandNotSupported, message)
}

/// The query that a join would run for one of its input documents.
#[derive(Debug)]
pub struct JoinQuery<'a> {
    /// The foreign collection's field that is compared with values of the input document.
    pub field: &'a Path,
    /// The whole query, as a pipeline on the foreign collection.
    pub pipeline: &'a RawArray,
    /// Whether `pipeline` consists only of the equality match on `field`.
    pub is_plain: bool,
    /// The context of `pipeline`.
    pub context: &'a Context,
}

/// Finds the documents of one collection by the value of one field.
pub trait EqualityIndex: std::fmt::Debug + Send + Sync {
    /// The documents whose field equals one of `values` under filter semantics, in the order in
    /// which the join's query would return them. `None` if the index cannot serve these values, in
    /// which case the caller runs the query.
    fn matches(
        self: Arc<Self>,
        values: &[RawBsonRef<'_>],
    ) -> Result<Option<DocumentStream>, DocumentError>;
}

impl Context {
    /// A context without time, random numbers or variables; expressions that need them fail.
    pub fn none() -> Context {
        Context::default()
    }

    /// An empty context with the given comparison rules.
    pub fn comparing(comparison: Comparison) -> Context {
        Context {
            comparison,
            ..Context::default()
        }
    }

    /// A context with a dummy time and seed, for validating a request without evaluating it.
    pub fn checking() -> Context {
        Context::at(0, 0)
    }

    /// A context with `$$NOW` in milliseconds since the epoch, and the seed of `$rand` and
    /// `$sample`.
    pub fn at(now_ms: i64, random_seed: u64) -> Context {
        Context {
            constants: Constants::at(now_ms, random_seed),
            ..Context::default()
        }
    }

    /// Selects the edition of the query language; the default is the current one.
    pub fn in_edition(mut self, edition: Edition) -> Context {
        self.comparison = self.comparison.in_edition(edition);
        self
    }

    /// Sets whether to reject syntax that MongoDB rejects but earlier releases of this server
    /// accepted. Off by default, because log entries, validators, views and partial filters may
    /// contain such syntax.
    pub fn with_strict_syntax(mut self, is_strict: bool) -> Context {
        self.is_strict = is_strict;
        self
    }

    /// See [`Context::with_strict_syntax`].
    pub(crate) fn is_strict(&self) -> bool {
        self.is_strict
    }

    /// Rejects the syntax that releases below feature level 10 cannot parse, to check a definition
    /// that such a member may have to evaluate.
    pub fn without_recent_syntax(mut self) -> Context {
        self.lacks_recent_syntax = true;
        self
    }

    /// Whether the operators and parameters of MongoDB 8.1 to 8.3 are known.
    pub(crate) fn has_recent_syntax(&self) -> bool {
        self.edition() > Edition::LAST_FROZEN && !self.lacks_recent_syntax
    }

    /// Sets whether to reject the stages that are not in version 1 of MongoDB's Stable API.
    pub fn with_strict_api(mut self, is_strict: bool) -> Context {
        self.is_api_strict = is_strict;
        self
    }

    /// See [`Context::with_strict_api`].
    pub(crate) fn is_api_strict(&self) -> bool {
        self.is_api_strict
    }

    /// Sets the collation for string comparisons; `None` compares bytes.
    pub fn with_collation(mut self, collation: Option<Collation>) -> Context {
        self.comparison = self.comparison.with_collation(collation);
        self
    }

    /// The rules for comparing values.
    pub fn comparison(&self) -> &Comparison {
        &self.comparison
    }

    /// The edition in effect.
    pub fn edition(&self) -> Edition {
        self.comparison.edition()
    }

    /// The collation of comparisons.
    pub fn collation(&self) -> Option<&Collation> {
        self.comparison.collation()
    }

    /// Whether [`Context::with_collation`] was called, even with the simple collation.
    pub fn is_collation_given(&self) -> bool {
        self.comparison.is_collation_given()
    }

    /// How values are compared.
    pub(crate) fn value_order(&self) -> ValueOrder {
        self.comparison.value_order()
    }

    /// Disables random numbers, for filters that must give the same result on every evaluation.
    pub fn without_random(mut self) -> Context {
        self.constants.random_numbers = None;
        self
    }

    /// Makes `$rand` return the same numbers for the same document in every filter parsed with this
    /// seed. A write needs this because its filter is evaluated twice: to find a document, and
    /// again before the document is changed.
    pub fn with_repeatable_random(mut self, seed: u64) -> Context {
        self.constants.random_numbers = Some(RandomSequence::new(seed, true));
        self
    }

    /// A copy of this context with its random sequence reset, so that each parse of a filter draws
    /// the same numbers. `None` unless the random numbers are repeatable.
    pub(crate) fn with_restarted_random(&self) -> Option<Context> {
        let numbers = self.random_numbers().filter(|it| it.is_repeatable)?;
        let mut context = self.clone();
        context.constants.random_numbers = Some(numbers.restarted());
        Some(context)
    }

    /// Adds already evaluated constants, in the form that [`Context::constants`] returns. The
    /// edition must be set first, because it determines how missing values are encoded.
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

    /// Exports the values of all constants for a write that is evaluated in `edition`. In the
    /// frozen editions a missing value is exported as null.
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

    /// Adds constants; later ones shadow earlier ones of the same name.
    pub(crate) fn with_variables(mut self, more: Vec<(String, RawBson)>) -> Context {
        self.constants
            .add(more.into_iter().map(|(name, value)| (name, Some(value))));
        self
    }

    /// Declares variables whose values are not known yet, to check a pipeline that is parsed again
    /// with them before it runs. They read as null.
    pub fn with_placeholders<'n>(mut self, names: impl Iterator<Item = &'n str>) -> Context {
        let nulls: Vec<_> = names.map(|it| (it.to_owned(), RawBson::Null)).collect();
        self.has_placeholders |= !nulls.is_empty() && self.edition() >= Edition::Fourth;
        self.with_variables(nulls)
    }

    /// Whether a constant may stand for an unknown value, so that a parser must not reject it.
    pub(crate) fn has_placeholders(&self) -> bool {
        self.has_placeholders
    }

    /// Like `with_variables`, for constants whose value can be missing.
    pub(crate) fn with_optional_variables(
        mut self,
        more: Vec<(String, Option<RawBson>)>,
    ) -> Context {
        self.constants.add(more);
        self
    }

    /// Replaces the variables whose values are read when an expression is evaluated.
    pub(crate) fn with_parameters(mut self, parameters: Option<Arc<Parameters>>) -> Context {
        self.parameters = parameters;
        self
    }

    pub(crate) fn parameters(&self) -> Option<&Arc<Parameters>> {
        self.parameters.as_ref()
    }

    /// The value of a `let` variable; `Some(None)` if it is defined but missing.
    pub(crate) fn variable(&self, name: &str) -> Option<Option<RawBsonRef<'_>>> {
        self.constants.variable(name)
    }

    /// Whether field paths start at a `let` variable named `CURRENT`. The frozen editions ignore it.
    pub(crate) fn binds_current(&self) -> bool {
        self.edition() > Edition::LAST_FROZEN && self.constants.binds_current
    }

    /// The document in which field paths start, if a `let` variable named `CURRENT` provides it.
    pub(crate) fn bound_current(&self) -> Option<RawDocumentBuf> {
        let value = self.binds_current().then(|| self.variable("CURRENT"))??;
        let document = value.and_then(|it| it.as_document());
        Some(document.map_or_else(RawDocumentBuf::new, RawDocument::to_owned))
    }

    /// Lets field paths start at the document again.
    pub fn without_bound_current(mut self) -> Context {
        self.constants.binds_current = false;
        self
    }

    /// The time of `$$NOW`.
    pub fn now(&self) -> Option<DateTime> {
        self.constants.now
    }

    /// Sets `$$CLUSTER_TIME`. [`Context::constants`] does not export it, so it is not available
    /// when a log entry is applied.
    pub fn with_cluster_time(mut self, time: Timestamp) -> Context {
        self.constants.cluster_time = Some(time);
        self
    }

    pub(crate) fn cluster_time(&self) -> Option<Timestamp> {
        self.constants.cluster_time
    }

    /// Sets `$$USER_ROLES`. [`Context::constants`] exports it only after a call to
    /// [`Context::exporting_user_roles`].
    pub fn with_user_roles(mut self, roles: Arc<RawArrayBuf>) -> Context {
        self.constants.user_roles = Some(roles);
        self
    }

    /// Adds `$$USER_ROLES` to the [`Context::constants`], for a write that refers to it.
    pub fn exporting_user_roles(self) -> Context {
        let roles = self.constants.user_roles.as_deref().cloned();
        let variable = roles.map(|roles| (USER_ROLES.to_owned(), RawBson::Array(roles)));
        self.with_variables(Vec::from_iter(variable))
    }

    /// The value of `$$USER_ROLES`, which the frozen editions lack.
    pub(crate) fn user_roles(&self) -> Option<RawBsonRef<'_>> {
        if self.edition() < Edition::Fourth {
            return None;
        }
        match &self.constants.user_roles {
            Some(roles) => Some(RawBsonRef::Array(roles)),
            None => self.variable(USER_ROLES).flatten(),
        }
    }

    /// The random sequence, if there is one.
    pub(crate) fn random_numbers(&self) -> Option<&Arc<RandomSequence>> {
        self.constants.random_numbers.as_ref()
    }

    /// Sets the text index, if there is one.
    pub fn with_text(mut self, rules: Option<Arc<TextRules>>) -> Context {
        self.text = rules;
        self
    }

    /// The text index that `$text` searches.
    pub(crate) fn text(&self) -> Option<&Arc<TextRules>> {
        self.text.as_ref()
    }

    /// Gives `$lookup`, `$graphLookup` and `$unionWith` access to other collections.
    pub fn with_collections(mut self, collections: Arc<dyn Collections>) -> Context {
        self.collections = Some(collections);
        self
    }

    /// The access to other collections, if any.
    pub(crate) fn collections(&self) -> Option<&Arc<dyn Collections>> {
        self.collections.as_ref()
    }

    /// Adds spill space for blocking stages.
    pub fn with_spill(mut self, spill: Arc<dyn SpillSpace>) -> Context {
        self.resources = self.resources.with_disk(spill);
        self
    }

    /// Sets the pool that stages charge their memory to.
    pub fn with_memory(mut self, pool: Arc<MemoryPool>) -> Context {
        self.resources = self.resources.with_memory(pool);
        self
    }

    /// The memory and spill space available to stages.
    pub fn resources(&self) -> &QueryResources {
        &self.resources
    }

    /// Adds a cancellation check that is polled every few documents between stages.
    pub fn with_stop(mut self, stop: impl Fn() -> bool + Send + Sync + 'static) -> Context {
        self.stop = Some(StopSignal::new(stop));
        self
    }

    /// The cancellation check, if any.
    pub(crate) fn stop(&self) -> Option<&StopSignal> {
        self.stop.as_ref()
    }

    /// Sets the number of stages that precede or enclose a sub-pipeline, including its own stage.
    pub(crate) fn inside(mut self, stages: usize) -> Context {
        self.stages_around = stages;
        self
    }

    /// The number of stages that precede or enclose the one being parsed.
    pub(crate) fn stages_around(&self) -> usize {
        self.stages_around
    }
}
