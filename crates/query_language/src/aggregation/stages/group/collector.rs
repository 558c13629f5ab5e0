//! Reads the input of a `$group` as documents, columns or batches, and decides when to spill.

use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument};
use document::raw::DocumentWriter;
use document::{DocumentError, ErrorKind};

use super::grouping::{GROUP_BYTES, Grouping, OpenGroups};
use super::results::Results;
use super::states::OVERHEAD_BYTES_MAX;
use crate::aggregation::accumulated_field::check_memory;
use crate::aggregation::batch_stage::Output;
use crate::aggregation::borrowed::FieldSelection;
use crate::aggregation::column_demand::Followers;
use crate::aggregation::stage::Sink;
use crate::batch::{Distinct, Vector};
use crate::context::DocumentStream;
use crate::expression::Value;
use crate::interruption;
use crate::resources::{MemoryShare, Need};
use crate::spill::DocumentSorter;

/// A value may be kept together with its key, which can be twice as long.
const COPIES_MAX: usize = 3;

/// The groups while the input is being read.
pub(super) struct Collector {
    grouping: Arc<Grouping>,
    /// The fields to keep when a document is spilled.
    keeping: FieldSelection,
    held: OpenGroups,
    /// The group of the last document.
    last: usize,
    bytes_max: usize,
    share: MemoryShare,
    /// Whether memory is exhausted. From then on only the dominant group grows in memory.
    is_full: bool,
    dominant_key: Option<Vec<u8>>,
    away: Option<DocumentSorter>,
}

impl Collector {
    pub fn new(grouping: Arc<Grouping>, keeping: FieldSelection) -> Collector {
        let resources = grouping.context.resources();
        let bytes_max = resources.bytes_max();
        // The groups in memory may grow by an eighth of the limit after spilling has begun.
        let mut share = resources.share_of(bytes_max + bytes_max / 8);
        if resources.disk().is_some() {
            share = share.with_need(Need::MaySpill);
        }
        Collector {
            held: OpenGroups::new(&grouping),
            grouping,
            keeping,
            last: 0,
            bytes_max,
            share,
            is_full: false,
            dominant_key: None,
            away: None,
        }
    }

    /// Whether the group of the last document is certain to be in memory.
    pub fn takes_followers(&self) -> bool {
        self.away.is_none()
    }

    /// Adds columns to the group of the last document.
    pub fn push_followers(&mut self, followers: &Followers<'_>) -> Result<(), DocumentError> {
        let grouping = &*self.grouping;
        let demand = grouping.demand.as_ref().expect("the lender was given one");
        for (field, states) in grouping.fields.iter().zip(&mut self.held.states) {
            field.feed_followers(followers, (demand, &grouping.names), states, self.last)?;
        }
        Ok(())
    }

    /// Adds a batch. Returns false, and adds nothing, unless it is certain to fit in memory: only
    /// documents can be spilled.
    pub fn push_batch(&mut self, batch: &Output) -> Result<bool, DocumentError> {
        if batch.rows == 0 {
            return Ok(true);
        }
        let (grouping, rows) = (&*self.grouping, batch.rows);
        let (keys, arguments) = batch
            .values
            .split_at(batch.values.len() - grouping.fields.len());
        let distinct = Distinct::of(keys.iter().map(AsRef::as_ref), rows);
        let firsts = distinct.as_ref().map(|it| &it.firsts[..]);
        let bytes = self.held.bytes() + growth_max(grouping, (keys, arguments), rows, firsts);
        if self.away.is_some() || bytes > self.bytes_max || !self.share.hold(bytes) {
            self.share.hold(self.held.bytes());
            return Ok(false);
        }
        interruption::count(rows * batch.values.len() / 4)?;

        let mut group_of = |row: usize| {
            let mut object = None;
            let id = id_of(grouping, keys, row, &mut object);
            let found = self.held.find(id, &grouping.order);
            let group = found.map_or_else(|| self.held.insert(grouping, id), Ok)?;
            Ok::<_, DocumentError>(group as u32)
        };
        let groups: Vec<u32> = match distinct {
            Some(Distinct {
                firsts,
                mut numbers,
            }) => {
                let groups = firsts.into_iter().map(|row| group_of(row as usize));
                let groups: Vec<u32> = groups.collect::<Result<_, _>>()?;
                numbers.iter_mut().for_each(|it| *it = groups[*it as usize]);
                numbers
            }
            None => (0..rows).map(group_of).collect::<Result<_, _>>()?,
        };
        for (states, values) in self.held.states.iter_mut().zip(arguments) {
            states.add_vector(&groups, values)?;
        }
        self.share.hold(self.held.bytes());
        self.share.cover().map(|()| true)
    }
}

/// The `_id` of a row, from the values of [`super::fields::Input::parts`].
#[inline]
fn id_of<'a>(
    grouping: &Grouping,
    keys: &'a [Arc<Vector>],
    row: usize,
    object: &'a mut Option<bson::RawDocumentBuf>,
) -> RawBsonRef<'a> {
    let Some(fields) = grouping.id.expression.as_object() else {
        return keys[0].get(row).unwrap_or(RawBsonRef::Null);
    };
    let mut out = DocumentWriter::with_capacity(128);
    for ((name, _), key) in fields.iter().zip(keys) {
        // As in `Input::of`, the only field of a key is null rather than missing.
        if let Some(value) = key
            .get(row)
            .or((fields.len() == 1).then_some(RawBsonRef::Null))
        {
            out.append(name, value);
        }
    }
    RawBsonRef::Document(object.insert(out.finish()))
}

/// An upper bound on the memory that a batch adds. Only the rows `firsts` can begin a group.
fn growth_max(
    grouping: &Grouping,
    (keys, arguments): (&[Arc<Vector>], &[Arc<Vector>]),
    rows: usize,
    firsts: Option<&[u32]>,
) -> usize {
    let groups = firsts.map_or(rows, <[u32]>::len);
    let in_firsts = |values: &Vector| match firsts {
        Some(firsts) => firsts
            .iter()
            .map(|it| values.value_bytes(*it as usize))
            .sum(),
        None => values.expanded_bytes(rows),
    };
    let names = grouping.id.expression.as_object().into_iter().flatten();
    let name_bytes: usize = names.map(|(name, _)| name.len() + 8).sum();
    let key_bytes = groups * name_bytes + keys.iter().map(|it| in_firsts(it)).sum::<usize>();
    let kept = grouping
        .fields
        .iter()
        .zip(arguments)
        .map(|(field, values)| match field.specification.name() {
            _ if !field.specification.grows() => 0,
            "$first" => in_firsts(values),
            "$last" | "$max" | "$min" => values.expanded_bytes(rows),
            _ => COPIES_MAX * values.expanded_bytes(rows) + rows * OVERHEAD_BYTES_MAX,
        });
    let fixed = GROUP_BYTES + arguments.len() * OVERHEAD_BYTES_MAX;
    groups * fixed + COPIES_MAX * key_bytes + kept.sum::<usize>()
}

impl Sink for Collector {
    fn push(&mut self, document: &RawDocument) -> Result<(), DocumentError> {
        let (grouping, held, bytes_max) = (&*self.grouping, &mut self.held, self.bytes_max);
        let found = grouping.names.find(document);
        let id = grouping.id.of(document, &found)?;
        let id = id.as_ref().map_or(RawBsonRef::Null, Value::as_ref);
        let group = if self.is_full {
            held.encode(id, &grouping.order);
            if self.dominant_key.as_ref() == Some(&held.key) {
                held.find(id, &grouping.order)
            } else {
                None
            }
        } else {
            held.find(id, &grouping.order)
        };
        let group = if let Some(group) = group {
            group
        } else if let Some(away) = &mut self.away {
            // Once a document of a group is spilled, all its later documents are too.
            return away.push(held.key.clone(), self.keeping.copy(document));
        } else {
            held.insert(grouping, id)?
        };
        self.last = group;
        held.feed(grouping, group, document, &found)?;
        let bytes = held.bytes();
        if bytes > bytes_max {
            check_memory("$group", held.bytes_of(group), bytes_max)?;
        }
        if !self.is_full && !self.share.hold(bytes) {
            self.is_full = true;
            self.dominant_key = (held.bytes_of(group) > bytes / 2).then(|| grouping.order.key(id));
        }
        let resources = grouping.context.resources();
        if self.dominant_key.is_some() && resources.disk().is_some() {
            self.share.require(bytes)?;
        } else {
            self.share.cover()?;
        }
        if self.away.is_none() && (self.is_full || bytes > bytes_max) {
            if resources.disk().is_none() {
                if held.len() == 1 {
                    check_memory("$group", bytes, bytes_max)?;
                }
                return Err(memory_limit_error());
            }
            self.away = Some(DocumentSorter::with_memory(None, resources, bytes_max / 4));
        }
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<DocumentStream, DocumentError> {
        let away = self.away.map(|away| away.finish_keyed()).transpose()?;
        let results = Results::new(self.grouping, self.held, away, self.share)?;
        Ok(Box::new(results))
    }
}

fn memory_limit_error() -> DocumentError {
    DocumentError::new(
        ErrorKind::QueryExceededMemoryLimitNoDiskUseAllowed,
        "Exceeded memory limit for $group, but didn't allow external sort. Pass allowDiskUse:true to opt in.",
    )
}
