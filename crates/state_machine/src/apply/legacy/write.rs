//! Applies the statements of a write command. The planner has listed the *candidates*, the
//! documents that matched in its snapshot; apply checks the filter again on each, then changes it.
//!
//! A statement is *stale* if it must be planned again, for example because no candidate matches any
//! more. Some behavior depends on the *edition* (`document::Edition`), the frozen rules of the
//! command's format.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use bson::{Bson, RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use document::{Collation, DocumentError, Edition};
use query_language::Context;
use query_language::filter::Filter;
use query_language::update::{Update, UpdateContext, matched_element_of_first_edition};

use super::claim::{Claim, Pick};
use super::measurements;
use super::rules::{self, RuleContext};
use crate::apply::overlay::Overlay;
use crate::apply::sessions::{Session, SessionCache};
use crate::apply::{OrFault, Stop, ddl, documents};
use crate::catalog::{CollectionEntry, IdKey, Namespace, StoredDocument};
use crate::changes::UpdateForm;
use crate::command::{Image, Operation, Upsert, WriteCommand};
use crate::error::CommandError;
use crate::reply::{StatementResult, WriteReply};

pub(in crate::apply) fn run(
    overlay: &mut Overlay<'_>,
    sessions: &mut SessionCache,
    command: WriteCommand,
) -> Result<WriteReply, Stop> {
    let WriteCommand {
        namespace,
        session,
        ordered,
        now_ms,
        terms,
        statements,
    } = command;
    let mut session = match session {
        Some(stamp) => Some(Session::begin(overlay, sessions, stamp, now_ms)?),
        None => None,
    };
    // The time and the seed come from the command, so every member computes the same result.
    let context = Context::at(now_ms, now_ms as u64)
        .in_edition(overlay.edition)
        .with_constants(&terms.variables);
    let execution = Execution {
        namespace: &namespace,
        context,
        circumstances: RuleContext {
            now_ms,
            bypass_validation: terms.bypass_validation,
        },
        supplied: terms.supplied,
    };
    let mut results = Vec::with_capacity(statements.len());
    for (position, statement) in statements.into_iter().enumerate() {
        // The remaining statements get no result, so the proposer plans them again.
        if overlay.budget.stops_statements() {
            break;
        }
        let id = statement.statement_id;
        if let Some(session) = &mut session
            && let Some(result) = session.recorded(overlay, id).or_fault()?
        {
            results.push((id, result));
            continue;
        }
        let result = match execution.run(
            overlay,
            statement.operation,
            terms.constants.get(position),
            terms.collations.get(position),
            Claim::at(terms.claims.as_ref(), position),
        ) {
            Ok(result) => result,
            Err(Stop::Refused(error)) => StatementResult::Failed(error),
            Err(fault) => return Err(fault),
        };
        let failed = matches!(
            result,
            StatementResult::Failed(_) | StatementResult::Stale | StatementResult::Suspended { .. }
        );
        if let Some(session) = &mut session
            && !failed
        {
            session.record(id, &result);
        }
        results.push((id, result));
        if failed && ordered {
            break;
        }
    }
    if let Some(session) = session {
        session.finish(overlay, sessions);
    }
    Ok(WriteReply { results })
}

/// The context shared by all statements of one command.
struct Execution<'c> {
    namespace: &'c Namespace,
    context: Context,
    circumstances: RuleContext,
    supplied: bool,
}

impl Execution<'_> {
    fn run(
        &self,
        overlay: &mut Overlay<'_>,
        operation: Operation,
        constants: Option<&RawDocumentBuf>,
        collation: Option<&RawDocumentBuf>,
        claim: Option<Claim<'_>>,
    ) -> Result<StatementResult, Stop> {
        let collection = overlay.collection(self.namespace);
        if collection.as_ref().is_some_and(|it| it.is_view()) {
            let namespace = self.namespace.clone();
            return Err(CommandError::NotOnView { namespace }.into());
        }
        let series = collection.as_ref().and_then(|it| it.time_series());
        // An insert evaluates no expressions, so it does not need a context with the collation.
        let is_insert = matches!(operation, Operation::Insert { .. });
        let context = if is_insert && collation.is_none() {
            Cow::Borrowed(&self.context)
        } else {
            Cow::Owned(self.in_collation(collection.as_deref(), collation)?)
        };
        if let Some(collection) = &collection
            && let Some(series) = series
        {
            let target = measurements::Target {
                collection,
                series,
                context: &context,
                now_ms: self.circumstances.now_ms,
            };
            return target.run(overlay, operation);
        }
        self.execute(overlay, collection, operation, constants, claim, &context)
    }

    /// The statement's expression context, with its own collation or else the collection's default.
    fn in_collation(
        &self,
        collection: Option<&CollectionEntry>,
        given: Option<&RawDocumentBuf>,
    ) -> Result<Context, Stop> {
        let collation = match given.filter(|given| !given.is_empty()) {
            Some(given) => Collation::parse(given)?,
            None => collection.and_then(|collection| collection.collation.clone()),
        };
        let text = collection.and_then(|collection| collection.text_rules());
        Ok(self
            .context
            .clone()
            .with_collation(collation)
            .with_text(text))
    }

    fn execute(
        &self,
        overlay: &mut Overlay<'_>,
        collection: Option<Arc<CollectionEntry>>,
        operation: Operation,
        constants: Option<&RawDocumentBuf>,
        claim: Option<Claim<'_>>,
        context: &Context,
    ) -> Result<StatementResult, Stop> {
        let namespace = self.namespace;
        match operation {
            Operation::Insert { document } => {
                let collection = match collection {
                    Some(collection) => collection,
                    None => ddl::ensure_collection(overlay, namespace)?,
                };
                let document = rules::inserted(overlay, &collection, document, self.circumstances)?;
                documents::insert(overlay, &collection, document.into_bytes())?;
                Ok(StatementResult::Inserted)
            }
            Operation::Update {
                filter,
                update,
                array_filters,
                candidates,
                multi,
                upsert,
                image,
            } => {
                let (selection, update) = overlay.budget.evaluate(0, || {
                    let of_update = match constants {
                        Some(constants) => &context.clone().with_constants(constants),
                        None => context,
                    };
                    Ok((
                        Selection::new(filter, candidates, claim, context)?,
                        Update::parse_in(update.as_raw_bson_ref(), &array_filters, of_update)?,
                    ))
                })?;
                let statement = UpdateStatement {
                    selection,
                    update,
                    multi,
                    upsert,
                    image,
                    circumstances: self.circumstances,
                    supplied: constants.filter(|_| self.supplied).and_then(supplied),
                    edition: context.edition(),
                };
                statement.run(overlay, namespace, collection)
            }
            Operation::Delete {
                filter,
                candidates,
                multi,
                image,
            } => {
                let parse = || Selection::new(filter, candidates, claim, context);
                let selection = overlay.budget.evaluate(0, parse)?;
                delete(overlay, collection, &selection, multi, image)
            }
        }
    }
}

/// The document that an upsert inserts, from the field `new` of the statement's constants.
fn supplied(constants: &RawDocumentBuf) -> Option<RawDocumentBuf> {
    let new = constants.get_document("new").ok()?;
    Some(new.to_owned())
}

/// How a statement selects its documents.
struct Selection<'c> {
    filter: Filter,
    /// The original filter, from which a positional update finds the matched array element.
    filter_document: RawDocumentBuf,
    named: Vec<RawBson>,
    claim: Option<Claim<'c>>,
    context: &'c Context,
}

impl<'c> Selection<'c> {
    fn new(
        filter_document: RawDocumentBuf,
        named: Vec<RawBson>,
        claim: Option<Claim<'c>>,
        context: &'c Context,
    ) -> Result<Self, DocumentError> {
        Ok(Selection {
            filter: Filter::parse_in(&filter_document, &context.clone().without_random())?,
            filter_document,
            named,
            claim,
            context,
        })
    }

    /// The documents that the statement may change; `None` if the statement is stale.
    fn candidates(
        &self,
        overlay: &mut Overlay<'_>,
        collection: &CollectionEntry,
    ) -> Result<Option<Candidates>, Stop> {
        let Some(claim) = self.claim else {
            return self.unordered_candidates(overlay, collection);
        };
        let keys = match claim.pick(overlay, collection, &self.filter, &self.named, self.context)? {
            Pick::Document(id) => vec![id],
            Pick::NoMatch => Vec::new(),
            Pick::Stale => return Ok(None),
        };
        Ok(Some(Candidates {
            keys,
            filter_ids: Vec::new(),
            exhaustive: true,
        }))
    }

    /// The candidates of a statement without a sort order. `None` if the planner has to search,
    /// because the filter lists an `_id` that equals a different stored `_id` under the collation.
    /// Changing that document here would bypass its transaction lock.
    fn unordered_candidates(
        &self,
        overlay: &Overlay<'_>,
        collection: &CollectionEntry,
    ) -> Result<Option<Candidates>, Stop> {
        let edition = overlay.edition;
        // If a filter lists its `_id`s, the planner neither searches nor considers the collection's
        // collation. Parse the filter without the collation to get the same `_id`s.
        let plain;
        let ids = match self.filter.exact_ids() {
            None if self.named.is_empty() && collection.collation.is_some() => {
                let context = if edition >= Edition::Third {
                    self.context.clone().with_collation(None)
                } else {
                    Context::checking().in_edition(edition)
                };
                plain = Filter::parse_in(&self.filter_document, &context.without_random())?;
                let ids = plain.exact_ids();
                for id in ids.iter().flatten() {
                    let other = collection.equivalent_id(*id, |key| overlay.get(key));
                    if let Some(other) = other.or_fault()?
                        && matching(overlay, collection, &self.filter, &other)?.is_some()
                    {
                        return Ok(None);
                    }
                }
                ids
            }
            ids => ids,
        };
        Candidates::resolve(collection, ids, &self.named, edition).map(Some)
    }
}

/// The documents a statement may touch.
struct Candidates {
    keys: Vec<IdKey>,
    /// The `_id` values that correspond to `keys`, if there are several and they come from the
    /// filter; otherwise empty.
    filter_ids: Vec<RawBson>,
    /// Whether the filter can match only these documents, so that a result without matches is
    /// final.
    exhaustive: bool,
}

impl Candidates {
    fn resolve(
        collection: &CollectionEntry,
        ids: Option<Vec<RawBsonRef<'_>>>,
        named: &[RawBson],
        edition: Edition,
    ) -> Result<Candidates, Stop> {
        let mut keys = named
            .iter()
            .map(|id| documents::id_key(collection, id.as_raw_bson_ref(), edition))
            .collect::<Result<Vec<_>, Stop>>()?;
        let Some(ids) = ids else {
            return Ok(Candidates {
                exhaustive: false,
                filter_ids: Vec::new(),
                keys,
            });
        };
        let mut filter_ids = Vec::new();
        if named.is_empty() && ids.len() > 1 {
            let possible = ids
                .iter()
                .filter(|id| documents::id_key_if_any(collection, **id, edition).is_some());
            filter_ids.extend(possible.copied().map(RawBson::from));
        }
        let ids = ids.into_iter();
        let exact: Vec<IdKey> = match edition {
            Edition::First => {
                let keys = ids.map(|id| documents::id_key(collection, id, edition));
                keys.collect::<Result<_, Stop>>()?
            }
            // An `_id` that is too long for a key cannot be stored: it matches nothing, and is not
            // an error.
            Edition::Second | Edition::Third | Edition::Fourth => ids
                .filter_map(|id| documents::id_key_if_any(collection, id, edition))
                .collect(),
        };
        if keys.is_empty() {
            keys = exact;
            return Ok(Candidates {
                exhaustive: true,
                filter_ids,
                keys,
            });
        }
        Ok(Candidates {
            filter_ids: Vec::new(),
            exhaustive: {
                let keys: BTreeSet<&IdKey> = keys.iter().collect();
                exact.iter().all(|key| keys.contains(key))
            },
            keys,
        })
    }

    /// The result of a statement that stops before the candidate at `position`.
    fn suspend(
        &self,
        named: &[RawBson],
        position: usize,
        done: StatementResult,
    ) -> StatementResult {
        let ids = if named.is_empty() {
            &self.filter_ids
        } else {
            named
        };
        StatementResult::Suspended {
            done: Box::new(done),
            remaining: ids[position..].to_vec(),
        }
    }

    /// Whether the planner must search again if no candidate matches.
    fn are_stale(&self) -> bool {
        !self.keys.is_empty() && !self.exhaustive
    }
}

/// The document with this `_id`, if it still matches.
fn matching(
    overlay: &Overlay<'_>,
    collection: &CollectionEntry,
    filter: &Filter,
    id: &IdKey,
) -> Result<Option<StoredDocument>, Stop> {
    let Some(stored) = overlay.find_by_id(collection, id).or_fault()? else {
        return Ok(None);
    };
    let matches = overlay.budget.evaluate(stored.bytes.len(), || {
        filter.try_matches(raw(&stored.bytes)?)
    })?;
    Ok(matches.then_some(stored))
}

fn raw(stored: &[u8]) -> Result<&RawDocument, DocumentError> {
    RawDocument::from_bytes(stored).map_err(DocumentError::from)
}

struct UpdateStatement<'c> {
    selection: Selection<'c>,
    update: Update,
    multi: bool,
    upsert: Option<Upsert>,
    image: Image,
    circumstances: RuleContext,
    /// The document that an upsert inserts, if the statement supplies it.
    supplied: Option<RawDocumentBuf>,
    edition: Edition,
}

impl UpdateStatement<'_> {
    fn run(
        self,
        overlay: &mut Overlay<'_>,
        namespace: &Namespace,
        collection: Option<Arc<CollectionEntry>>,
    ) -> Result<StatementResult, Stop> {
        let (mut matched, mut modified, mut image) = (0, 0, None);
        let mut stale = !self.selection.named.is_empty();
        if let Some(collection) = collection {
            let Some(candidates) = self.selection.candidates(overlay, &collection)? else {
                return Ok(StatementResult::Stale);
            };
            stale = candidates.are_stale();
            for (position, id) in candidates.keys.iter().enumerate() {
                // Whether an upsert inserts is decided within one entry.
                let may_stop = self.multi && position > 0 && (matched > 0 || self.upsert.is_none());
                if may_stop && overlay.budget.stops_documents() {
                    let done = StatementResult::Updated {
                        matched,
                        modified,
                        upserted: None,
                        image,
                    };
                    return Ok(candidates.suspend(&self.selection.named, position, done));
                }
                let Some(stored) = matching(overlay, &collection, &self.selection.filter, id)?
                else {
                    continue;
                };
                matched += 1;
                let before = raw(&stored.bytes)?;
                let (after, context) = self.apply(overlay, before)?;
                let after = match after {
                    Some(after) => Some(rules::replaced(
                        overlay,
                        &collection,
                        before,
                        after,
                        self.circumstances,
                    )?),
                    None => None,
                };
                if self.image == Image::Before {
                    image = Some(before.to_owned());
                } else if self.image == Image::After {
                    image = Some(after.clone().unwrap_or_else(|| before.to_owned()));
                }
                if let Some(after) = after {
                    let form = self.form(&collection, before, &after, &context);
                    let after = after.into_bytes();
                    documents::replace(overlay, &collection, &stored.key, before, after, form)?;
                    modified += 1;
                }
                if !self.multi {
                    break;
                }
            }
        }
        if matched == 0 {
            if stale && (self.upsert.is_some() || !self.multi) {
                return Ok(StatementResult::Stale);
            }
            if let Some(upsert) = &self.upsert {
                return self.insert(overlay, namespace, upsert);
            }
        }
        Ok(StatementResult::Updated {
            matched,
            modified,
            upserted: None,
            image,
        })
    }

    /// Applies the update to `before`. Returns the new document, or `None` if the document does not
    /// count as modified.
    fn apply(
        &self,
        overlay: &Overlay<'_>,
        before: &RawDocument,
    ) -> Result<(Option<RawDocumentBuf>, UpdateContext<'static>), DocumentError> {
        let (after, context) = overlay.budget.evaluate(before.as_bytes().len(), || {
            let context = self.context(Some(before));
            Ok((self.update.apply(before, &context)?, context))
        })?;
        let rewritten = || {
            let rewrites = self.edition >= Edition::Third && self.update.rewrites(before, &context);
            rewrites.then(|| before.to_owned())
        };
        Ok((after.or_else(rewritten), context))
    }

    /// The form of the change event for one updated document. Its work is not charged to the
    /// budget, because it only repeats a part of `apply`.
    fn form(
        &self,
        collection: &CollectionEntry,
        before: &RawDocument,
        after: &RawDocument,
        context: &UpdateContext<'_>,
    ) -> UpdateForm {
        if self.edition < Edition::Third && !self.update.is_replacement() {
            return UpdateForm::Compared;
        }
        let generated = collection.rules.generated_fields();
        let diff = self.update.diff(before, after, context, &generated);
        diff.map_or(UpdateForm::Replacement, UpdateForm::Diff)
    }

    fn insert(
        &self,
        overlay: &mut Overlay<'_>,
        namespace: &Namespace,
        upsert: &Upsert,
    ) -> Result<StatementResult, Stop> {
        let document: RawDocumentBuf = match &self.supplied {
            Some(supplied) => {
                document::validate::document_in(supplied, self.edition)?;
                supplied.clone()
            }
            None => overlay.budget.evaluate(0, || {
                self.update.upsert(
                    &self.selection.filter,
                    upsert.generated_id.clone(),
                    &self.context(None),
                )
            })?,
        };
        let upserted = Bson::try_from(documents::id_of(&document)?).map_err(DocumentError::from)?;
        let collection = ddl::ensure_collection(overlay, namespace)?;
        let document = rules::inserted(overlay, &collection, document, self.circumstances)?;
        let image = (self.image == Image::After).then(|| document.clone());
        documents::insert(overlay, &collection, document.into_bytes())?;
        Ok(StatementResult::Updated {
            matched: 0,
            modified: 0,
            upserted: Some(upserted),
            image,
        })
    }

    /// The update context for `document`; pass `None` for the document that an upsert inserts.
    fn context(&self, document: Option<&RawDocument>) -> UpdateContext<'static> {
        let matched_element =
            document
                .filter(|_| self.update.is_positional())
                .and_then(|document| match self.edition {
                    Edition::First => {
                        matched_element_of_first_edition(&self.selection.filter_document, document)
                    }
                    Edition::Second | Edition::Third | Edition::Fourth => {
                        self.selection.filter.matched_element(document)
                    }
                });
        UpdateContext {
            now_ms: self.circumstances.now_ms,
            timestamps: None,
            inserting: document.is_none(),
            matched_element,
        }
    }
}

fn delete(
    overlay: &mut Overlay<'_>,
    collection: Option<Arc<CollectionEntry>>,
    selection: &Selection<'_>,
    multi: bool,
    image: Image,
) -> Result<StatementResult, Stop> {
    let mut n = 0;
    let mut removed = None;
    let mut stale = !selection.named.is_empty();
    if let Some(collection) = collection {
        let Some(candidates) = selection.candidates(overlay, &collection)? else {
            return Ok(StatementResult::Stale);
        };
        stale = candidates.are_stale();
        for (position, id) in candidates.keys.iter().enumerate() {
            if multi && position > 0 && overlay.budget.stops_documents() {
                let done = StatementResult::Deleted { n, image: removed };
                return Ok(candidates.suspend(&selection.named, position, done));
            }
            let Some(stored) = matching(overlay, &collection, &selection.filter, id)? else {
                continue;
            };
            let document = raw(&stored.bytes)?;
            documents::remove(overlay, &collection, &stored.key, document)?;
            n += 1;
            if image == Image::Before {
                removed = Some(document.to_owned());
            }
            if !multi {
                break;
            }
        }
    }
    if n == 0 && stale && !multi {
        return Ok(StatementResult::Stale);
    }
    Ok(StatementResult::Deleted { n, image: removed })
}
