//! One statement of a write, as the client sent it, and its parsing.

use bson::oid::ObjectId;
use bson::{Bson, RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use document::{Collation, DocumentError, Edition, ErrorKind, order, raw, validate};
use query::{FindRequest, Hint};
use query_language::Context;
use query_language::filter::Filter;
use query_language::resources::MemoryPool;
use query_language::sort::SortSpec;
use query_language::update::{Update, check_upsert_filter};
use state_machine::catalog::time_series::TimeSeries;
use state_machine::{CollectionEntry, CommandError, Image, Upsert, WriteTerms};

use crate::evaluate::ParsedChange;
use crate::request::{
    DeleteStatement, Environment, FindAndModifyOperation, FindAndModifyRequest, UpdateStatement,
    WriteOptions,
};

/// Maximum `_id`s that a filter may list for its statement to skip the search.
const DIRECT_IDS_MAX: usize = 1_000;

/// A statement.
#[derive(Debug)]
pub enum Work {
    /// Rejected with this error.
    Refused(CommandError),
    /// Inserts this document.
    Insert(RawDocumentBuf),
    /// Changes or removes documents.
    Change(Box<Change>),
}

impl From<Change> for Work {
    fn from(change: Change) -> Work {
        Work::Change(Box::new(change))
    }
}

impl Work {
    /// Whether the statement changes all of its matches.
    pub(crate) fn is_multi(&self) -> bool {
        matches!(self, Work::Change(change) if change.multi)
    }

    /// Whether the statement changes the first match in a sort order.
    pub(crate) fn is_sorted(&self) -> bool {
        matches!(self, Work::Change(change) if change.sort.is_some())
    }

    /// Whether this is a delete that returns no document.
    pub(crate) fn is_plain_delete(&self) -> bool {
        matches!(self, Work::Change(change)
            if matches!(change.action, Action::Delete) && change.image == Image::None)
    }

    /// The approximate size of this statement in the log.
    pub fn bytes(&self) -> usize {
        match self {
            Work::Refused(_) => 0,
            Work::Insert(document) => document.as_bytes().len(),
            Work::Change(change) => change.bytes(),
        }
    }

    /// See [`Work::change`].
    pub fn change_mut(&mut self) -> &mut Change {
        match self {
            Work::Change(change) => change,
            Work::Refused(_) | Work::Insert(_) => unreachable!("it is an update or a delete"),
        }
    }

    /// The statement, which must be an update or a delete.
    pub fn change(&self) -> &Change {
        match self {
            Work::Change(change) => change,
            Work::Refused(_) | Work::Insert(_) => unreachable!("it is an update or a delete"),
        }
    }
}

/// An update or a delete.
#[derive(Debug)]
pub struct Change {
    /// The filter.
    pub filter: RawDocumentBuf,
    /// Whether the statement is *direct*: its filter lists the `_id`s that can match, so it needs
    /// no search. `None` until it is parsed.
    direct: Option<bool>,
    /// Set if it needs a search although it may list its `_id`s.
    must_search: bool,
    /// The number of `_id`s that the filter lists; 0 if it does not restrict `_id` to a list.
    pub listed_ids: usize,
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
    /// The id of that index as of the last search, if it may omit documents that the filter matches.
    pub index_id: Option<u32>,
    /// The constants for the update's pipeline; empty if there are none.
    pub constants: RawDocumentBuf,
    /// The collation as the client sent it; empty if there is none.
    pub collation: RawDocumentBuf,
    /// Whether the reply carries the pre-image, the post-image or no document.
    pub image: Image,
    /// What happens to a match.
    pub action: Action,
    /// The `_id` for an upserted document; generated once, so that replanning reuses it.
    generated_id: Option<ObjectId>,
    /// Whether the upsert is *armed*: its last attempt was allowed to insert.
    is_armed: bool,
}

/// What a statement does to its matches.
#[derive(Debug)]
pub enum Action {
    /// Changes them.
    Update {
        /// Update operators, a replacement, or a pipeline.
        update: RawBson,
        /// `arrayFilters`.
        array_filters: Vec<RawDocumentBuf>,
    },
    /// Removes them.
    Delete,
}

impl Change {
    /// `constants` are for the update's pipeline.
    pub(crate) fn from_update(statement: UpdateStatement, constants: RawDocumentBuf) -> Change {
        Change {
            multi: statement.multi,
            upsert: statement.upsert,
            sort: statement.sort.filter(|it| !it.is_empty()),
            constants,
            action: Action::Update {
                update: statement.update,
                array_filters: statement.array_filters,
            },
            ..Change::new(statement.filter, statement.hint, statement.collation)
        }
    }

    pub(crate) fn from_delete(statement: DeleteStatement) -> Change {
        Change {
            multi: statement.multi,
            ..Change::new(statement.filter, statement.hint, statement.collation)
        }
    }

    pub(crate) fn from_find_and_modify(request: FindAndModifyRequest) -> Change {
        let mut change = Change::new(request.filter, request.hint, request.collation);
        (change.sort, change.image) = (request.sort.filter(|it| !it.is_empty()), Image::Before);
        if let FindAndModifyOperation::Update {
            update,
            array_filters,
            upsert,
            return_new,
        } = request.operation
        {
            change.upsert = upsert;
            change.action = Action::Update {
                update,
                array_filters,
            };
            if return_new {
                change.image = Image::After;
            }
        }
        change
    }

    /// A delete of the first match of `filter`.
    fn new(
        filter: RawDocumentBuf,
        hint: Option<Hint>,
        collation: Option<RawDocumentBuf>,
    ) -> Change {
        Change {
            filter,
            direct: None,
            must_search: false,
            listed_ids: 0,
            random_seed: 0,
            races: 0,
            index_id: None,
            multi: false,
            upsert: false,
            sort: None,
            hint,
            constants: RawDocumentBuf::new(),
            collation: collation.unwrap_or_default(),
            image: Image::None,
            action: Action::Delete,
            generated_id: None,
            is_armed: false,
        }
    }

    /// Parses the statement for its search and its evaluation. `serial` must differ between calls, so
    /// that an update that continues in another entry does not repeat its random numbers.
    pub(crate) fn parse_for(
        &mut self,
        collection: Option<&CollectionEntry>,
        options: &WriteOptions,
        serial: u64,
    ) -> Result<ParsedChange, CommandError> {
        let now_ms = options.terms.request_ms.expect("the first step has set it");
        let context = Context::at(now_ms, splitmix::number_at(self.random_seed, serial))
            .with_constants(&options.terms.variables)
            .with_collation(collection.and_then(|it| it.collation.clone()))
            .with_text(collection.and_then(|it| it.text_rules()));
        self.parse(context, options)
    }

    /// Makes all checks that need no data, in MongoDB's order. The statement's own collation replaces
    /// that of `context`.
    pub fn parse(
        &mut self,
        mut context: Context,
        options: &WriteOptions,
    ) -> Result<ParsedChange, CommandError> {
        let is_pipeline = matches!(
            &self.action,
            Action::Update {
                update: RawBson::Array(_),
                ..
            }
        );
        if !self.constants.is_empty() && !is_pipeline {
            let message = "Constant values may only be specified for pipeline updates";
            return Err(DocumentError::location(51198, message).into());
        }
        let is_collection_collated = context.collation().is_some();
        if !self.collation.is_empty() {
            context = context.with_collation(Collation::parse(&self.collation)?);
        }
        let collation = context.collation().cloned();
        // The filter must give a document the same random numbers in its search and its evaluation.
        let repeatable = context.clone().with_repeatable_random(self.random_seed);
        let (filter, bytes) = MemoryPool::measure(|| Filter::parse_in(&self.filter, &repeatable));
        let (filter, sort) = (
            filter?,
            self.sort.as_deref().map(SortSpec::parse).transpose(),
        );
        if let (Err(error), Image::Before | Image::After) = (&sort, self.image) {
            return Err(error.clone().into());
        }
        if self.upsert {
            check_upsert_filter(&self.filter)?;
        }
        let mut update = self.parse_update(context)?;
        if let Some(update) = update.as_mut().filter(|_| options.terms.keeps_id_type) {
            update.keep_id_type();
        }
        if self.multi && self.sort.is_some() {
            let message = "Cannot specify sort with multi=true";
            return Err(DocumentError::failed_to_parse(message).into());
        }
        let sort = sort?.map(|it| it.with_collation(collation.as_ref()));
        if self.multi && options.session.is_some() {
            let message = "Cannot use retryable writes with multi=true or limit=0";
            return Err(DocumentError::new(ErrorKind::InvalidOptions, message).into());
        }
        let uncollated = match is_collection_collated {
            true => ParsedChange::uncollated(&self.filter, &filter, &repeatable)?,
            false => None,
        };
        let listing = uncollated.as_ref().filter(|_| self.collation.is_empty());
        let listed = listing.unwrap_or(&filter).exact_ids().map(|ids| ids.len());
        // A sort, a hint or `$near` decides which of the listed `_id`s comes first.
        let is_direct = listed
            .is_some_and(|ids| ids <= DIRECT_IDS_MAX && (ids < 2 || sort.is_none()))
            && self.hint.is_none()
            && filter.near().is_none();
        (self.direct, self.listed_ids) = (Some(is_direct), listed.unwrap_or(0));
        Ok(ParsedChange {
            filter,
            uncollated,
            filter_bytes: usize::try_from(bytes).unwrap_or(0),
            collation,
            update,
            sort,
            multi: self.multi,
            is_upsert: self.upsert,
            supplied: options.terms.supplied_in(&self.constants),
            image: self.image,
        })
    }

    /// `None` for a delete.
    pub fn parse_update(&self, context: Context) -> Result<Option<Update>, DocumentError> {
        let Action::Update {
            update,
            array_filters,
        } = &self.action
        else {
            return Ok(None);
        };
        let context = context.with_constants(&self.constants);
        let parsed = Update::parse_in(update.as_raw_bson_ref(), array_filters, &context)?;
        if self.multi && parsed.is_replacement() {
            let message = "multi update is not supported for replacement-style update";
            return Err(DocumentError::failed_to_parse(message));
        }
        Ok(Some(parsed))
    }

    /// Whether no search is needed. Before the statement is parsed, this is a guess.
    pub fn is_direct(&self) -> bool {
        let guess =
            || self.hint.is_none() && query_language::filter::syntax::may_list_ids(&self.filter);
        !self.must_search && self.direct.unwrap_or_else(guess)
    }

    /// Makes the planner search for its documents, even if the filter lists their `_id`s.
    pub fn make_searched(&mut self) {
        self.must_search = true;
    }

    /// Whether an error of its search may depend on the documents, as that of an expression does.
    pub(crate) fn may_fail_on_data(&self) -> bool {
        let mut names = raw::elements(&self.filter).map(|it| it.name);
        self.sort.is_some() || names.any(|it| it.starts_with('$'))
    }

    /// Rejects operations that a time series collection does not support.
    pub fn check_on(&self, series: &TimeSeries) -> Result<(), DocumentError> {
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
    pub(crate) fn upserts_by_id(&self) -> bool {
        self.upsert && self.listed_ids > 0 && !self.multi && !self.is_claim()
    }

    /// Whether this is a *claim*: a statement that changes the first of several possible matches in
    /// a sort order.
    pub fn is_claim(&self) -> bool {
        self.sort.is_some() && !self.is_direct()
    }

    /// The approximate size of this statement in a command.
    pub fn bytes(&self) -> usize {
        let action = match &self.action {
            Action::Update {
                update,
                array_filters,
            } => {
                let filters = array_filters.iter().map(|it| it.as_bytes().len());
                filters.sum::<usize>()
                    + match update {
                        RawBson::Document(document) => document.as_bytes().len(),
                        RawBson::Array(stages) => stages.as_bytes().len(),
                        _ => 0,
                    }
            }
            Action::Delete => 0,
        };
        let sort = self.sort.as_ref().map_or(0, |sort| sort.as_bytes().len());
        self.filter.as_bytes().len() + self.constants.as_bytes().len() + sort + action
    }

    /// Whether this is a delete.
    pub(crate) fn is_delete(&self) -> bool {
        matches!(self.action, Action::Delete)
    }

    /// Whether a duplicate of `key` on a unique index only means that another client upserted the
    /// same document first: the filter matches exactly these values, so the next search
    /// will find that document. If no insert was possible, the error came from updating a match,
    /// perhaps after other matches were changed, and the statement must not be repeated.
    pub(crate) fn lost_upsert_race(&self, key: &RawDocument, terms: &WriteTerms) -> bool {
        if !self.is_armed || self.is_direct() {
            return false;
        }
        let Ok(filter) = Filter::parse_in(&self.filter, &checking(terms)) else {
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

    /// Decides whether the next attempt may insert. An upsert is armed only if there are no
    /// candidates, so that a statement whose candidates have vanished is searched again before it
    /// inserts. The exception is `Change::upserts_by_id`.
    pub fn arm(
        &mut self,
        candidates: &[RawBson],
        environment: &mut Environment<'_>,
    ) -> Option<Upsert> {
        self.is_armed = (self.upsert && candidates.is_empty()) || self.upserts_by_id();
        self.is_armed.then(|| Upsert {
            generated_id: Some(self.id_to_insert(environment)),
        })
    }

    /// The `_id` of an upserted document, unless the filter or the update specifies one.
    pub(crate) fn id_to_insert(&mut self, environment: &mut Environment<'_>) -> Bson {
        let generate = || (environment.generate_id)();
        Bson::ObjectId(*self.generated_id.get_or_insert_with(generate))
    }

    /// The context in which the filter is searched.
    pub fn context(&self, options: &WriteOptions, now_ms: i64) -> Context {
        let context = Context::at(now_ms, 0)
            .in_edition(options.edition)
            .with_constants(&options.terms.variables);
        let context = if options.allows_random {
            context.with_repeatable_random(self.random_seed)
        } else {
            context.without_random()
        };
        // The collation was validated when the statement was parsed.
        match Collation::parse(&self.collation) {
            Ok(collation) if !self.collation.is_empty() => context.with_collation(collation),
            _ => context,
        }
    }

    /// The search for this statement's documents.
    pub fn search(&self, options: &WriteOptions, now_ms: i64) -> FindRequest {
        let context = self.context(options, now_ms);
        FindRequest {
            sort: self.sort.clone(),
            hint: self.hint.clone(),
            context,
            interrupt: options.interrupt.clone(),
            is_of_write: true,
            ..FindRequest::new(options.namespace.clone(), self.filter.clone())
        }
    }
}

/// The context for checking the syntax of a write.
pub fn checking(terms: &WriteTerms) -> Context {
    Context::checking().with_constants(&terms.variables)
}

/// Validates a document for storage and puts `_id` first, generating it if it is missing.
/// Idempotent.
pub(crate) fn prepare_insert(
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
