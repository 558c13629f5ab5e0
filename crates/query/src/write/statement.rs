//! One statement of a write, checked and ready to be planned.
//!
//! All checks that need no data happen here, so that a malformed update never reaches the log.

use std::sync::Arc;

use bson::{Bson, RawBson, RawBsonRef, RawDocument, RawDocumentBuf, oid::ObjectId};
use document::raw::DocumentWriter;
use document::{Collation, DocumentError, Edition, order, validate, work};
use query_language::filter::{Filter, PathBounds, TextCondition};
use query_language::sort::SortSpec;
use query_language::update::{Update, UpdateContext, check_upsert_filter};
use query_language::{Context, Reusable};
use state_machine::catalog::time_series::TimeSeries;
use state_machine::{CommandError, Image, Operation, ParsedChange, Upsert, WriteTerms};

use super::field_changes::{FieldChanges, may_vary, may_write_on_insert};
use super::request::{
    DeleteStatement, Environment, FindAndModifyOperation, FindAndModifyRequest, UpdateStatement,
    WriteOptions,
};
use super::restriction::Restriction;
use crate::{FindRequest, Hint};

/// Maximum `_id`s that a filter may list for its statement to skip the search.
const DIRECT_IDS_MAX: usize = 1_000;

/// A statement after the checks that need no data.
#[derive(Debug)]
pub(super) enum Work {
    /// Rejected with this error.
    Refused(CommandError),
    /// Inserts this document.
    Insert(RawDocumentBuf),
    /// Changes or removes documents.
    Change(Box<Change>),
}

impl Work {
    /// Whether the statement changes all of its matches.
    pub(super) fn is_multi(&self) -> bool {
        matches!(self, Work::Change(change) if change.multi)
    }

    /// Whether the statement changes the first match in a sort order.
    pub(super) fn is_sorted(&self) -> bool {
        matches!(self, Work::Change(change) if change.sort.is_some())
    }

    /// The statement's own collation; empty if it has none.
    pub(super) fn collation(&self) -> RawDocumentBuf {
        match self {
            Work::Change(change) => change.collation.clone(),
            Work::Insert(_) | Work::Refused(_) => RawDocumentBuf::new(),
        }
    }

    /// Whether this is a delete that returns no document.
    pub(super) fn is_plain_delete(&self) -> bool {
        matches!(self, Work::Change(change)
            if matches!(change.action, Action::Delete) && change.image == Image::None)
    }

    /// Whether this is an update with its own constants for its pipeline.
    pub(super) fn has_constants(&self) -> bool {
        matches!(self, Work::Change(change) if !change.constants.is_empty())
    }
}

/// An update or a delete.
#[derive(Debug)]
pub(super) struct Change {
    pub filter: RawDocumentBuf,
    pub parsed: ParsedChange,
    /// Whether the statement is *direct*: its filter lists the `_id`s that can match, so it needs
    /// neither a search nor candidates.
    direct: bool,
    /// The number of `_id`s that the filter lists; 0 if it does not restrict `_id` to a list.
    listed_ids: usize,
    /// The paths that the filter fixes by equality or, if there are none, the paths that it
    /// restricts to a list of values.
    pub fixed_paths: Vec<String>,
    /// Seeds `$rand` in the filter.
    pub random_seed: u64,
    /// How often this upsert has lost a race to insert its document.
    pub races: u32,
    /// Whether all matching documents are changed, instead of one.
    pub multi: bool,
    /// Insert when nothing matches.
    pub upsert: bool,
    /// The order that decides which match is first.
    pub sort: Option<RawDocumentBuf>,
    /// The index to search with.
    pub hint: Option<Hint>,
    /// The hinted index, if it may omit documents that the filter matches.
    pub restriction: Option<Restriction>,
    /// The constants for the update's pipeline; empty if there are none.
    pub constants: RawDocumentBuf,
    /// The collation as the client sent it; empty if there is none.
    pub collation: RawDocumentBuf,
    /// Whether the reply carries the pre-image, the post-image or no document.
    image: Image,
    action: Action,
    /// The `_id` for an upserted document; generated once, so that replanning reuses it.
    generated_id: Option<ObjectId>,
    /// Whether the upsert is *armed*: the operation last built for this statement was allowed to
    /// insert.
    is_armed: bool,
}

#[derive(Debug)]
enum Action {
    Update {
        update: RawBson,
        array_filters: Vec<RawDocumentBuf>,
    },
    Delete,
}

impl Change {
    pub(super) fn from_update(
        statement: UpdateStatement,
        terms: &WriteTerms,
    ) -> Result<Change, CommandError> {
        Self::from_update_with(statement, terms, RawDocumentBuf::new())
    }

    /// Like `from_update`, with constants for the update's pipeline.
    pub(super) fn from_update_with(
        statement: UpdateStatement,
        terms: &WriteTerms,
        constants: RawDocumentBuf,
    ) -> Result<Change, CommandError> {
        if !constants.is_empty() && !matches!(statement.update, RawBson::Array(_)) {
            return Err(DocumentError::location(
                51198,
                "Constant values may only be specified for pipeline updates",
            )
            .into());
        }
        let (given, context) = collated(statement.collation, checking(terms))?;
        let (multi, sort) = (statement.multi, statement.sort.filter(|it| !it.is_empty()));
        let mut change = Change::parse(statement.filter, statement.hint, multi, sort, &context)?;
        let context = context.with_constants(&constants);
        let (update, array_filters) = (statement.update, statement.array_filters);
        change.set_update(update, array_filters, statement.upsert, &context)?;
        if multi && change.sort.is_some() {
            return Err(
                DocumentError::failed_to_parse("Cannot specify sort with multi=true").into(),
            );
        }
        check_sort(change.sort.as_deref())?;
        (change.constants, change.collation) = (constants, given);
        Ok(change)
    }

    pub(super) fn from_delete(
        statement: DeleteStatement,
        terms: &WriteTerms,
    ) -> Result<Change, CommandError> {
        let (collation, context) = collated(statement.collation, checking(terms))?;
        let (filter, multi) = (statement.filter, statement.multi);
        let change = Change::parse(filter, statement.hint, multi, None, &context)?;
        Ok(Change {
            collation,
            ..change
        })
    }

    pub(super) fn from_find_and_modify(
        request: FindAndModifyRequest,
        terms: &WriteTerms,
    ) -> Result<Change, CommandError> {
        let (given, context) = collated(request.collation, checking(terms))?;
        let sort = request.sort.filter(|sort| !sort.is_empty());
        let mut change = Change::parse(request.filter, request.hint, false, sort, &context)?;
        check_sort(change.sort.as_deref())?;
        (change.collation, change.image) = (given, Image::Before);
        if let FindAndModifyOperation::Update {
            update,
            array_filters,
            upsert,
            return_new,
        } = request.operation
        {
            change.set_update(update, array_filters, upsert, &context)?;
            if return_new {
                change.image = Image::After;
            }
        }
        Ok(change)
    }

    /// A delete of the matches of `query`.
    fn parse(
        query: RawDocumentBuf,
        hint: Option<Hint>,
        multi: bool,
        sort: Option<RawDocumentBuf>,
        context: &Context,
    ) -> Result<Change, CommandError> {
        let filter = Filter::parse_in(&query, context)?;
        let listed = filter.exact_ids().map(|ids| ids.len());
        let is_ordered = |ids| ids > 1 && !multi && sort.is_some();
        // A sort, a hint or `$near` decides which of the listed `_id`s comes first.
        let direct = listed.is_some_and(|ids| ids <= DIRECT_IDS_MAX && !is_ordered(ids))
            && hint.is_none()
            && filter.near().is_none();
        let (fixed_paths, mut parsed) = (fixed_paths(&filter), ParsedChange::default());
        // A hint can add conditions to the filter that is evaluated.
        if hint.is_none() {
            parsed.filter = Reusable::filter(filter, &query, context);
        }
        Ok(Change {
            filter: query,
            parsed,
            direct,
            listed_ids: listed.unwrap_or(0),
            fixed_paths,
            random_seed: 0,
            races: 0,
            restriction: None,
            multi,
            upsert: false,
            sort,
            hint,
            constants: RawDocumentBuf::new(),
            collation: RawDocumentBuf::new(),
            image: Image::None,
            action: Action::Delete,
            generated_id: None,
            is_armed: false,
        })
    }

    fn set_update(
        &mut self,
        update: RawBson,
        array_filters: Vec<RawDocumentBuf>,
        upsert: bool,
        context: &Context,
    ) -> Result<(), CommandError> {
        if upsert {
            check_upsert_filter(&self.filter)?;
        }
        self.upsert = upsert;
        self.parsed.update = check_update(&update, &array_filters, self.multi, context)?;
        self.action = Action::Update {
            update,
            array_filters,
        };
        Ok(())
    }

    /// The filter, as parsed in `context`.
    pub(super) fn filter_in(&self, context: &Context) -> Result<Filter, DocumentError> {
        self.parsed.filter.or_parse(&self.filter, context)
    }

    /// Whether no search is needed.
    pub(super) fn is_direct(&self) -> bool {
        self.direct
    }

    /// Converts a direct statement that lists several `_id`s into a searched one. Returns false,
    /// and changes nothing, for any other statement.
    pub(super) fn require_search(&mut self) -> bool {
        self.listed_ids > 1 && std::mem::take(&mut self.direct)
    }

    /// Makes the planner search for its documents, even if the filter lists their `_id`s.
    pub(super) fn make_searched(&mut self) {
        self.direct = false;
    }

    /// Below feature level 9, rejects a statement that apply could not parse, to keep it out of the
    /// log: one that uses newer syntax or exceeds the work limit. Returns what stemming its `$text`
    /// will cost apply.
    pub(super) fn check_edition(&self, options: &WriteOptions) -> Result<u64, CommandError> {
        if options.edition == Edition::CURRENT {
            return Ok(0);
        }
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
        if let Action::Update {
            update,
            array_filters,
        } = &self.action
        {
            let context = checking(&options.terms).in_edition(options.edition);
            check_update(
                update,
                array_filters,
                self.multi,
                &context.with_constants(&self.constants),
            )?;
        }
        Ok(stemming_cost)
    }

    /// Rejects operations that a time series collection does not support.
    pub(super) fn check_on(&self, series: &TimeSeries) -> Result<(), DocumentError> {
        if self.sort.is_some() {
            return Err(DocumentError::new(
                document::ErrorKind::InvalidOptions,
                "Cannot perform a findAndModify with a query and sort on a time-series collection.",
            ));
        }
        let Action::Update { update, .. } = &self.action else {
            return Ok(());
        };
        series.check_update(
            &self.filter,
            update.as_raw_bson_ref(),
            self.multi,
            self.upsert,
        )
    }

    /// Whether this is an upsert that may insert even though it has candidates. If the candidates
    /// are all the `_id`s that the filter lists, evaluation treats "no match" as final instead of
    /// reporting the statement as stale.
    pub(super) fn upserts_by_id(&self) -> bool {
        self.upsert && self.listed_ids > 0 && !self.multi && !self.is_claim()
    }

    /// Whether this is a *claim*: a statement that changes the first of several possible matches in
    /// a sort order.
    pub(super) fn is_claim(&self) -> bool {
        self.sort.is_some() && !self.direct
    }

    /// The approximate size of this statement in a command.
    pub(super) fn bytes(&self) -> usize {
        let action = match &self.action {
            Action::Update { update, .. } => match update {
                RawBson::Document(document) => document.as_bytes().len(),
                RawBson::Array(stages) => stages.as_bytes().len(),
                _ => 0,
            },
            Action::Delete => 0,
        };
        let sort = self.sort.as_ref().map_or(0, |sort| sort.as_bytes().len());
        self.filter.as_bytes().len() + self.constants.as_bytes().len() + sort + action
    }

    /// Whether this is a delete.
    pub(super) fn is_delete(&self) -> bool {
        matches!(self.action, Action::Delete)
    }

    /// Whether a duplicate of `key` on a unique index only means that another client upserted the
    /// same document first: the filter matches exactly these values, so the next search
    /// will find that document. If no insert was possible, the error came from updating a match,
    /// perhaps after other matches were changed, and the statement must not be repeated.
    pub(super) fn lost_upsert_race(&self, key: &RawDocument, terms: &WriteTerms) -> bool {
        if !self.is_armed || self.direct {
            return false;
        }
        let Ok(filter) = self.filter_in(&checking(terms)) else {
            return false;
        };
        let equalities = filter.equality_fields();
        if key.iter().count() != filter.conjunct_count() {
            return false;
        }
        let is_asked_for = |path: &str, value: RawBsonRef<'_>| {
            let mut asked = equalities.iter().filter(|(asked, _)| *asked == path);
            asked.any(|(_, asked)| order::compare(*asked, value).is_eq())
        };
        key.iter()
            .all(|field| field.is_ok_and(|(path, value)| is_asked_for(path.as_str(), value)))
    }

    /// Builds the operation to replicate. `candidates` is empty for a direct statement. An upsert
    /// is armed (allowed to insert) only if there are no candidates, so that a statement whose
    /// candidates have vanished is searched again before it inserts. The exception is
    /// [`Change::upserts_by_id`].
    pub(super) fn operation(
        &mut self,
        candidates: Vec<RawBson>,
        environment: &mut Environment<'_>,
    ) -> Operation {
        self.is_armed = (self.upsert && candidates.is_empty()) || self.upserts_by_id();
        let upsert = self.is_armed.then(|| Upsert {
            generated_id: Some(self.id_to_insert(environment)),
        });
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

    /// The `_id` of an upserted document, unless the filter or the update specifies one.
    fn id_to_insert(&mut self, environment: &mut Environment<'_>) -> Bson {
        let generate = || (environment.generate_id)();
        Bson::ObjectId(*self.generated_id.get_or_insert_with(generate))
    }

    /// The field changes of an update; `None` for a delete.
    pub(super) fn written(&self) -> Option<FieldChanges<'_>> {
        match &self.action {
            Action::Update { update, .. } => Some(FieldChanges::by(update)),
            Action::Delete => None,
        }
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
        let update =
            (self.parsed.update).or_parse(update.as_raw_bson_ref(), array_filters, &context)?;
        update.upsert(filter, Some(id), &UpdateContext::default())
    }

    /// The document that an upsert inserts, without the fields that its update writes, which saves
    /// evaluating the update. `None` if the update may write a field that `is_needed`, or if more
    /// than top-level equalities decide the rest.
    pub(super) fn upserted_from_filter(
        &mut self,
        filter: &Filter,
        is_needed: impl Fn(&str) -> bool,
        options: &WriteOptions,
        environment: &mut Environment<'_>,
    ) -> Option<RawDocumentBuf> {
        let Action::Update { update, .. } = &self.action else {
            return None;
        };
        let is_needed = |name: &str| name == "_id" || is_needed(name);
        if options.edition < Edition::Fourth
            || options.terms.supplied
            || may_write_on_insert(update, is_needed)
        {
            return None;
        }
        let mut document = DocumentWriter::new();
        let id = self.id_to_insert(environment).as_object_id()?;
        document.append("_id", RawBsonRef::ObjectId(id));
        for (path, value) in filter.equality_fields_in(options.edition) {
            if path == "_id" || path.contains('.') {
                return None;
            }
            document.append(path, value);
        }
        Some(document.finish())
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

    fn uncollated_context(&self, options: &WriteOptions, now_ms: i64) -> Context {
        let context = Context::at(now_ms, 0)
            .in_edition(options.edition)
            .with_constants(&options.terms.variables);
        if options.edition >= Edition::Fourth {
            context.with_repeatable_random(self.random_seed)
        } else {
            context.without_random()
        }
    }

    /// The search for this statement's documents.
    pub(super) fn search(
        &self,
        limit: Option<u64>,
        options: &WriteOptions,
        now_ms: i64,
    ) -> FindRequest {
        let mut context = self.uncollated_context(options, now_ms);
        // The collation was validated when the statement was created.
        if let (false, Ok(collation)) =
            (self.collation.is_empty(), Collation::parse(&self.collation))
        {
            context = context.with_collation(collation);
        }
        FindRequest {
            sort: self.sort.clone(),
            limit,
            hint: self.hint.clone(),
            context,
            interrupt: options.interrupt.clone(),
            is_of_write: true,
            parsed_filter: self.parsed.filter.clone(),
            ..FindRequest::new(options.namespace.clone(), self.filter.clone())
        }
    }
}

/// The context for checking the syntax of a write.
pub(super) fn checking(terms: &WriteTerms) -> Context {
    Context::checking().with_constants(&terms.variables)
}

/// Validates a document for storage and puts `_id` first, generating it if it is missing.
/// Idempotent.
pub(super) fn prepare_insert(
    document: &mut RawDocumentBuf,
    edition: Edition,
    environment: &mut Environment<'_>,
) -> Result<(), CommandError> {
    let id_is_first = match document.iter().next() {
        Some(Ok((name, _))) => name == "_id",
        _ => false,
    };
    if !id_is_first {
        *document = with_id_first(document, environment.generate_id)?;
    }
    validate::document_in(document, edition)?;
    Ok(())
}

fn with_id_first(
    document: &RawDocument,
    generate_id: &mut dyn FnMut() -> ObjectId,
) -> Result<RawDocumentBuf, DocumentError> {
    let mut ordered = RawDocumentBuf::new();
    match document.get("_id")? {
        Some(id) => ordered.append(bson::raw::cstr!("_id"), id),
        None => ordered.append(bson::raw::cstr!("_id"), generate_id()),
    }
    for element in document {
        let (name, value) = element?;
        if name != "_id" {
            ordered.append(name, value);
        }
    }
    Ok(ordered)
}

fn fixed_paths(filter: &Filter) -> Vec<String> {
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

fn check_update(
    update: &RawBson,
    array_filters: &[RawDocumentBuf],
    multi: bool,
    context: &Context,
) -> Result<Reusable<Arc<Update>>, CommandError> {
    let source = update.as_raw_bson_ref();
    let parsed = Update::parse_in(source, array_filters, context)?;
    if multi && parsed.is_replacement() {
        return Err(DocumentError::failed_to_parse(
            "multi update is not supported for replacement-style update",
        )
        .into());
    }
    Ok(Reusable::update(parsed, source, array_filters, context))
}

fn check_sort(sort: Option<&RawDocument>) -> Result<(), CommandError> {
    if let Some(sort) = sort {
        SortSpec::parse(sort)?;
    }
    Ok(())
}

/// Returns the statement's own collation document (empty if it has none), and `context` with that
/// collation applied.
fn collated(
    given: Option<RawDocumentBuf>,
    context: Context,
) -> Result<(RawDocumentBuf, Context), CommandError> {
    match given.filter(|given| !given.is_empty()) {
        None => Ok((RawDocumentBuf::new(), context)),
        Some(given) => {
            let collation = Collation::parse(&given)?;
            Ok((given, context.with_collation(collation)))
        }
    }
}
