//! `$sortArray`: a stable sort by the members themselves or by their fields. Unlike `$sort`, it
//! compares an array in a field as a whole.

use std::cmp::Ordering;
use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::key_encoding::Direction;
use document::number::Numeric;
use document::value_order::ValueOrder;
use document::{DocumentError, Edition, display, raw, work};

use super::named::{NamedParameters, Wording};
use crate::context::Context;
use crate::expression::budget;
use crate::expression::comparer::order_of_operator;
use crate::expression::environment::Environment;
use crate::expression::operands::{fail, null};
use crate::expression::scope::Scope;
use crate::expression::tree::{Compute, Expression, Node};
use crate::expression::value::{Computation, Value, is_nullish};
use crate::interruption;
use crate::sort::SortSpec;
use crate::wanted::ReadPaths;

const SORT_ARRAY: NamedParameters = NamedParameters {
    not_object: 2_942_500,
    unknown: 2_942_501,
    wording: Wording::Requires,
    parameters: &[("input", Some(2_942_502)), ("sortBy", Some(2_942_503))],
};

/// The overhead in bytes that each sort key counts toward the size limit of intermediate values.
const KEY_BYTES: usize = 8;

#[derive(Debug)]
struct SortArray {
    input: Expression,
    order: MemberOrder,
}

/// A parsed `sortBy`.
#[derive(Debug)]
pub(super) struct MemberOrder {
    by: By,
    order: ValueOrder,
}

#[derive(Debug)]
enum By {
    /// Sort by the members themselves.
    Values(Direction),
    /// Sort by dotted paths in the members.
    Fields(Vec<(String, Direction)>),
    /// Sort by fields with the semantics of `$sort`, as before `Edition::Third`.
    LegacyFields(SortSpec),
}

pub(super) fn parse(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let arguments = SORT_ARRAY.arguments(name, argument)?;
    let order = MemberOrder::parse(name, arguments[1].expect("required"), scope.context())?;
    let input = Expression::parse_in(arguments[0].expect("required"), scope)?;
    Ok(Node::Prepared(Arc::new(SortArray { input, order })).into())
}

fn direction(value: RawBsonRef<'_>) -> Option<Direction> {
    match Numeric::of(value)?.as_whole()? {
        1 => Some(Direction::Ascending),
        -1 => Some(Direction::Descending),
        _ => None,
    }
}

fn parse_fields(fields: &RawDocument) -> Result<Vec<(String, Direction)>, DocumentError> {
    let parse = |field: raw::Element<'_>| match direction(field.value()) {
        None => fail(2_942_505, "The sort element value must be either 1 or -1"),
        Some(_) if field.name.split('.').any(str::is_empty) => fail(
            2_942_505,
            format!("The sort field has an empty part: '{}'", field.name),
        ),
        Some(direction) => Ok((field.name.to_owned(), direction)),
    };
    raw::elements(fields).map(parse).collect()
}

impl Compute for SortArray {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation {
        let input = self.input.evaluate_in(environment)?;
        if is_nullish(&input) {
            return null();
        }
        let value = input.as_ref().map_or(RawBsonRef::Null, Value::as_ref);
        let RawBsonRef::Array(array) = value else {
            return fail(
                2_942_504,
                format!(
                    "The input argument to $sortArray must be an array, but was of type: {}",
                    display::type_name(value.element_type())
                ),
            );
        };
        let members = self.order.sorted(raw::members(array).collect())?;
        Ok(Some(RawBson::Array(raw::array_of(members))))
    }

    fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        self.input.add_needs(fields)
    }
}

impl MemberOrder {
    pub fn parse(
        name: &str,
        sort_by: RawBsonRef<'_>,
        context: &Context,
    ) -> Result<MemberOrder, DocumentError> {
        let order = order_of_operator(name, context.comparison());
        let by = match sort_by {
            RawBsonRef::Document(fields) if context.edition() < Edition::Third => {
                By::LegacyFields(SortSpec::parse(fields)?.with_collation(order.collation()))
            }
            RawBsonRef::Document(fields) if fields.is_empty() && context.is_strict() => {
                return fail(
                    2_942_505,
                    "The sort pattern is empty when it should be a set of fields.",
                );
            }
            RawBsonRef::Document(fields) => By::Fields(parse_fields(fields)?),
            other => match (direction(other), Numeric::of(other)) {
                (Some(direction), _) => By::Values(direction),
                (None, Some(_)) => {
                    return fail(2_942_506, "The $sort element value must be either 1 or -1");
                }
                (None, None) => {
                    return fail(
                        2_942_507,
                        "The $sort is invalid: use 1/-1 to sort the whole element, or {field:1/-1} to sort embedded fields",
                    );
                }
            },
        };
        Ok(MemberOrder { by, order })
    }

    pub fn sorted<'a>(
        &self,
        mut members: Vec<RawBsonRef<'a>>,
    ) -> Result<Vec<RawBsonRef<'a>>, DocumentError> {
        match &self.by {
            By::Values(direction) => self.order.sort(&mut members, *direction),
            By::Fields(fields) => members = self.sorted_by_fields(&members, fields)?,
            By::LegacyFields(fields) => {
                let empty = bson::RawDocumentBuf::new();
                let documents = members
                    .iter()
                    .map(|member| member.as_document().unwrap_or(&empty));
                let keys = fields.keys_to_compare(documents);
                let mut keyed: Vec<_> = keys.into_iter().zip(members).collect();
                keyed.sort_by(|(left, _), (right, _)| left.cmp(right));
                members = keyed.into_iter().map(|(_, member)| member).collect();
            }
        }
        Ok(members)
    }

    fn sorted_by_fields<'a>(
        &self,
        members: &[RawBsonRef<'a>],
        fields: &[(String, Direction)],
    ) -> Result<Vec<RawBsonRef<'a>>, DocumentError> {
        let mut keyed = Vec::with_capacity(members.len());
        let mut bytes = 0;
        for member in members {
            let mut keys = Vec::with_capacity(fields.len());
            for (path, _) in fields {
                let key = self
                    .order
                    .key(at_path(*member, path).unwrap_or(RawBsonRef::Null));
                bytes += KEY_BYTES + key.len();
                work::charge(key.len())?;
                budget::check_growth(bytes)?;
                keys.push(key);
            }
            interruption::count(fields.len())?;
            keyed.push((keys, *member));
        }
        keyed.sort_by(|(left, _), (right, _)| {
            let mut orderings =
                left.iter()
                    .zip(right)
                    .zip(fields)
                    .map(|((left, right), (_, direction))| match direction {
                        Direction::Ascending => left.cmp(right),
                        Direction::Descending => right.cmp(left),
                    });
            orderings
                .find(|ordering| ordering.is_ne())
                .unwrap_or(Ordering::Equal)
        });
        Ok(keyed.into_iter().map(|(_, member)| member).collect())
    }
}

/// The value at `path` in `member`; `None` if the member is not a document. A path can enter an
/// array only through a numeric index.
fn at_path<'a>(member: RawBsonRef<'a>, path: &str) -> Option<RawBsonRef<'a>> {
    member.as_document()?;
    path.split('.').try_fold(member, |value, name| {
        raw::metered_field(raw::as_container(value)?, name)
    })
}
