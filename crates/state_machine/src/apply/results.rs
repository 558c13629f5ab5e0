//! Applies the results of a write: checks each step's precondition, then changes the document and
//! its index entries. Evaluates no filter, update or validator.
//!
//! A precondition fails if the state differs from the one that the leader predicted when it
//! evaluated the write. That ends the entry: the earlier steps remain in effect, and the leader
//! evaluates the rest again. A small batch of statements is instead discarded as a whole, so that
//! readers do not see it half applied.
//!
//! A precondition also fails if this member and the leader have diverged (`differences`). Then only
//! that step is skipped, because the leader acknowledges the others.

use std::sync::Arc;

use bson::{Bson, RawDocument, RawDocumentBuf};
use document::DocumentError;

use super::differences::LeaderRead;
use super::overlay::Overlay;
use super::sessions::{Session, SessionCache};
use super::{OrFault, Stop, ddl, documents, measurements, sequences};
use crate::catalog::{CollectionEntry, IdKey, Namespace, StoredDocument};
use crate::changes::UpdateForm;
use crate::command::{Digest, Ending, Image, MatchChange, WriteResults, WriteStep};
use crate::error::CommandError;
use crate::limits::ATOMIC_STEPS_MAX;
use crate::reply::{ResultsReply, StatementProgress, StatementResult};

pub(super) fn run(
    overlay: &mut Overlay<'_>,
    sessions: &mut SessionCache,
    entry: WriteResults,
) -> Result<ResultsReply, Stop> {
    let mut reply = ResultsReply::default();
    let collection = overlay.catalog().collection(&entry.namespace);
    if collection.map(|it| Digest::of_definition(it)) != entry.definition {
        return Ok(reply);
    }
    let mut session = match entry.session {
        Some(stamp) => Some(Session::begin(overlay, sessions, stamp, entry.now_ms)?),
        None => None,
    };
    let mut steps_left: usize = entry.statements.iter().map(|it| it.steps.len()).sum();
    // Whether a misprediction may discard the whole entry. Cleared once a statement fails or is
    // answered from the session's record, because the leader's next evaluation would repeat the
    // same wrong prediction.
    let mut may_discard = steps_left <= ATOMIC_STEPS_MAX && entry.statements.len() > 1;
    reply.results.reserve(entry.statements.len());
    for statement in entry.statements {
        if overlay.budget.stops_statements() {
            break;
        }
        let id = statement.statement_id;
        if let Some(session) = &mut session
            && let Some(result) = session.recorded(overlay, id).or_fault()?
        {
            may_discard = false;
            reply.results.push((id, result));
            continue;
        }
        let mut execution = Execution {
            namespace: &entry.namespace,
            collection: overlay.collection(&entry.namespace),
            now_ms: entry.now_ms,
            ending: statement.ending,
            may_discard,
            progress: StatementProgress::default(),
            differences: 0,
            upserted: None,
            image: None,
        };
        let outcome = execution.run(overlay, statement.steps);
        steps_left = steps_left.saturating_sub(execution.progress.steps);
        reply.differences += execution.differences;
        // Such a statement is not recorded in the session, so that a retry executes it.
        let is_skipped = execution.differences > 0
            && execution.progress.matched == 0
            && !matches!(
                outcome,
                Ok(Some(StatementResult::Updated {
                    upserted: Some(_),
                    ..
                }))
            );
        let result = match outcome {
            Ok(Some(result)) => result,
            Ok(None) => {
                reply.partial = Some(execution.progress);
                break;
            }
            Err(Stop::Refused(error)) => {
                // A rejected insert counts as a performed step. Duplicate keys are routine, and the
                // leader predicts no document version for a plain insert, so its predictions still
                // hold.
                steps_left =
                    steps_left.saturating_sub(usize::from(statement.ending == Ending::Inserted));
                StatementResult::Failed(error)
            }
            Err(fault) => return Err(fault),
        };
        let failed = matches!(result, StatementResult::Failed(_) | StatementResult::Stale);
        may_discard &= !failed;
        if let Some(session) = session.as_mut().filter(|_| !failed && !is_skipped) {
            session.record(id, &result);
        }
        reply.results.push((id, result));
        if failed && entry.ordered {
            break;
        }
    }
    if let Some(session) = session {
        session.finish(overlay, sessions);
    }
    reply.is_complete = steps_left == 0 && reply.differences == 0;
    Ok(reply)
}

/// One statement in progress.
struct Execution<'e> {
    namespace: &'e Namespace,
    collection: Option<Arc<CollectionEntry>>,
    now_ms: i64,
    ending: Ending,
    may_discard: bool,
    progress: StatementProgress,
    /// See [`ResultsReply::differences`].
    differences: u64,
    upserted: Option<Bson>,
    image: Option<RawDocumentBuf>,
}

impl Execution<'_> {
    /// Performs the steps and returns the statement's result; `None` if the statement must continue
    /// in another log entry.
    fn run(
        &mut self,
        overlay: &mut Overlay<'_>,
        steps: Vec<WriteStep>,
    ) -> Result<Option<StatementResult>, Stop> {
        for step in steps {
            // Only a `multi` statement has steps after its first match, so no other statement is
            // suspended for the budget.
            let is_spent = self.progress.matched > 0 && overlay.budget.stops_documents();
            if is_spent || !self.perform(overlay, step)? {
                return Ok(None);
            }
            self.progress.steps += 1;
        }
        Ok(match self.ending {
            Ending::Inserted => Some(StatementResult::Inserted),
            Ending::Updated(_) => Some(StatementResult::Updated {
                matched: self.progress.matched,
                modified: self.progress.changed,
                upserted: self.upserted.take(),
                image: self.image.take(),
            }),
            Ending::Deleted(_) => Some(StatementResult::Deleted {
                n: self.progress.changed,
                image: self.image.take(),
            }),
            Ending::Rejected => Some(StatementResult::Stale),
            Ending::Unfinished => None,
        })
    }

    /// Performs one step. Returns false if the state differs from the leader's prediction.
    fn perform(&mut self, overlay: &mut Overlay<'_>, step: WriteStep) -> Result<bool, Stop> {
        match step {
            WriteStep::Insert(document) => self.insert(overlay, document).map(|()| true),
            WriteStep::Skip {
                id,
                digest,
                read_at,
            } => {
                if self.find(overlay, &id)?.map(|(_, found)| found) == digest {
                    return Ok(true);
                }
                self.mismatched(overlay, &id, digest, read_at)
            }
            WriteStep::Match {
                id,
                digest,
                read_at,
                change,
            } => match self.find(overlay, &id)? {
                Some((stored, found)) if found == digest => {
                    self.change(overlay, &stored, change).map(|()| true)
                }
                _ => self.mismatched(overlay, &id, Some(digest), read_at),
            },
            WriteStep::Equivalent { id, found } => {
                let Some(collection) = &self.collection else {
                    return Ok(false);
                };
                let other = collection.equivalent_id(id.as_raw_bson_ref(), |key| overlay.get(key));
                Ok(other.or_fault()? == found)
            }
            WriteStep::Sequence { from, to } => {
                let Some(collection) = &self.collection else {
                    return Ok(false);
                };
                match &collection.rules.sequence {
                    Some(it) if sequences::next_number(overlay, collection.id, it)? == from => {
                        sequences::advance(overlay, collection.id, to);
                        Ok(true)
                    }
                    _ => Ok(false),
                }
            }
        }
    }

    /// Handles a step whose digest does not match. Returns whether the entry continues without it.
    fn mismatched(
        &mut self,
        overlay: &mut Overlay<'_>,
        id: &IdKey,
        digest: Option<Digest>,
        read_at: Option<u64>,
    ) -> Result<bool, Stop> {
        let Some(collection) = &self.collection else {
            return Ok(false);
        };
        let read = LeaderRead {
            collection,
            id,
            digest,
            read_at,
            now_ms: self.now_ms,
        };
        if overlay.shows_difference(&read).or_fault()? {
            self.differences += 1;
            return Ok(true);
        }
        self.mispredicted(overlay, id)
    }

    /// Handles a document that differs from the leader's prediction. If an earlier log entry caused
    /// the difference, this entry may be discarded. If this entry may have caused it, for example
    /// by an eviction from a capped collection, its progress is kept; otherwise the next evaluation
    /// would fail in the same way.
    fn mispredicted(&self, overlay: &Overlay<'_>, id: &IdKey) -> Result<bool, Stop> {
        let collection = self
            .collection
            .as_ref()
            .filter(|it| it.time_series().is_none() && it.cap().is_none());
        let Some(collection) = collection.filter(|_| self.may_discard) else {
            return Ok(false);
        };
        let now = overlay.find_by_id(collection, id).or_fault()?;
        let before = overlay.find_before(collection, id).or_fault()?;
        match (now, before) {
            (Some(now), Some(before)) if now.bytes == before.bytes => Err(Stop::Outdated),
            _ => Ok(false),
        }
    }

    fn find(
        &self,
        overlay: &Overlay<'_>,
        id: &IdKey,
    ) -> Result<Option<(StoredDocument, Digest)>, Stop> {
        let Some(collection) = &self.collection else {
            return Ok(None);
        };
        let stored = overlay.find_by_id(collection, id).or_fault()?;
        Ok(stored.map(|stored| {
            overlay.budget.charge_input(stored.bytes.len());
            let digest = Digest::of_document(&stored.bytes, self.now_ms);
            (stored, digest)
        }))
    }

    fn insert(&mut self, overlay: &mut Overlay<'_>, document: RawDocumentBuf) -> Result<(), Stop> {
        let collection = match &mut self.collection {
            Some(collection) => collection,
            none => none.insert(ddl::ensure_collection(overlay, self.namespace)?),
        };
        if collection.is_view() {
            let namespace = self.namespace.clone();
            return Err(CommandError::NotOnView { namespace }.into());
        }
        if let Some(series) = collection.time_series() {
            return measurements::insert(overlay, collection, series, &document);
        }
        if let Ending::Updated(image) = self.ending {
            let id = Bson::try_from(documents::id_of(&document)?);
            self.upserted = Some(id.map_err(DocumentError::from)?);
            self.image = (image == Image::After).then(|| document.clone());
        }
        documents::insert(overlay, collection, document.into_bytes())
    }

    fn change(
        &mut self,
        overlay: &mut Overlay<'_>,
        stored: &StoredDocument,
        change: MatchChange,
    ) -> Result<(), Stop> {
        let collection = self.collection.as_ref().expect("it has the document");
        let old = RawDocument::from_bytes(&stored.bytes).map_err(DocumentError::from)?;
        let changed = u64::from(change != MatchChange::Keep);
        match (self.ending, &change) {
            (Ending::Updated(Image::Before) | Ending::Deleted(Image::Before), _)
            | (Ending::Updated(Image::After), MatchChange::Keep) => {
                self.image = Some(old.to_owned());
            }
            _ => {}
        }
        match change {
            MatchChange::Keep => {}
            MatchChange::Delete => documents::remove(overlay, collection, &stored.key, old)?,
            MatchChange::Update { delta, diff } => {
                let diff_bytes = diff.as_ref().map(|diff| diff.as_document().as_bytes());
                let new = delta.apply(old.as_bytes(), diff_bytes.unwrap_or_default())?;
                let new = RawDocumentBuf::from_bytes(new).map_err(DocumentError::from)?;
                if self.ending == Ending::Updated(Image::After) {
                    self.image = Some(new.clone());
                }
                let key = &stored.key;
                if let Some(series) = collection.time_series() {
                    measurements::replace(overlay, collection, series, key, old, new)?;
                } else {
                    let form = diff.map_or(UpdateForm::Replacement, UpdateForm::Diff);
                    documents::replace(overlay, collection, key, old, new.into_bytes(), form)?;
                }
            }
        }
        self.progress.matched += 1;
        self.progress.changed += changed;
        Ok(())
    }
}
