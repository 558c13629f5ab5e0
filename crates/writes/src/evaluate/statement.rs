//! Evaluates one statement on its candidates (the documents that its search has found), and produces
//! the steps that apply performs. A statement is *stale* if it needs another search.

use std::sync::Arc;

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::DocumentError;
use query_language::update::{Update, UpdateContext};
use state_machine::catalog::time_series::{MeasurementKey, TimeSeries};
use state_machine::command::{Delta, Digest, Ending, MatchChange, WriteStep};
use state_machine::{EmptyTimestamps, IdKey, Image, IndexEntry, Slice, Upsert, check_size, id_of};

use super::Halt;
use super::candidates::Candidates;
use super::claim::{self, Order};
use super::early_searches::EarlySearch;
use super::entry::Evaluator;
use super::outcomes::Continuation;
use super::own_writes::Origin;
use super::request::{ParsedChange, Targets};
use super::view::{Assumed, Source};
use crate::contents::Contents;

/// Roughly the size of a step in the log, besides its `_id` and contents.
const STEP_BYTES: usize = 32;

/// An update or a delete in its evaluation.
struct Change<'c> {
    parsed: &'c ParsedChange,
    targets: &'c Targets,
    /// A hinted index outside which no document matches.
    index: Option<Arc<IndexEntry>>,
}

impl Change<'_> {
    fn matches(&self, document: &RawDocument) -> Result<bool, DocumentError> {
        let is_omitted = self.index.as_ref().is_some_and(|it| it.omits(document));
        Ok(!is_omitted && self.parsed.filter.try_matches(document)?)
    }
}

impl Evaluator<'_> {
    /// Reads the wall clock. Call after the document is latched, so that its times never go back.
    fn read_clock(&mut self) {
        if let Some(wall_ms) = self.options.wall_ms {
            self.document_ms = wall_ms();
        }
    }

    fn update_context(&self, inserting: bool, matched_element: Option<usize>) -> UpdateContext<'_> {
        UpdateContext {
            now_ms: self.document_ms,
            timestamps: Some(&self.clock),
            inserting,
            matched_element,
        }
    }

    pub(super) fn evaluate_insert(&mut self, document: RawDocumentBuf) -> Result<Ending, Halt> {
        let document = self.fill_timestamps(&document, true).unwrap_or(document);
        self.add_insert(document, self.has_later_reads)?;
        Ok(Ending::Inserted)
    }

    /// Returns [`Ending::Rejected`] if the statement is stale.
    pub(super) fn evaluate_change(
        &mut self,
        parsed: &ParsedChange,
        targets: &Targets,
    ) -> Result<Ending, Halt> {
        let (position, index_id) = (self.statements.len(), targets.index_id);
        let index = index_id.and_then(|id| self.view.collection.as_ref()?.index_by_id(id).cloned());
        if index_id.is_some() && index.is_none() && targets.ids.is_empty() {
            // The index was dropped since the search, so the listed `_id`s cannot be tested.
            return Ok(Ending::Rejected);
        }
        let change = Change {
            parsed,
            targets,
            index,
        };
        let Some(candidates) = self.candidates(&change)? else {
            return Ok(Ending::Rejected);
        };
        // With `$near`, a write of any match can change which one is nearest.
        let takes_nearest = || !parsed.multi && parsed.filter.near().is_some();
        if self.is_searched_early() && (candidates.may_miss_matches || takes_nearest()) {
            if !self.can_guard(position) {
                return Ok(Ending::Rejected);
            }
            self.filter_bytes += parsed.filter_bytes;
            self.early_searches.push(EarlySearch {
                position,
                filter: parsed.filter.clone(),
                collation: parsed.collation.clone(),
                candidates: if parsed.multi {
                    candidates.keys.clone()
                } else {
                    Vec::new()
                },
            });
        }
        let (is_by_id, may_be_stale) = (!candidates.keys.is_empty(), candidates.may_be_stale);
        let Some(matched) = self.change_matches(&change, candidates)? else {
            return Ok(Ending::Unfinished);
        };
        // An upsert that has neither matched nor may insert must run again before later statements.
        let is_unarmed = parsed.is_upsert && targets.upsert.is_none();
        if matched == 0 && (is_unarmed || (may_be_stale && (parsed.is_upsert || !parsed.multi))) {
            return Ok(Ending::Rejected);
        }
        let Some(update) = &parsed.update else {
            return Ok(Ending::Deleted(parsed.image));
        };
        if let (0, Some(upsert)) = (matched, &targets.upsert) {
            let document = self.upserted(parsed, update, upsert)?;
            let is_whole = update.is_replacement() || self.write.supplied;
            let document = self
                .fill_timestamps(&document, is_whole)
                .unwrap_or(document);
            self.add_insert(document, is_by_id || self.has_later_reads)?;
        }
        Ok(Ending::Updated(parsed.image))
    }

    /// Whether other clients' writes can precede the earlier statements of an ordered write, but
    /// follow the current statement's search.
    fn is_searched_early(&self) -> bool {
        let follows = self.own_writes.is_some() && !self.statements.is_empty();
        follows && self.write.ordered && matches!(self.view.source, Source::Leader { .. })
    }

    /// Whether an early search can be compared with those writes, and is not yet known to be stale.
    fn can_guard(&self, position: usize) -> bool {
        matches!(&self.view.source, Source::Leader { writer, watch: Some(watch), .. }
            if watch.target.id == self.view.writes.target.id
                && writer.stale_from.is_none_or(|from| position < from))
    }

    fn series(&self) -> Option<&TimeSeries> {
        self.view.collection.as_ref()?.time_series()
    }

    /// The documents on which to evaluate the statement; `None` if it is stale.
    fn candidates(&mut self, change: &Change<'_>) -> Result<Option<Candidates>, Halt> {
        let (parsed, targets) = (change.parsed, change.targets);
        if self.series().is_some() {
            // Measurements are not stored by `_id`. A search that finds none names a placeholder.
            let is_searched =
                targets.is_searched && (!targets.ids.is_empty() || parsed.update.is_some());
            return Ok(is_searched.then(|| Candidates::of_measurements(&targets.ids)));
        }
        let ids = targets.ids.iter();
        let keys = Vec::from_iter(ids.map(|id| IdKey::of(id.as_raw_bson_ref())));
        if let Some(sort) = parsed.sort.as_ref().filter(|_| targets.is_searched) {
            // An upsert inserts only if its search has found nothing.
            let needs_match = parsed.is_upsert && !keys.is_empty();
            if let Some(collection) = self.view.collection.clone() {
                let order = Order {
                    filter: parsed.filter.clone(),
                    sort: sort.clone(),
                    collection,
                };
                let pick = claim::pick(&mut self.view, order, &keys, targets)?;
                let pick = pick.filter(|it| it.first.is_some() || !needs_match);
                return Ok(pick.map(|pick| self.take(pick, change)));
            }
            if needs_match {
                return Ok(None);
            }
        }
        let mut listed = parsed.filter.exact_ids();
        if let Some(uncollated) = parsed.uncollated.as_ref().filter(|_| keys.is_empty()) {
            // Most filters spell an `_id` as it is stored. If the collation makes another `_id` match,
            // the statement needs a search.
            listed = uncollated.exact_ids();
            for id in listed.iter().flatten() {
                if self.matches_other_spelling(*id, change)? {
                    return Ok(None);
                }
            }
        }
        let is_known = targets.is_searched || listed.is_some();
        Ok(is_known.then(|| Candidates::new(keys, &targets.ids, listed, parsed.multi)))
    }

    fn take(&mut self, pick: claim::Pick, change: &Change<'_>) -> Candidates {
        for (id, document) in pick.passed {
            self.skip(id, document.as_deref(), None);
        }
        self.guards.extend(pick.guard);
        let (key, picked) = pick.first.unzip();
        Candidates {
            // The pick ignores the hinted index, which the document may have left.
            may_be_stale: key.is_some() && change.index.is_some(),
            keys: key.into_iter().collect(),
            picked,
            ..Candidates::default()
        }
    }

    /// Whether the filter matches a document whose `_id` differs from `id`, but equals it under the
    /// collection's collation.
    fn matches_other_spelling(
        &mut self,
        id: RawBsonRef<'_>,
        change: &Change<'_>,
    ) -> Result<bool, Halt> {
        let collection = self.view.collection.clone().expect("it has a collation");
        let state = self.view.applied();
        let found = collection.equivalent_id(id, |key| state.get_key(key));
        let found = found.map_err(Halt::Fault)?;
        self.steps.push(WriteStep::Equivalent {
            id: id.into(),
            found: found.clone(),
        });
        let Some(other) = found else {
            return Ok(false);
        };
        let document = self.view.read(&other)?;
        self.skip(other, document.as_deref(), None);
        Ok(document.map_or(Ok(false), |it| change.matches(raw(&it)?))?)
    }

    /// Returns the number of matches; `None` if the later candidates need another entry.
    fn change_matches(
        &mut self,
        change: &Change<'_>,
        mut candidates: Candidates,
    ) -> Result<Option<u64>, Halt> {
        let (is_series, targets) = (self.series().is_some(), change.targets);
        let (multi, may_insert) = (change.parsed.multi, targets.upsert.is_some());
        self.continuation = multi.then(|| Continuation {
            names: candidates.names,
            is_delete: change.parsed.update.is_none(),
            is_upsert: may_insert,
            ..Continuation::default()
        });
        let mut matched = 0;
        let is_leader = matches!(self.view.source, Source::Leader { .. });
        let mut searched: &[Slice] = if is_leader { &targets.documents } else { &[] };
        for (place, id) in candidates.keys.into_iter().enumerate() {
            // An upsert cannot be split before its first match, because a single entry must decide
            // whether it inserts.
            let may_stop = multi && place > 0 && (matched > 0 || !may_insert);
            if may_stop && (self.view.expects_failure || self.is_full()) {
                return Ok(None);
            }
            let assumed = searched.get(place).map(|document| Assumed {
                document,
                read_at: targets.read_at,
                may_be_outdated: place > 0,
            });
            let read = match candidates.picked.take() {
                Some(picked) => self.view.latch(&id).map(|_| (Some(picked), None)),
                None => self.view.read_or_assume(&id, assumed),
            };
            // The first candidate is always current, so that every entry makes progress. The
            // search's versions of the others are assumed only if the first is unchanged; otherwise
            // they have probably changed too. An upsert assumes none: without a match it starts
            // again, and would keep failing on the same outdated version.
            let is_unchanged = || matches!((&read, searched), (Ok((Some(read), _)), [first, ..]) if read[..] == first[..]);
            if place == 0 && searched.len() > 1 && (change.parsed.is_upsert || !is_unchanged()) {
                searched = &[];
            }
            let outcome = read.and_then(|(document, read_at)| {
                if let Some(continuation) = &mut self.continuation
                    && document.is_none()
                    && is_series
                {
                    continuation.vanished.push(place);
                }
                self.change_if_match(change, id, document, read_at)
            });
            match outcome {
                // Propose the steps so far, which releases their latches.
                Err(Halt::Busy(_)) if may_stop => return Ok(None),
                outcome => matched += u64::from(outcome?),
            }
            match &mut self.continuation {
                Some(continuation) => {
                    continuation.ends.push(self.steps.len());
                    self.outcomes.work += 1;
                }
                None if matched > 0 => break,
                None => {}
            }
        }
        Ok(Some(matched))
    }

    fn change_if_match(
        &mut self,
        change: &Change<'_>,
        id: IdKey,
        document: Option<Contents>,
        read_at: Option<u64>,
    ) -> Result<bool, Halt> {
        let Some(before) = document else {
            self.skip(id, None, read_at);
            return Ok(false);
        };
        let (steps_before, versions_before) = (self.steps.len(), self.view.writes.versions.len());
        match self.change_of(change, &id, raw(&before)?, read_at) {
            Ok(Some(change)) => {
                let digest = Digest::of_document(&before, self.write.now_ms);
                if self.steps.len() > steps_before {
                    // Check the digest before the step that advances the auto-increment counter,
                    // which must not advance unless the document is as predicted.
                    let (id, digest) = (id.clone(), Some(digest));
                    self.steps.insert(
                        steps_before,
                        WriteStep::Skip {
                            id,
                            digest,
                            read_at,
                        },
                    );
                }
                self.entry_bytes += STEP_BYTES + id.as_bytes().len();
                self.steps.push(WriteStep::Match {
                    id,
                    digest,
                    read_at,
                    change,
                });
                Ok(true)
            }
            // The entry ends here, so the auto-increment counter must not advance.
            Err(busy @ Halt::Busy(_)) => {
                self.steps.truncate(steps_before);
                self.view.writes.versions.truncate(versions_before);
                Err(busy)
            }
            // Record the version that was read: both a mismatch and an error hold only for that
            // version.
            outcome => {
                self.skip(id, Some(&before), read_at);
                outcome.map(|_| false)
            }
        }
    }

    /// Computes the change to one document and records it in the view; `None` if the document does
    /// not match.
    fn change_of(
        &mut self,
        change: &Change<'_>,
        id: &IdKey,
        before: &RawDocument,
        read_at: Option<u64>,
    ) -> Result<Option<MatchChange>, Halt> {
        if !change.matches(before)? {
            return Ok(None);
        }
        if change.parsed.image != Image::None {
            self.outcomes.image_bytes = before.as_bytes().len();
        }
        let Some(update) = &change.parsed.update else {
            self.view.write(id, before, None)?;
            return Ok(Some(MatchChange::Delete));
        };
        let positional = update
            .is_positional()
            .then(|| change.parsed.filter.try_matched_element(before));
        let matched_element = positional.transpose()?.flatten();
        self.read_clock();
        let context = self.update_context(false, matched_element);
        let after = update.apply(before, &context)?;
        let filled =
            self.fill_timestamps(after.as_deref().unwrap_or(before), update.is_replacement());
        let after = match filled.or(after) {
            Some(after) => after,
            None if self.series().is_none() && update.rewrites(before, &context) => {
                before.to_owned()
            }
            None => return Ok(Some(MatchChange::Keep)),
        };
        let after = self.complete(after, Some(before))?;
        check_size(&after)?;
        if change.parsed.image == Image::After {
            self.outcomes.image_bytes = after.as_bytes().len();
        }
        let (diff, is_moved) = match (self.series(), MeasurementKey::parse(id.as_bytes())) {
            (Some(series), Some(key)) => (
                None,
                series.id_part(&after, key.record_id)? != id.as_bytes(),
            ),
            _ => {
                let rules = self.view.collection.as_ref().map(|it| &it.rules);
                let generated = rules.map(|it| it.generated_fields()).unwrap_or_default();
                let context = self.update_context(false, matched_element);
                (update.diff(before, &after, &context, &generated), false)
            }
        };
        let diff_bytes = diff
            .as_ref()
            .map_or(&[][..], |it| it.as_document().as_bytes());
        let delta = Delta::between(before.as_bytes(), diff_bytes, after.as_bytes());
        self.entry_bytes += delta.bytes() + diff_bytes.len();
        let after = (!is_moved).then(|| Contents::from(after.into_bytes()));
        self.view.write(id, before, after.as_ref())?;
        if let Some((own, after)) = self.own_writes.as_mut().zip(after) {
            own.note_update(self.view.collection.as_deref(), before, raw(&after)?);
            own.last_read_at = own.last_read_at.max(read_at);
            own.add(
                id,
                after,
                read_at.map_or(Origin::Pending, |_| Origin::Applied),
            );
        }
        Ok(Some(MatchChange::Update { delta, diff }))
    }

    /// The document with its empty timestamps filled in; `None` if it stays as it is. `is_whole`
    /// means that the client gave the document, rather than an update that computes it.
    fn fill_timestamps(&self, document: &RawDocument, is_whole: bool) -> Option<RawDocumentBuf> {
        match self.write.empty_timestamps {
            EmptyTimestamps::Keep => None,
            EmptyTimestamps::Fill if !is_whole => None,
            EmptyTimestamps::Fill | EmptyTimestamps::FillAlways => self.clock.fill(document),
        }
    }

    fn skip(&mut self, id: IdKey, document: Option<&[u8]>, read_at: Option<u64>) {
        let digest = document.map(|it| Digest::of_document(it, self.write.now_ms));
        self.entry_bytes += STEP_BYTES + id.as_bytes().len();
        self.steps.push(WriteStep::Skip {
            id,
            digest,
            read_at,
        });
    }

    /// The document that an upsert inserts.
    fn upserted(
        &mut self,
        parsed: &ParsedChange,
        update: &Update,
        upsert: &Upsert,
    ) -> Result<RawDocumentBuf, DocumentError> {
        if let Some(supplied) = &parsed.supplied {
            document::validate::document(supplied)?;
            return with_id_first(supplied);
        }
        self.read_clock();
        let context = self.update_context(true, None);
        update.upsert(&parsed.filter, upsert.generated_id.clone(), &context)
    }

    /// Adds an insert step. Apply checks uniqueness, so the `_id` is latched and looked up only if
    /// `is_read`: other statements may read the new document before it is applied.
    fn add_insert(&mut self, document: RawDocumentBuf, is_read: bool) -> Result<(), Halt> {
        let document = self.complete(document, None)?;
        check_size(&document)?;
        let mut is_recorded = false;
        if is_read && self.series().is_none() {
            let id = IdKey::of(id_of(&document)?);
            let is_new = self.view.read(&id)?.is_none();
            self.view.check_not_held(&id)?;
            let version = Contents::from(Slice::from(document.as_bytes()));
            // Even an insert that is expected to fail counts, because apply decides that.
            if let Some(own) = &mut self.own_writes {
                own.add(&id, version.clone(), Origin::Insert);
            }
            is_recorded = is_new && self.view.insert(id, version)?;
        } else if self.view.was_blocked()
            && let Some(id) = IdKey::of_document(document.as_bytes())
        {
            self.view.latch(&id)?;
            self.view.check_not_held(&id)?;
        }
        self.entry_bytes += STEP_BYTES + document.as_bytes().len();
        self.unrecorded_inserts.push(!is_recorded);
        self.steps.push(WriteStep::Insert(document));
        Ok(())
    }
}

fn with_id_first(document: &RawDocument) -> Result<RawDocumentBuf, DocumentError> {
    let mut ordered = RawDocumentBuf::new();
    ordered.append(bson::raw::cstr!("_id"), id_of(document)?);
    for element in document {
        let (name, value) = element?;
        if name != "_id" {
            ordered.append(name, value);
        }
    }
    Ok(ordered)
}

fn raw(stored: &[u8]) -> Result<&RawDocument, DocumentError> {
    Ok(RawDocument::from_bytes(stored)?)
}
