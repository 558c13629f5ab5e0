//! `$group`: one document per distinct key, with accumulators over the documents of the group.
//!
//! Keys are compared by value (`1` and `1.0` are one group), and the first key seen becomes the
//! group's `_id`. Groups are returned in key order.
//!
//! When memory is full the stage spills, if it has spill space: the groups in memory may still grow
//! a little, and the documents of other groups go to an external sort by key. The output merges
//! both in key order. Each group must eventually fit in memory, so a dominant group, one that holds
//! more than half of the stage's memory, is never spilled: the stage waits if the memory pool is
//! full, and fails if the group exceeds the limit.

mod fields;
mod memo;

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use bson::{Bson, RawDocumentBuf};
use document::number::Numeric;
use document::path::Path;
use document::raw::{self, DocumentWriter};
use document::value_order::ValueOrder;
use document::{DocumentError, ErrorKind};

use crate::accumulators::Accumulator;
use crate::aggregation::accumulated_field::{AccumulatedField, check_memory};
use crate::aggregation::borrowed::{BorrowedDocuments, FieldSelection};
use crate::aggregation::column_demand::{ColumnDemand, Followers};
use crate::aggregation::group_ends::GroupEnds;
use crate::aggregation::needs::Needs;
use crate::aggregation::stage::{CountShape, RunStage, Sink, Stage, blocking, stoppable};
use crate::context::{Context, DocumentStream};
use crate::expression::{Expression, Scope, Value};
use crate::key_table::KeyTable;
use crate::resources::{MemoryShare, Need};
use crate::spill::{DocumentSorter, KeyedDocument, KeyedStream};
use fields::{Field, FieldValues, Input, Names};
use memo::Memo;

#[derive(Debug, Clone)]
pub(super) struct Group {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    id: Input,
    fields: Vec<Field>,
    /// The top-level fields that `id` and `fields` read.
    names: Names,
    /// Set if the stage accepts columnar input.
    demand: Option<ColumnDemand>,
    /// How keys are compared.
    order: ValueOrder,
    context: Context,
}

struct Entry {
    id: RawBson,
    accumulators: Vec<Box<dyn Accumulator>>,
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let RawBsonRef::Document(specification) = argument else {
        return Err(DocumentError::location(
            15947,
            "a group's fields must be specified in an object",
        ));
    };
    Ok(Stage::Other(Box::new(Group::parse(
        specification,
        context,
    )?)))
}

/// Rejects an `_id` such as `{a: 1}`, which looks like a projection but would put all documents
/// into one group.
fn check_id(id: RawBsonRef<'_>) -> Result<(), DocumentError> {
    let fields = id.as_document().into_iter().flat_map(raw::elements);
    for field in fields.take_while(|field| !field.name.starts_with('$')) {
        if field.value().as_bool().is_some() || Numeric::of(field.value()).is_some() {
            return Err(DocumentError::location(
                17390,
                "$group does not support inclusion-style expressions",
            ));
        }
    }
    Ok(())
}

/// Maps the errors for an invalid `n` to the single code that `$group` uses for them. Expressions
/// and window functions have several codes.
fn as_group_error(error: DocumentError) -> DocumentError {
    match error.kind.code() {
        5_787_902 | 5_787_903 | 5_787_908 => DocumentError::location(7_548_606, error.message),
        _ => error,
    }
}

impl Group {
    pub fn parse(specification: &RawDocument, context: &Context) -> Result<Group, DocumentError> {
        Group::read(None, specification, context)
    }

    /// Groups by `id`, which is given separately from the output fields.
    pub fn parse_by(
        id: Expression,
        output: &RawDocument,
        context: &Context,
    ) -> Result<Group, DocumentError> {
        Group::read(Some(id), output, context)
    }

    fn read(
        id: Option<Expression>,
        specification: &RawDocument,
        context: &Context,
    ) -> Result<Group, DocumentError> {
        let scope = Scope::new(context);
        let mut names = Names::default();
        let mut id = id.map(|id| Input::new(id, &mut names));
        let (mut fields, mut demand) = (Vec::new(), None);
        for field in raw::elements(specification) {
            if field.name == "_id" {
                if id.is_some() {
                    return Err(DocumentError::location(
                        15948,
                        "a group's _id may only be specified once",
                    ));
                }
                if context.is_strict() {
                    check_id(field.value())?;
                }
                let expression = Expression::parse(field.value(), context)?;
                id = Some(Input::new(expression, &mut names));
                demand = ColumnDemand::of_key(field.value());
                continue;
            }
            let accumulator = AccumulatedField::parse(field.name, field.value(), &scope)?;
            fields.push(Field::new(field.name, accumulator, &mut names));
        }
        let id = id.ok_or_else(|| {
            DocumentError::location(15955, "a group specification must include an _id")
        })?;
        let demand = demand.and_then(|mut demand| {
            let added = fields
                .iter()
                .try_for_each(|it| it.add_to(&mut demand, &names));
            added.map(|()| demand)
        });
        Ok(Group {
            inner: Arc::new(Inner {
                id,
                fields,
                names,
                demand,
                order: context.value_order(),
                context: context.clone(),
            }),
        })
    }
}

impl RunStage for Group {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        self.run_borrowed(input.into())
    }

    fn run_borrowed(&self, input: BorrowedDocuments) -> DocumentStream {
        let inner = Arc::clone(&self.inner);
        blocking(input, move |mut input| {
            let mut collector = Box::new(Collector::new(inner, input.keeping()));
            while let Some(document) = input.lend() {
                collector.push(document?)?;
                // Columns are added to the last document's group, which may not be in memory once
                // spilling has begun.
                if collector.away.is_none()
                    && let Some(followers) = input.followers()
                {
                    collector.push_followers(&followers)?;
                }
            }
            collector.finish()
        })
    }

    fn sink(&self) -> Option<Box<dyn Sink>> {
        let inner = Arc::clone(&self.inner);
        Some(Box::new(Collector::new(inner, FieldSelection::default())))
    }

    fn needs(&self, _: Needs) -> Needs {
        let mut fields = BTreeSet::new();
        let mut accumulators = self.inner.fields.iter().map(|field| &field.specification);
        let known = self.inner.id.expression.add_needs(&mut fields)
            && accumulators.all(|accumulator| accumulator.add_needs(&mut fields));
        known.then_some(fields)
    }

    fn needed_paths(&self, _: Needs) -> Needs {
        let mut paths = BTreeSet::new();
        let mut accumulators = self.inner.fields.iter().map(|field| &field.specification);
        let known = self.inner.id.expression.add_paths(&mut paths)
            && accumulators.all(|accumulator| accumulator.add_paths(&mut paths));
        known.then_some(paths)
    }

    fn needs_order(&self, _: bool) -> bool {
        let mut accumulators = self.inner.fields.iter().map(|field| &field.specification);
        accumulators.any(AccumulatedField::needs_order)
    }

    fn key_origin(&self, path: &str) -> Option<String> {
        let mut names = path.split('.');
        let mut key = Some(&self.inner.id.expression).filter(|_| names.next() == Some("_id"))?;
        for name in names {
            let mut given = key.as_object()?.iter().filter(|it| it.0 == name);
            key = &given.next().filter(|_| given.next().is_none())?.1;
        }
        let origin = key.as_path()?.join(".");
        (!Path::parse(origin.as_str()).has_positions()).then_some(origin)
    }

    fn needs_of_repeats(&self, varying: &BTreeSet<String>) -> Needs {
        let mut fields = BTreeSet::new();
        let is_same_group =
            self.inner.id.expression.add_needs(&mut fields) && fields.is_disjoint(varying);
        let is_done =
            |it: &AccumulatedField| it.name() == "$first" && it.argument().as_path().is_some();
        let mut all = self.inner.fields.iter().map(|field| &field.specification);
        let is_less = is_same_group && all.clone().any(is_done);
        (is_less && all.all(|it| is_done(it) || it.add_needs(&mut fields))).then_some(fields)
    }

    fn group_ends(&self) -> Option<GroupEnds> {
        let fields = self.inner.fields.iter().map(|field| &field.specification);
        GroupEnds::of(&self.inner.id.expression, fields)
    }

    fn column_demand(&self) -> Option<ColumnDemand> {
        self.inner.demand.clone()
    }

    fn count_shape(&self) -> Option<CountShape> {
        let id = self.inner.id.expression.as_constant()?;
        match &self.inner.fields[..] {
            [field] if field.specification.counts() => Some(CountShape {
                id: Some(Bson::try_from(id.clone()).ok()?),
                field: field.name.clone(),
            }),
            _ => None,
        }
    }
}

/// The groups while the input is being read.
struct Collector {
    inner: Arc<Inner>,
    /// The fields to keep when a document is spilled.
    keeping: FieldSelection,
    held: OpenGroups,
    bytes: usize,
    bytes_max: usize,
    share: MemoryShare,
    /// Whether memory is exhausted. From then on only the dominant group grows in memory.
    is_full: bool,
    dominant_key: Option<Vec<u8>>,
    away: Option<DocumentSorter>,
}

impl Collector {
    fn new(inner: Arc<Inner>, keeping: FieldSelection) -> Collector {
        let resources = inner.context.resources();
        let bytes_max = resources.bytes_max();
        // The groups in memory may grow by an eighth of the limit after spilling has begun.
        let mut share = resources.share_of(bytes_max + bytes_max / 8);
        if resources.disk().is_some() {
            share = share.with_need(Need::MaySpill);
        }
        Collector {
            inner,
            keeping,
            held: OpenGroups::new(),
            bytes: 0,
            bytes_max,
            share,
            is_full: false,
            dominant_key: None,
            away: None,
        }
    }

    fn push_followers(&mut self, followers: &Followers<'_>) -> Result<(), DocumentError> {
        let inner = &*self.inner;
        let demand = inner.demand.as_ref().expect("the lender was given one");
        let accumulators = &mut self.held.entries[self.held.last].accumulators;
        for (field, accumulator) in inner.fields.iter().zip(accumulators) {
            field.feed_followers(followers, (demand, &inner.names), accumulator.as_mut())?;
        }
        Ok(())
    }
}

impl Sink for Collector {
    fn push(&mut self, document: &RawDocument) -> Result<(), DocumentError> {
        let (inner, held, bytes_max) = (&*self.inner, &mut self.held, self.bytes_max);
        let found = inner.names.find(document);
        let id = inner.id.of(document, &found)?;
        let id = id.as_ref().map_or(RawBsonRef::Null, Value::as_ref);
        let entry = if self.is_full {
            held.encode(id, &inner.order);
            if self.dominant_key.as_ref() == Some(&held.key) {
                held.find(id, &inner.order)
            } else {
                None
            }
        } else {
            held.find(id, &inner.order)
        };
        let entry = if let Some(entry) = entry {
            entry
        } else if let Some(away) = &mut self.away {
            // Once a document of a group is spilled, all its later documents are too.
            return away.push(held.key.clone(), self.keeping.copy(document));
        } else {
            let entry = inner.begin(id)?;
            self.bytes += 2 * held.key.len() + entry_bytes(&entry);
            held.insert(entry)
        };
        let bytes = inner.feed(entry, document, &found, self.bytes)?;
        self.bytes = bytes;
        if bytes > bytes_max {
            check_memory("$group", entry_bytes(entry), bytes_max)?;
        }
        if !self.is_full && !self.share.hold(bytes) {
            self.is_full = true;
            self.dominant_key = (entry_bytes(entry) > bytes / 2).then(|| inner.order.key(id));
        }
        if self.dominant_key.is_some() && inner.context.resources().disk().is_some() {
            self.share.require(bytes)?;
        } else {
            self.share.cover()?;
        }
        if self.away.is_none() && (self.is_full || bytes > bytes_max) {
            let resources = inner.context.resources();
            if resources.disk().is_none() {
                if held.entries.len() == 1 {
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
        let groups = Groups::new(self.inner, self.held, away, self.share)?;
        Ok(Box::new(groups))
    }
}

impl Inner {
    fn begin(&self, id: RawBsonRef<'_>) -> Result<Entry, DocumentError> {
        let accumulators = self
            .fields
            .iter()
            .map(|field| field.specification.start(id).map_err(as_group_error));
        Ok(Entry {
            id: raw::owned(id),
            accumulators: accumulators.collect::<Result<_, _>>()?,
        })
    }

    /// Adds a document to its group, and returns `bytes` adjusted by the group's growth.
    fn feed(
        &self,
        entry: &mut Entry,
        document: &RawDocument,
        found: &FieldValues<'_>,
        mut bytes: usize,
    ) -> Result<usize, DocumentError> {
        for (field, accumulator) in self.fields.iter().zip(&mut entry.accumulators) {
            let growth = field.feed(document, found, accumulator.as_mut())?;
            bytes = growth.added_to(bytes);
        }
        Ok(bytes)
    }

    fn output(&self, entry: Entry) -> Result<RawDocumentBuf, DocumentError> {
        let mut out = DocumentWriter::with_capacity(64);
        out.append("_id", entry.id.as_raw_bson_ref());
        for (field, accumulator) in self.fields.iter().zip(entry.accumulators) {
            out.append(&field.name, accumulator.finish().as_raw_bson_ref());
        }
        Ok(out.finish())
    }
}

fn memory_limit_error() -> DocumentError {
    DocumentError::new(
        ErrorKind::QueryExceededMemoryLimitNoDiskUseAllowed,
        "Exceeded memory limit for $group, but didn't allow external sort. Pass allowDiskUse:true to opt in.",
    )
}

/// The groups in memory.
struct OpenGroups {
    /// Maps a key to its index in `entries`.
    places: KeyTable,
    entries: Vec<Entry>,
    memo: Memo,
    /// The index of the entry that was last found or inserted.
    last: usize,
    /// The encoded key of the last lookup that missed. Its content is unspecified after a hit.
    key: Vec<u8>,
}

impl OpenGroups {
    fn new() -> OpenGroups {
        OpenGroups {
            places: KeyTable::default(),
            entries: Vec::new(),
            memo: Memo::new(),
            last: 0,
            key: Vec::new(),
        }
    }

    /// The entry of the group with this `_id`.
    fn find(&mut self, id: RawBsonRef<'_>, order: &ValueOrder) -> Option<&mut Entry> {
        let kept = memo::Key::of(id);
        if let Some(kept) = &kept
            && let Some(place) = self.memo.group(kept)
        {
            self.last = place;
            return Some(&mut self.entries[place]);
        }
        self.encode(id, order);
        let place = self.places.find(&self.key)?;
        if let Some(kept) = kept {
            self.memo.keep(kept, place);
        }
        self.last = place;
        Some(&mut self.entries[place])
    }

    /// Encodes the key of this `_id` without looking it up.
    fn encode(&mut self, id: RawBsonRef<'_>, order: &ValueOrder) {
        self.key.clear();
        order.encode(id, &mut self.key);
    }

    /// Adds an entry under the key of the last lookup, which must have missed.
    fn insert(&mut self, entry: Entry) -> &mut Entry {
        self.last = self.places.insert(&self.key);
        self.entries.push(entry);
        self.entries.last_mut().expect("just pushed")
    }

    /// The groups in key order.
    fn into_ordered(self) -> OrderedGroups {
        let mut entries: Vec<Option<Entry>> = self.entries.into_iter().map(Some).collect();
        let places = self.places;
        Box::new(places.in_key_order().into_iter().map(move |place| {
            let entry = entries[place].take().expect("each stands under one key");
            (places.key(place).to_vec(), entry)
        }))
    }
}

/// The in-memory groups with their encoded keys, in key order.
type OrderedGroups = Box<dyn Iterator<Item = (Vec<u8>, Entry)> + Send>;

/// Merges the groups in memory with the fully or partly spilled groups, in key order.
struct Groups {
    inner: Arc<Inner>,
    held: Peekable<OrderedGroups>,
    away: Option<KeyedStream>,
    /// The next spilled document.
    next_away: Option<KeyedDocument>,
    /// The memory limit of one group.
    bytes_max: usize,
    /// The memory reservation of the in-memory groups, released on drop.
    _share: MemoryShare,
    /// The memory that spilled documents have added to the current group.
    restored: MemoryShare,
}

impl Groups {
    fn new(
        inner: Arc<Inner>,
        held: OpenGroups,
        away: Option<KeyedStream>,
        share: MemoryShare,
    ) -> Result<Groups, DocumentError> {
        let away = away.map(|away| stoppable(away, &inner.context));
        let bytes_max = inner.context.resources().bytes_max();
        let mut groups = Groups {
            restored: inner.context.resources().share(),
            inner,
            held: held.into_ordered().peekable(),
            away,
            next_away: None,
            bytes_max,
            _share: share,
        };
        groups.advance()?;
        Ok(groups)
    }

    fn advance(&mut self) -> Result<(), DocumentError> {
        self.next_away = match &mut self.away {
            Some(away) => away.next().transpose()?,
            None => None,
        };
        Ok(())
    }

    fn next_group(&mut self) -> Result<Option<RawDocumentBuf>, DocumentError> {
        let away = self.next_away.as_ref();
        let held = self
            .held
            .next_if(|(key, _)| away.is_none_or(|away| *key <= away.key));
        let (key, mut entry) = match (held, away) {
            (Some(held), _) => held,
            (None, Some(away)) => {
                let found = self.inner.names.find(&away.document);
                let id = self.inner.id.of(&away.document, &found)?;
                let id = id.as_ref().map_or(RawBsonRef::Null, Value::as_ref);
                (away.key.clone(), self.inner.begin(id)?)
            }
            (None, None) => return Ok(None),
        };
        let held_bytes = entry_bytes(&entry);
        let mut bytes = held_bytes;
        while let Some(away) = self.next_away.take_if(|away| away.key == key) {
            let found = self.inner.names.find(&away.document);
            bytes = self.inner.feed(&mut entry, &away.document, &found, bytes)?;
            check_memory("$group", bytes, self.bytes_max)?;
            self.restored.require(bytes.saturating_sub(held_bytes))?;
            self.advance()?;
        }
        self.restored.count(0);
        self.inner.output(entry).map(Some)
    }
}

impl Iterator for Groups {
    type Item = Result<RawDocumentBuf, DocumentError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_group().transpose()
    }
}

/// A rough overestimate of a group's memory usage.
fn entry_bytes(entry: &Entry) -> usize {
    let accumulators: usize = entry.accumulators.iter().map(|a| a.bytes()).sum();
    size_of::<Entry>() + 64 + accumulators
}
