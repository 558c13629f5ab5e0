//! A statement as the log carries it, and the effects that it is expected to have.

use bson::{RawBson, RawDocumentBuf};
use document::{Collation, DocumentError, work};
use query_language::Context;
use query_language::filter::{Filter, PathBounds, TextCondition};
use query_language::update::{Update, UpdateContext};
use state_machine::{CollectionEntry, CommandError, Operation};

use crate::write::request::{Environment, WriteOptions};
use crate::write::statement::{Action, Change, Work, checking};
use state_machine::field_changes::{FieldChanges, Value, may_vary};

impl Work {
    /// The statement's own collation; empty if it has none.
    pub(super) fn collation(&self) -> RawDocumentBuf {
        match self {
            Work::Change(change) => change.collation.clone(),
            Work::Insert(_) | Work::Refused(_) => RawDocumentBuf::new(),
        }
    }

    /// Whether this is an update with its own constants for its pipeline.
    pub(super) fn has_constants(&self) -> bool {
        matches!(self, Work::Change(change) if !change.constants.is_empty())
    }

    pub(super) fn restricting_index(&self) -> Option<u32> {
        match self {
            Work::Change(change) => change.restriction.as_ref()?.index_to_test(),
            Work::Insert(_) | Work::Refused(_) => None,
        }
    }

    /// The constants for the statement's update pipeline; empty if there are none.
    pub(super) fn constants(&self) -> RawDocumentBuf {
        match self {
            Work::Change(change) => change.constants.clone(),
            Work::Insert(_) | Work::Refused(_) => RawDocumentBuf::new(),
        }
    }
}

impl Change {
    /// Rejects a statement that apply could not parse, to keep it out of the
    /// log: one that uses newer syntax or exceeds the work limit. Returns what stemming its `$text`
    /// will cost apply.
    pub(super) fn check_edition(&self, options: &WriteOptions) -> Result<u64, CommandError> {
        work::metered(work::Limits::for_input(0), || {
            self.parse_in_edition(options)
        })
        .0?
    }

    fn parse_in_edition(&self, options: &WriteOptions) -> Result<u64, CommandError> {
        let context = self.context(options, 0, None);
        let filter = Filter::parse_in(&self.filter, &context)?;
        let stemming_cost = filter.text().map_or(0, TextCondition::stemming_cost);
        document::text::check_search_cost(stemming_cost)?;
        self.parse_update(checking(&options.terms).in_edition(options.edition))?;
        Ok(stemming_cost)
    }

    /// Builds the operation to replicate. `candidates` is empty for a direct statement.
    pub(super) fn operation(
        &mut self,
        candidates: Vec<RawBson>,
        environment: &mut Environment<'_>,
    ) -> Operation {
        let upsert = self.arm(&candidates, environment);
        let mut filter = self.filter.clone();
        if let Some(restriction) = &self.restriction {
            restriction.narrow(&mut filter, !candidates.is_empty());
        }
        match &self.action {
            Action::Update {
                update,
                array_filters,
            } => Operation::Update {
                filter,
                update: update.clone(),
                array_filters: array_filters.clone(),
                candidates,
                multi: self.multi,
                upsert,
                image: self.image,
            },
            Action::Delete => Operation::Delete {
                filter,
                candidates,
                multi: self.multi,
                image: self.image,
            },
        }
    }

    /// The field changes of an update; `None` for a delete.
    pub(super) fn written(&self) -> Option<FieldChanges<'_>> {
        match &self.action {
            Action::Update { update, .. } => Some(FieldChanges::by(update)),
            Action::Delete => None,
        }
    }

    /// Whether an update may change a unique key, so that the order of its documents matters.
    pub(super) fn may_collide_in(&self, collection: &CollectionEntry) -> bool {
        let Some(written) = self.written() else {
            return false;
        };
        let unique = collection
            .indexes
            .iter()
            .filter(|it| it.unique && !it.is_primary_key());
        let mut paths = unique.flat_map(|it| it.fields.iter());
        paths.any(|(path, _)| !matches!(written.value_at(path.as_str()), Value::Unchanged))
    }

    /// Whether evaluation may give this top-level field another value than [`Change::upserted`].
    pub(super) fn may_vary(&self, name: &str) -> bool {
        matches!(&self.action, Action::Update { update, .. } if may_vary(update, name))
    }

    /// The document that an upsert inserts. An error means that it cannot be predicted.
    pub(super) fn upserted(
        &mut self,
        filter: &Filter,
        context: &Context,
        options: &WriteOptions,
        environment: &mut Environment<'_>,
    ) -> Result<RawDocumentBuf, DocumentError> {
        let id = self.id_to_insert(environment);
        let Action::Update {
            update,
            array_filters,
        } = &self.action
        else {
            return Err(DocumentError::bad_value("a delete cannot upsert"));
        };
        if options.terms.supplied
            && let Ok(new) = self.constants.get_document("new")
        {
            return Ok(new.to_owned());
        }
        if may_vary(update, "_id") {
            return Err(DocumentError::bad_value("evaluation draws other numbers"));
        }
        let context = context.clone().with_constants(&self.constants);
        let update = Update::parse_in(update.as_raw_bson_ref(), array_filters, &context)?;
        update.upsert(filter, Some(id), &UpdateContext::default())
    }

    /// The evaluation context for the statement's filter. `own` is the collection's default
    /// collation.
    pub(super) fn context(
        &self,
        options: &WriteOptions,
        now_ms: i64,
        own: Option<&Collation>,
    ) -> Context {
        let context = self.uncollated_context(options, now_ms);
        // The collation was validated when the statement was created.
        match Collation::parse(&self.collation) {
            Ok(given) if !self.collation.is_empty() => context.with_collation(given),
            _ => context.with_collation(own.cloned()),
        }
    }
}

/// The paths that the filter fixes by equality or, if there are none, the paths that it restricts to
/// a list of values.
pub(super) fn fixed_paths(filter: &Filter) -> Vec<String> {
    let equal = filter.equality_fields().into_iter();
    let paths: Vec<String> = equal.map(|(path, _)| path.to_owned()).collect();
    if !paths.is_empty() {
        return paths;
    }
    let is_fixed = |bounds: &PathBounds<'_>| {
        let mut intervals = bounds.intervals.iter();
        intervals.all(|interval| interval.as_point().is_some())
    };
    let bounds = filter.conjunct_bounds().into_iter().filter(is_fixed);
    bounds.map(|bounds| bounds.path.into_owned()).collect()
}
