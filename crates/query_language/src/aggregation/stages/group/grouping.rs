//! A parsed `$group`, and the groups that it holds in memory.

use bson::RawDocumentBuf;
use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::DocumentError;
use document::raw::{self, DocumentWriter};
use document::value_order::ValueOrder;

use super::fields::{Field, FieldValues, Input, Names};
use super::memo::{self, Memo};
use super::states::States;
use crate::aggregation::column_demand::ColumnDemand;
use crate::context::Context;
use crate::expression::bytes_of;
use crate::key_table::KeyTable;

/// The memory of a group beside its key, the content of its `_id`, and its accumulators.
pub(super) const GROUP_BYTES: usize = size_of::<RawBson>() + 32;

#[derive(Debug)]
pub(super) struct Grouping {
    pub id: Input,
    pub fields: Vec<Field>,
    /// The top-level fields that `id` and `fields` read.
    pub names: Names,
    /// Set if the stage accepts columnar input.
    pub demand: Option<ColumnDemand>,
    /// How keys are compared.
    pub order: ValueOrder,
    pub context: Context,
}

/// Groups, numbered in the order of their first documents.
pub(super) struct OpenGroups {
    pub keys: KeyTable,
    ids: Vec<RawBson>,
    /// The states of each output field.
    pub states: Vec<States>,
    /// The memory of `keys` and `ids`.
    key_bytes: usize,
    memo: Memo,
    /// The encoded key of the last lookup that missed. Its content is unspecified after a hit.
    pub key: Vec<u8>,
}

impl OpenGroups {
    pub fn new(grouping: &Grouping) -> OpenGroups {
        let states = grouping
            .fields
            .iter()
            .map(|it| States::new(&it.specification));
        OpenGroups {
            keys: KeyTable::default(),
            ids: Vec::new(),
            states: states.collect(),
            key_bytes: 0,
            memo: Memo::new(),
            key: Vec::new(),
        }
    }

    pub fn len(&self) -> usize {
        self.ids.len()
    }

    /// An estimate of the memory of all groups.
    pub fn bytes(&self) -> usize {
        self.key_bytes + self.states.iter().map(States::bytes).sum::<usize>()
    }

    /// An estimate of the memory of one group, without its key.
    pub fn bytes_of(&self, group: usize) -> usize {
        GROUP_BYTES
            + self
                .states
                .iter()
                .map(|it| it.bytes_of(group))
                .sum::<usize>()
    }

    /// The group with this `_id`.
    #[inline]
    pub fn find(&mut self, id: RawBsonRef<'_>, order: &ValueOrder) -> Option<usize> {
        let kept = memo::Key::of(id).filter(|_| self.ids.len() <= memo::GROUPS_MAX);
        if let Some(group) = kept.as_ref().and_then(|it| self.memo.group(it)) {
            return Some(group);
        }
        self.encode(id, order);
        let group = self.keys.find(&self.key)?;
        if let Some(kept) = kept {
            self.memo.keep(kept, group);
        }
        Some(group)
    }

    /// Encodes the key of this `_id` without looking it up.
    pub fn encode(&mut self, id: RawBsonRef<'_>, order: &ValueOrder) {
        self.key.clear();
        order.encode(id, &mut self.key);
    }

    /// Adds a group under the key of the last lookup, which must have missed.
    pub fn insert(
        &mut self,
        grouping: &Grouping,
        id: RawBsonRef<'_>,
    ) -> Result<usize, DocumentError> {
        for (field, states) in grouping.fields.iter().zip(&mut self.states) {
            states
                .begin(&field.specification, id)
                .map_err(as_group_error)?;
        }
        self.key_bytes += self.key.len() + bytes_of(id) + GROUP_BYTES;
        self.ids.push(raw::owned(id));
        Ok(self.keys.insert(&self.key))
    }

    /// Adds a document to its group.
    #[inline]
    pub fn feed(
        &mut self,
        grouping: &Grouping,
        group: usize,
        document: &RawDocument,
        found: &FieldValues<'_>,
    ) -> Result<(), DocumentError> {
        let mut fields = grouping.fields.iter().zip(&mut self.states);
        fields.try_for_each(|(field, states)| field.feed(document, found, states, group))
    }

    /// Ends a group and returns its document.
    pub fn take(&mut self, grouping: &Grouping, group: usize) -> RawDocumentBuf {
        let id = std::mem::replace(&mut self.ids[group], RawBson::Null);
        let id = id.as_raw_bson_ref();
        let mut out = DocumentWriter::with_capacity(32 * (1 + self.states.len()) + bytes_of(id));
        out.append("_id", id);
        for (field, states) in grouping.fields.iter().zip(&mut self.states) {
            out.append(&field.name, states.take(group).as_raw_bson_ref());
        }
        out.finish()
    }
}

/// Maps the errors for an invalid `n` to the single code that `$group` uses for them. Expressions
/// and window functions have several codes.
fn as_group_error(error: DocumentError) -> DocumentError {
    match error.kind.code() {
        5_787_902 | 5_787_903 | 5_787_908 => DocumentError::location(7_548_606, error.message),
        _ => error,
    }
}
