//! Auto-increment values in a transaction. Other clients share the counter, so a write may only
//! assign values that a log entry has reserved for it.
//!
//! The reservation before a write is an estimate: a filter can list more documents than the planner
//! has named, and an explicit value moves the counter. [`Transaction::overrun`] checks the result.

use document::Edition;
use storage_engine::StorageFault;

use super::{Executed, Transaction};
use crate::apply::{encode_next, read_next};
use crate::catalog::{CollectionEntry, Namespace};
use crate::command::{Command, Outline, StatementKind};
use crate::keyspace;
use crate::reader::ReadableState;

/// The remedies for a write that has assigned values beyond its reservation.
#[derive(Debug)]
pub struct Overrun {
    /// The first value after the reservation.
    pub end: i64,
    /// Reserves the missing values, unless they are too many. The write's result is valid if they
    /// begin at `end`.
    pub extension: Option<Command>,
    /// Otherwise, the reservation with which to execute the write again. It lies above the write's
    /// explicit values, so that they no longer move the counter.
    pub replacement: Command,
}

impl Transaction {
    /// The command that reserves the values a write may need from an auto-increment counter that
    /// other clients share; `None` if it needs none. Pass the reply to
    /// [`Transaction::use_numbers`].
    pub fn draw_numbers(
        &self,
        namespace: &Namespace,
        statements: impl Iterator<Item = Outline>,
    ) -> Result<Option<Command>, StorageFault> {
        let is_shared = |collection: &&std::sync::Arc<CollectionEntry>| {
            collection.rules.sequence.is_some() && self.view.is_of_snapshot(collection)
        };
        let collection = self.view.catalog().collection(namespace);
        let Some(collection) = collection.filter(is_shared) else {
            return Ok(None);
        };
        let storing = statements.filter(|it| it.kind != StatementKind::Delete);
        let numbers = storing.map(|it| it.candidates.max(1));
        let count = u32::try_from(numbers.sum::<usize>()).unwrap_or(u32::MAX);
        if count == 0 {
            return Ok(None);
        }
        let next = self.view.get_key(&keyspace::sequence_key(collection.id))?;
        Ok(Some(Command::DrawNumbers {
            namespace: namespace.clone(),
            least: next.map_or(Ok(i64::MIN), |next| read_next(&next))?,
            count,
        }))
    }

    /// Makes the transaction assign auto-increment values from the reserved value `first` on.
    pub fn use_numbers(&mut self, namespace: &Namespace, first: i64) {
        if let Some(collection) = self.view.catalog().collection(namespace) {
            let key = keyspace::sequence_key(collection.id);
            self.view.put(key, encode_next(first));
        }
    }

    /// Checks `executed`, the result of a write of about so many `statements`, against the `reserved`
    /// values that [`Transaction::use_numbers`] has begun. Call before [`Transaction::keep`].
    pub fn overrun(
        &self,
        namespace: &Namespace,
        statements: usize,
        executed: &Executed,
        reserved: u32,
    ) -> Result<Option<Overrun>, StorageFault> {
        let collection = self.view.catalog().collection(namespace);
        let Some((id, Some(sequence))) = collection.map(|it| (it.id, &it.rules.sequence)) else {
            return Ok(None);
        };
        let key = keyspace::sequence_key(id);
        let written = executed.effect.batch.iter().find(|(it, _)| *it == key);
        let (Some(first), Some((_, Some(next)))) = (self.view.get_key(&key)?, written) else {
            return Ok(None);
        };
        let (first, next) = (read_next(&first)?, read_next(next)?);
        let end = sequence.after(first, reserved).unwrap_or(i64::MAX);
        let documents = executed.written.documents.len();
        let last = if executed.edition >= Edition::Fourth {
            executed.last_number
        } else {
            // The frozen editions do not tell assigned from explicit values. But a single document
            // can only be assigned `first`.
            (documents.max(statements) > 1).then(|| next.saturating_sub(sequence.step))
        };
        let Some(last) = last.filter(|last| *last >= end) else {
            return Ok(None);
        };
        let draw = |least, count| Command::DrawNumbers {
            namespace: namespace.clone(),
            least,
            count,
        };
        let missing = last.abs_diff(end) / sequence.step.unsigned_abs() + 1;
        let needed = u32::try_from(documents + statements).unwrap_or(u32::MAX);
        Ok(Some(Overrun {
            end,
            extension: u32::try_from(missing).ok().map(|count| draw(end, count)),
            replacement: draw(next, needed),
        }))
    }
}
