//! The inputs of a group's expressions. Plain top-level fields are extracted in one pass over the
//! document.

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::DocumentError;
use document::raw::{self, DocumentWriter};

use super::states::States;
use crate::aggregation::accumulated_field::AccumulatedField;
use crate::aggregation::column_demand::{ColumnDemand, Followers};
use crate::expression::{Evaluation, Expression, Value};

/// The maximum number of fields extracted in one pass; other expressions are evaluated normally.
const FOUND_MAX: usize = 8;

/// The values of fields of one document, in the order of their names.
pub(super) type FieldValues<'d> = [Option<RawBsonRef<'d>>; FOUND_MAX];

/// The names of the fields to extract.
#[derive(Debug, Default)]
pub(super) struct Names(Vec<String>);

impl Names {
    /// Extracts the first value of each named field. A value is `None` if the field is absent, or
    /// if the document is malformed before the field.
    pub fn find<'d>(&self, document: &'d RawDocument) -> FieldValues<'d> {
        raw::first_values(document, &self.0)
    }

    /// The slot of the expression's value, if the expression is a top-level field path.
    fn place(&mut self, expression: &Expression) -> Option<usize> {
        let [name] = expression.as_path()? else {
            return None;
        };
        let known = self.0.iter().position(|known| known == name);
        if known.is_none() && self.0.len() < FOUND_MAX {
            self.0.push(name.clone());
            return Some(self.0.len() - 1);
        }
        known
    }
}

/// An expression, and its slot among the extracted fields.
#[derive(Debug)]
pub(super) struct Input {
    pub expression: Expression,
    place: Option<usize>,
    /// For an object expression with a single field, the result if that field's value is missing:
    /// `{a: "$a"}` yields `{a: null}`.
    without_field: Option<RawBson>,
}

impl Input {
    pub fn new(expression: Expression, names: &mut Names) -> Input {
        let place = names.place(&expression);
        let without_field = expression.as_single_field().map(|name| {
            let mut null = DocumentWriter::with_capacity(16);
            null.append(name, RawBsonRef::Null);
            RawBson::Document(null.finish())
        });
        Input {
            expression,
            place,
            without_field,
        }
    }

    /// The expressions from which a batch builds the key: the fields of an object, or else the key
    /// itself.
    pub fn parts(&self) -> Vec<&Expression> {
        match self.expression.as_object() {
            Some(fields) => fields.iter().map(|(_, it)| it).collect(),
            None => vec![&self.expression],
        }
    }

    /// The value for `document`, whose extracted fields are `found`.
    pub fn of<'a>(&'a self, document: &'a RawDocument, found: &FieldValues<'a>) -> Evaluation<'a> {
        if let Some(place) = self.place {
            return Ok(found[place].map(Value::Borrowed));
        }
        let value = self.expression.evaluate(document)?;
        Ok(match (&self.without_field, value) {
            (Some(null), Some(Value::Owned(RawBson::Document(none)))) if none.is_empty() => {
                Some(Value::Borrowed(null.as_raw_bson_ref()))
            }
            (_, value) => value,
        })
    }
}

/// One output field.
#[derive(Debug)]
pub(super) struct Field {
    pub name: String,
    pub specification: AccumulatedField,
    argument: Argument,
}

/// The source of an accumulator's argument.
#[derive(Debug)]
enum Argument {
    /// The slot of an extracted field.
    Found(usize),
    Constant(RawBson),
    /// Evaluated for each document.
    Expression,
}

impl Argument {
    fn of(expression: &Expression, names: &mut Names) -> Argument {
        if let Some(constant) = expression.as_constant() {
            return Argument::Constant(constant.clone());
        }
        names
            .place(expression)
            .map_or(Argument::Expression, Argument::Found)
    }
}

impl Field {
    pub fn new(name: &str, specification: AccumulatedField, names: &mut Names) -> Field {
        Field {
            name: name.to_owned(),
            argument: Argument::of(specification.argument(), names),
            specification,
        }
    }

    /// Adds the field that the accumulator reads to `demand`. Returns `None` if the accumulator
    /// cannot take columnar input in bounded memory.
    pub fn add_to(&self, demand: &mut ColumnDemand, names: &Names) -> Option<()> {
        let name = self.specification.name();
        let keeps_one = matches!(name, "$first" | "$last" | "$min" | "$max");
        let sums = matches!(
            name,
            "$sum" | "$count" | "$avg" | "$stdDevPop" | "$stdDevSamp"
        );
        match &self.argument {
            Argument::Found(place) if !demand.inputs.contains(&names.0[*place]) => {
                demand.inputs.push(names.0[*place].clone());
            }
            Argument::Found(_) | Argument::Constant(_) => {}
            Argument::Expression => {
                let path = self
                    .specification
                    .argument()
                    .as_path()
                    .filter(|_| keeps_one)?;
                demand.constants.insert(path.first()?.clone());
            }
        }
        (keeps_one || sums).then_some(())
    }

    /// Accumulates the columns of the documents that follow the last one in its group. `demand`
    /// must have been built by [`Field::add_to`].
    pub fn feed_followers(
        &self,
        followers: &Followers<'_>,
        (demand, names): (&ColumnDemand, &Names),
        states: &mut States,
        group: usize,
    ) -> Result<(), DocumentError> {
        match &self.argument {
            Argument::Found(place) => {
                let column = demand.inputs.iter().position(|it| *it == names.0[*place]);
                states.add_column(group, followers.columns[column.expect("it was added")])
            }
            Argument::Constant(value) => {
                let value = Some(value.as_raw_bson_ref());
                let mut rows = 0..followers.count;
                if states.is_boxed() {
                    return states
                        .with_accumulator(group, |it| rows.try_for_each(|_| it.add(value)));
                }
                rows.for_each(|_| states.add(group, value));
                Ok(())
            }
            // The path has the same value as in the preceding document, so `$first`, `$last`,
            // `$min` and `$max`, the only accumulators that get here, would not change.
            Argument::Expression => Ok(()),
        }
    }

    /// Accumulates a document in `group`.
    #[inline]
    pub fn feed(
        &self,
        document: &RawDocument,
        found: &FieldValues<'_>,
        states: &mut States,
        group: usize,
    ) -> Result<(), DocumentError> {
        let specification = &self.specification;
        let computed;
        let value = match &self.argument {
            Argument::Found(place) => found[*place],
            Argument::Constant(value) => Some(value.as_raw_bson_ref()),
            Argument::Expression if states.is_boxed() => {
                return states.with_accumulator(group, |it| specification.feed(document, it));
            }
            Argument::Expression if states.is_settled(group) => return Ok(()),
            Argument::Expression => {
                computed = specification.argument().evaluate(document)?;
                computed.as_ref().map(Value::as_ref)
            }
        };
        if states.is_boxed() {
            return states.with_accumulator(group, |it| specification.add(value, document, it));
        }
        states.add(group, value);
        Ok(())
    }
}
