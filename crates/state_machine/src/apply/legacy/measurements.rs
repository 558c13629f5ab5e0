//! Statements on a time series collection. They identify measurements by [`Candidate`], not by
//! `_id`.
//!
//! An update of the meta value moves a measurement to another key. A `multi` statement therefore
//! reports the candidates that it did not find, and the planner searches for them again.

use bson::{RawBson, RawDocument};
use document::DocumentError;
use query_language::Context;
use query_language::filter::Filter;
use query_language::update::{Update, UpdateContext};

use crate::apply::overlay::Overlay;
use crate::apply::{OrFault, Stop, documents, measurements};
use crate::catalog::CollectionEntry;
use crate::catalog::time_series::{Candidate, TimeSeries};
use crate::command::{Image, Operation};
use crate::keyspace;
use crate::reply::StatementResult;

/// The collection that a statement writes, and the context of its expressions.
pub(super) struct Target<'a> {
    pub collection: &'a CollectionEntry,
    pub series: &'a TimeSeries,
    pub context: &'a Context,
    pub now_ms: i64,
}

/// A candidate that still matches.
struct Match<'a> {
    key: Vec<u8>,
    document: &'a RawDocument,
}

impl Target<'_> {
    pub(super) fn run(
        &self,
        overlay: &mut Overlay<'_>,
        operation: Operation,
    ) -> Result<StatementResult, Stop> {
        match operation {
            Operation::Insert { document } => {
                measurements::insert(overlay, self.collection, self.series, &document)?;
                Ok(StatementResult::Inserted)
            }
            // The planner assumed that the filter's `_id`s are storage keys, and did not search.
            // They are not keys in a time series, so the statement must be planned again.
            Operation::Delete { candidates, .. } if candidates.is_empty() => {
                Ok(StatementResult::Stale)
            }
            Operation::Delete {
                filter,
                candidates,
                multi,
                image,
            } => {
                let filter = self.parse_filter(overlay, &filter)?;
                self.delete(overlay, &filter, &candidates, multi, image)
            }
            Operation::Update {
                filter,
                update,
                array_filters,
                candidates,
                multi,
                upsert,
                image: _,
            } => {
                let (parsed, update) = (
                    self.parse_filter(overlay, &filter)?,
                    update.as_raw_bson_ref(),
                );
                self.series
                    .check_update(&filter, update, multi, upsert.is_some())?;
                let parse = || Update::parse_in(update, &array_filters, self.context);
                let update = overlay.budget.evaluate(0, parse)?;
                self.update(overlay, &parsed, &update, &candidates)
            }
        }
    }

    fn parse_filter(&self, overlay: &Overlay<'_>, filter: &RawDocument) -> Result<Filter, Stop> {
        let parse = || Filter::parse_in(filter, &self.context.clone().without_random());
        Ok(overlay.budget.evaluate(0, parse)?)
    }

    fn delete(
        &self,
        overlay: &mut Overlay<'_>,
        filter: &Filter,
        candidates: &[RawBson],
        multi: bool,
        image: Image,
    ) -> Result<StatementResult, Stop> {
        let (mut n, mut removed) = (0, None);
        let remaining = self.each_match(overlay, filter, candidates, |overlay, found| {
            documents::remove(overlay, self.collection, &found.key, found.document)?;
            n += 1;
            removed = (image == Image::Before).then(|| found.document.to_owned());
            Ok(multi)
        })?;
        let done = StatementResult::Deleted { n, image: removed };
        Ok(if multi {
            suspended(done, remaining)
        } else if n == 0 && !remaining.is_empty() {
            StatementResult::Stale
        } else {
            done
        })
    }

    fn update(
        &self,
        overlay: &mut Overlay<'_>,
        filter: &Filter,
        update: &Update,
        candidates: &[RawBson],
    ) -> Result<StatementResult, Stop> {
        let (mut matched, mut modified) = (0, 0);
        let remaining = self.each_match(overlay, filter, candidates, |overlay, found| {
            matched += 1;
            let before = found.document;
            let after = overlay.budget.evaluate(before.as_bytes().len(), || {
                let positional = update.is_positional().then_some(before);
                let context = UpdateContext {
                    now_ms: self.now_ms,
                    timestamps: None,
                    inserting: false,
                    matched_element: positional.and_then(|it| filter.matched_element(it)),
                };
                update.apply(before, &context)
            })?;
            if let Some(after) = after {
                let (collection, series) = (self.collection, self.series);
                measurements::replace(overlay, collection, series, &found.key, before, after)?;
                modified += 1;
            }
            Ok(true)
        })?;
        let done = StatementResult::Updated {
            matched,
            modified,
            upserted: None,
            image: None,
        };
        Ok(suspended(done, remaining))
    }

    /// Calls `write` for each candidate that still matches, until `write` returns false or the
    /// entry's work budget is spent. Returns the candidates that have vanished, and those that were
    /// not reached within the budget.
    fn each_match(
        &self,
        overlay: &mut Overlay<'_>,
        filter: &Filter,
        candidates: &[RawBson],
        mut write: impl FnMut(&mut Overlay<'_>, Match<'_>) -> Result<bool, Stop>,
    ) -> Result<Vec<RawBson>, Stop> {
        let mut remaining = Vec::new();
        for (position, candidate) in candidates.iter().enumerate() {
            if position > 0 && overlay.budget.stops_documents() {
                remaining.extend_from_slice(&candidates[position..]);
                break;
            }
            let Candidate::At(named) = Candidate::parse(candidate.as_raw_bson_ref()) else {
                continue;
            };
            let key = keyspace::document_key_from_id_part(self.collection.id, &named.encode());
            let Some(stored) = overlay.get(&key).or_fault()? else {
                remaining.push(Candidate::Vanished(named.record_id).encode());
                continue;
            };
            let document = RawDocument::from_bytes(&stored).map_err(DocumentError::from)?;
            let found = Match { key, document };
            let matches = || filter.try_matches(document);
            if overlay.budget.evaluate(stored.len(), matches)? && !write(overlay, found)? {
                break;
            }
        }
        Ok(remaining)
    }
}

fn suspended(done: StatementResult, remaining: Vec<RawBson>) -> StatementResult {
    if remaining.is_empty() {
        return done;
    }
    StatementResult::Suspended {
        done: Box::new(done),
        remaining,
    }
}
