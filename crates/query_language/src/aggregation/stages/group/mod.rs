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

mod collector;
mod fields;
mod grouping;
mod memo;
mod results;
mod states;

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::Bson;
use bson::raw::{RawBsonRef, RawDocument};
use document::number::Numeric;
use document::path::Path;
use document::{DocumentError, raw};

use crate::aggregation::accumulated_field::AccumulatedField;
use crate::aggregation::batch_stage::BatchStage;
use crate::aggregation::borrowed::{BorrowedDocuments, FieldSelection, Lent};
use crate::aggregation::column_demand::ColumnDemand;
use crate::aggregation::group_ends::GroupEnds;
use crate::aggregation::needs::Needs;
use crate::aggregation::stage::{CountShape, RunStage, Sink, Stage, blocking};
use crate::context::{Context, DocumentStream};
use crate::expression::{Expression, Scope};
use crate::wanted::Wanted;
use collector::Collector;
use fields::{Field, Input, Names};
use grouping::Grouping;

#[derive(Debug, Clone)]
pub(super) struct Group {
    inner: Arc<Grouping>,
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
                demand = ColumnDemand::of_key(&expression);
                id = Some(Input::new(expression, &mut names));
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
            inner: Arc::new(Grouping {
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
            while let Some(lent) = input.lend_any() {
                match lent? {
                    Lent::Batch(batch) => {
                        if !collector.push_batch(batch)? {
                            input.decline_batch();
                        }
                    }
                    Lent::Document(document) => {
                        collector.push(document)?;
                        if collector.takes_followers()
                            && let Some(followers) = input.followers()
                        {
                            collector.push_followers(&followers)?;
                        }
                    }
                }
            }
            collector.finish()
        })
    }

    fn sink(&self) -> Option<Box<dyn Sink>> {
        let inner = Arc::clone(&self.inner);
        Some(Box::new(Collector::new(inner, FieldSelection::default())))
    }

    fn batch_stage(&self) -> Option<BatchStage<'_>> {
        let mut expressions = self.inner.id.parts();
        for field in self.inner.fields.iter().map(|it| &it.specification) {
            // `sortBy` reads the document. And a batch feeds one accumulator after another, which
            // would change the order of errors.
            if field.sort().is_some()
                || matches!(
                    field.name(),
                    "$mergeObjects" | "$concatArrays" | "$setUnion"
                )
            {
                return None;
            }
            expressions.push(field.argument());
        }
        Some(BatchStage::Consume(expressions))
    }

    fn wants(&self, _: Wanted) -> Wanted {
        let mut fields = Wanted::shape();
        let mut accumulators = self.inner.fields.iter().map(|field| &field.specification);
        let known = self.inner.id.expression.add_needs(&mut fields)
            && accumulators.all(|accumulator| accumulator.add_needs(&mut fields));
        fields.or_whole(known)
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

    fn needs_of_repeats(&self, is_shared: &dyn Fn(&str) -> bool) -> Needs {
        let mut fields = BTreeSet::new();
        let is_same_group = self.inner.id.expression.add_needs(&mut fields)
            && fields.iter().all(|it| is_shared(it));
        let is_done = |it: &AccumulatedField| it.name() == "$first";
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
