//! Evaluates a [`Command`]: a write of the server's own, which needs no search because it names its
//! documents, or a reservation of auto-increment values.

use bson::RawBson;
use document::{Collation, DocumentError};
use query_language::Context;
use query_language::filter::Filter;
use query_language::sort::SortSpec;
use query_language::update::Update;
use storage_engine::StorageFault;

use super::entry::Evaluator;
use super::outcomes::Outcomes;
use super::request::{Chain, ParsedChange, Targets, WriteHeader};
use super::view::View;
use super::{Evaluated, Evaluation, EvaluationOptions, Halt, Writer};
use crate::catalog::CollectionEntry;
use crate::command::{Command, Operation, Statement, WriteCommand};
use crate::reader::Reader;

impl Command {
    /// Whether the command must be passed to [`Writer::evaluate_command`] before it is proposed,
    /// from feature level 9 on.
    pub fn needs_evaluation(&self) -> bool {
        matches!(self, Command::Write(_) | Command::DrawNumbers { .. })
    }
}

impl Writer {
    /// Evaluates a command for which [`Command::needs_evaluation`] is true.
    pub fn evaluate_command(
        &mut self,
        command: &Command,
        reader: &Reader,
        options: EvaluationOptions<'_>,
    ) -> Result<Evaluation, StorageFault> {
        let (namespace, least, count) = match command {
            Command::Write(write) => {
                return self.evaluate(write.header(), reader, options, |it| write.add_to(it));
            }
            Command::DrawNumbers {
                namespace,
                least,
                count,
            } => (namespace, *least, *count),
            other => unreachable!("{} needs no evaluation", other.summary()),
        };
        let mut view = match self.begin_view(None, reader, options) {
            Ok(source) => View::new(source, namespace),
            Err(place) => return Ok(Evaluation::Held(place)),
        };
        match predict_draw(&mut view, least, count) {
            Err(Halt::Busy(latch)) => Ok(Evaluation::Busy(latch)),
            Err(Halt::Fault(fault)) => Err(fault),
            // A command that fails here is still proposed, and apply reports the error.
            Ok(()) | Err(Halt::Failed(_)) => Ok(Evaluation::Ready(Evaluated {
                command: command.clone(),
                outcomes: Outcomes::default(),
                writes: view.writes,
                unrecorded_inserts: Vec::new(),
                guards: Vec::new(),
                early_searches: Vec::new(),
                last_timestamp: None,
            })),
        }
    }
}

/// Predicts the auto-increment counter after a transaction's `DrawNumbers`, so that inserts
/// evaluated before it is applied continue after the reserved values.
fn predict_draw(view: &mut View<'_>, least: i64, count: u32) -> Result<(), Halt> {
    if let Some(collection) = view.collection.clone()
        && let Some(sequence) = &collection.rules.sequence
    {
        let first = view.next_number(collection.id, sequence)?.max(least);
        view.advance_sequence(sequence.after(first, count)?);
    }
    Ok(())
}

impl WriteCommand {
    fn last_read(&self) -> Option<usize> {
        let reads = |it: &Statement| !matches!(it.operation, Operation::Insert { .. });
        self.statements.iter().rposition(reads)
    }

    pub(crate) fn header(&self) -> WriteHeader {
        let statements = || self.statements.iter();
        let is_chained = self.statements.len() > 1 && self.last_read().is_some();
        let mut header = WriteHeader::new(self.namespace.clone(), &self.terms, self.now_ms);
        (header.session, header.ordered) = (self.session.clone(), self.ordered);
        header.lowest_id = statements().map(|it| it.statement_id).min().unwrap_or(0);
        header.chain = is_chained.then(|| Chain {
            stores_documents: statements()
                .any(|it| !matches!(it.operation, Operation::Delete { .. })),
            has_searches: false,
        });
        header
    }

    pub(crate) fn add_to(&self, evaluator: &mut Evaluator<'_>) -> Result<(), StorageFault> {
        let last_read = self.last_read();
        for (position, statement) in self.statements.iter().enumerate() {
            let id = statement.statement_id;
            if !evaluator.has_room() {
                break;
            }
            evaluator.expect_reads(last_read > Some(position));
            if evaluator.add_if_recorded(id) {
                continue;
            }
            if let Operation::Insert { document } = &statement.operation {
                evaluator.insert(id, document.clone())?;
                continue;
            }
            match self.parse(position, evaluator.collection().map(|it| &**it)) {
                Ok((change, targets)) => evaluator.change(id, &change, &targets)?,
                Err(error) => evaluator.fail(id, error.into())?,
            }
        }
        Ok(())
    }

    /// Parses the update or delete at `position`.
    pub(crate) fn parse(
        &self,
        position: usize,
        collection: Option<&CollectionEntry>,
    ) -> Result<(ParsedChange, Targets), DocumentError> {
        let (terms, statement) = (&self.terms, &self.statements[position]);
        let collation = match terms.collations.get(position) {
            Some(given) if !given.is_empty() => Collation::parse(given)?,
            _ => collection.and_then(|it| it.collation.clone()),
        };
        let context = Context::at(self.request_ms(), terms.seed_of(statement.statement_id))
            .with_constants(&terms.variables)
            .with_collation(collation.clone())
            .with_text(collection.and_then(|it| it.text_rules()));
        let (Operation::Update {
            filter,
            candidates,
            multi,
            image,
            ..
        }
        | Operation::Delete {
            filter,
            candidates,
            multi,
            image,
        }) = &statement.operation
        else {
            unreachable!("an insert needs no parsing");
        };
        let claim = terms.claims.as_ref();
        let claim = claim.and_then(|it| it.orders.get(position)?.as_ref());
        let sort = claim.map(|it| SortSpec::parse(&it.sort)).transpose()?;
        let parsed = Filter::parse_in(filter, &context)?;
        let mut change = ParsedChange {
            uncollated: match collection.is_some_and(|it| it.collation.is_some()) {
                true => ParsedChange::uncollated(filter, &parsed, &context)?,
                false => None,
            },
            filter: parsed,
            filter_bytes: 0,
            sort: sort.map(|it| it.with_collation(collation.as_ref())),
            collation,
            update: None,
            multi: *multi,
            is_upsert: claim.is_some_and(|it| it.needs_match),
            supplied: None,
            image: *image,
        };
        let mut targets = Targets {
            ids: candidates.clone(),
            is_searched: true,
            is_cut: claim.is_some_and(|it| !it.is_complete),
            ..Targets::default()
        };
        if let Operation::Update {
            update,
            array_filters,
            upsert,
            ..
        } = &statement.operation
        {
            let update = RawBson::as_raw_bson_ref(update);
            if let Some(series) = collection.and_then(|it| it.time_series()) {
                series.check_update(filter, update, *multi, upsert.is_some())?;
            }
            let constants = terms.constants.get(position).cloned().unwrap_or_default();
            let context = context.with_constants(&constants);
            change.update = Some(Update::parse_in(update, array_filters, &context)?);
            change.supplied = terms.supplied_in(&constants);
            change.is_upsert |= upsert.is_some();
            targets.upsert.clone_from(upsert);
        }
        Ok((change, targets))
    }
}
