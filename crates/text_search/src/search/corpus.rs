//! The corpus of a search: the documents of all its parts. Every statistic here excludes the removed
//! documents, which makes scores independent of an index's history.

use std::cell::Cell;

use document::{DocumentError, ErrorKind};
use search_segments::{Field, Part, Postings, Totals};

use super::Source;
use crate::analysis::AnalysisBudget;
use crate::definition::Definition;
use crate::definition::scope::{DESCENDANTS, VISIBLE_NAME_MIN};
use crate::syntax::{Result, invalid};

/// The work between two calls of `stop`, in units of about one posting.
const POLL_INTERVAL: usize = 1 << 15;

/// A vector with one entry for each part of the search.
pub(super) type PerPart<T> = Vec<T>;

#[derive(Clone, Copy)]
pub(super) struct Corpus<'a> {
    /// That of the current scope, whose fields are the only visible ones.
    pub definition: &'a Definition,
    pub parts: &'a [Part],
    pub source: &'a Source<'a>,
    work_until_poll: &'a Cell<usize>,
}

/// A text field in each part, and its statistics summed over all parts.
pub(super) struct FieldStatistics<'a> {
    pub fields: PerPart<Option<Field<'a>>>,
    pub totals: Totals,
}

/// A term's postings in each part, and its document frequency over all parts.
pub(super) struct TermStatistics<'a> {
    pub postings: PerPart<Option<Postings<'a>>>,
    pub documents: u64,
}

impl<'a> Corpus<'a> {
    pub fn new(source: &'a Source<'a>, work_until_poll: &'a Cell<usize>) -> Corpus<'a> {
        Corpus {
            definition: source.definition,
            parts: source.parts,
            source,
            work_until_poll,
        }
    }

    /// Records `work` units of work and periodically calls `stop`. Fails if that returns true.
    #[inline]
    pub fn poll(&self, work: usize) -> Result<()> {
        let left = self.work_until_poll.get().checked_sub(work);
        self.work_until_poll.set(left.unwrap_or(POLL_INTERVAL));
        if left.is_none() && (self.source.stop)() {
            return Err(DocumentError::new(
                ErrorKind::Interrupted,
                "the search was interrupted",
            ));
        }
        Ok(())
    }

    /// Runs an analysis of query text, and records its work. Fails if it was cut short.
    pub fn analyze<T>(&self, budget: &AnalysisBudget, run: impl FnOnce() -> T) -> Result<T> {
        let (before, result) = (budget.steps(), run());
        self.poll(budget.steps() - before)?;
        if budget.is_exceeded() {
            return Err(invalid(
                "the query's text exceeds the limits of a custom analyzer",
            ));
        }
        Ok(result)
    }

    /// The field with this [`crate::value::Kind::field_name`] in each part.
    pub fn fields(&self, name: &str) -> PerPart<Option<Field<'a>>> {
        (self.source.reads)(name);
        if name < VISIBLE_NAME_MIN {
            return vec![None; self.parts.len()];
        }
        self.stored_fields(name)
    }

    /// The field [`DESCENDANTS`] in each part.
    pub fn descendants(&self) -> PerPart<Option<Field<'a>>> {
        self.stored_fields(DESCENDANTS)
    }

    pub fn check_in_scope(&self, path: &str) -> Result<()> {
        let prefix = &self.definition.scope.path_prefix;
        if !path.starts_with(prefix) {
            return Err(invalid(format!(
                "Path '{path}' must start with '{prefix}' inside this embeddedDocument"
            )));
        }
        Ok(())
    }

    fn stored_fields(&self, name: &str) -> PerPart<Option<Field<'a>>> {
        let name = &self.definition.scope.stored_name(name);
        self.parts
            .iter()
            .map(|it| it.segment().field(name))
            .collect()
    }

    /// Visits each part's fields whose names start with `prefix`.
    pub fn each_field_under(
        &self,
        prefix: &str,
        mut visit: impl FnMut(usize, &str, Field<'a>) -> Result<()>,
    ) -> Result<()> {
        (self.source.reads)(prefix);
        let scope = &self.definition.scope;
        let first = scope.stored_name(prefix.max(VISIBLE_NAME_MIN));
        for (at, part) in self.parts.iter().enumerate() {
            let mut fields = part.segment().fields_from(&first);
            while let Some((name, field)) = fields.current()
                && let Some(name) = name.strip_prefix(&scope.name_prefix)
                && name.starts_with(prefix)
            {
                self.poll(16 + name.len())?;
                visit(at, name, field)?;
                fields.advance();
            }
        }
        Ok(())
    }

    pub fn field(&self, name: &str) -> Result<FieldStatistics<'a>> {
        let (fields, mut totals) = (self.fields(name), Totals::default());
        for (part, field) in self.parts.iter().zip(&fields) {
            self.poll(64)?;
            totals.add(field.map(|it| part.totals(&it)).unwrap_or_default());
        }
        Ok(FieldStatistics { fields, totals })
    }

    pub fn term(&self, field: &FieldStatistics<'a>, term: &str) -> Result<TermStatistics<'a>> {
        let mut statistics = TermStatistics {
            postings: Vec::with_capacity(self.parts.len()),
            documents: 0,
        };
        for (part, field) in self.parts.iter().zip(&field.fields) {
            let postings = field.and_then(|it| it.postings(term.as_bytes()));
            let count = postings.as_ref().map_or(0, |it| part.count(it));
            self.poll(64 + count as usize)?;
            statistics.postings.push(postings);
            statistics.documents += u64::from(count);
        }
        Ok(statistics)
    }
}
