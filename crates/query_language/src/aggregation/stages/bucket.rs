//! `$bucket`: a `$group` whose key is the lower boundary of the bucket a value falls in.

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::raw::{self, DocumentWriter};
use document::value_order::ValueOrder;
use document::{DocumentError, display, order};

use super::group;
use super::options::Options;
use crate::aggregation::batch_stage::BatchStage;
use crate::aggregation::borrowed::BorrowedDocuments;
use crate::aggregation::stage::{RunStage, Sink, Stage};
use crate::context::{Context, DocumentStream};
use crate::expression::Expression;
use crate::wanted::Wanted;

#[derive(Debug)]
struct Bucket {
    group: group::Group,
}

fn fail<T>(code: i32, message: impl Into<String>) -> Result<T, DocumentError> {
    Err(DocumentError::location(code, message))
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let mut options = Options::of("$bucket", argument, 40201)?;
    let group_by = options.take("groupBy");
    let boundaries = options.take("boundaries");
    let default = options.take("default");
    let output = options.take("output");
    options.finish(40197)?;
    let (Some(group_by), Some(boundaries)) = (group_by, boundaries) else {
        return fail(
            40198,
            "$bucket requires 'groupBy' and 'boundaries' to be specified.",
        );
    };
    check_expression("$bucket", group_by)?;
    let RawBsonRef::Array(boundaries) = boundaries else {
        return fail(
            40200,
            format!(
                "The $bucket 'boundaries' field must be an array, but found type: {}.",
                display::type_name(boundaries.element_type())
            ),
        );
    };
    let boundaries =
        raw::members(boundaries).map(|boundary| constant(boundary, "boundaries", context));
    let boundaries = boundaries.collect::<Result<Vec<RawBson>, _>>()?;
    let default = default.map(|default| constant(default, "default", context));
    let default = default.transpose()?;
    let order = context.value_order();
    check_boundaries(&boundaries, default.as_ref(), &order)?;
    let output = match output {
        None => None,
        Some(RawBsonRef::Document(output)) => Some(output),
        Some(other) => {
            return fail(
                40196,
                format!(
                    "The $bucket 'output' field must be an object, but found type: {}.",
                    display::type_name(other.element_type())
                ),
            );
        }
    };
    let value = Expression::parse(group_by, context)?;
    let id = Expression::bucket_of(value, boundaries, default, order);
    let mut fields = DocumentWriter::with_capacity(64);
    append_output(&mut fields, output);
    Ok(Stage::Other(Box::new(Bucket {
        group: group::Group::parse_by(id, &fields.finish(), context)?,
    })))
}

/// The value of an option that must be the same for all documents.
fn constant(
    given: RawBsonRef<'_>,
    option: &str,
    context: &Context,
) -> Result<RawBson, DocumentError> {
    if let Some(value) = Expression::parse(given, context)?.evaluate_if_constant()? {
        return Ok(value);
    }
    let (code, what) = match option {
        "boundaries" => (40191, "an array of constant values"),
        _ => (40195, "a constant value"),
    };
    fail(
        code,
        format!(
            "The $bucket '{option}' field must be {what}, but found value: {}.",
            display::value(given)
        ),
    )
}

/// Checks that `groupBy` is a field path or an operator expression.
pub(super) fn check_expression(stage: &str, group_by: RawBsonRef<'_>) -> Result<(), DocumentError> {
    let is_expression = match group_by {
        RawBsonRef::String(path) => path.starts_with('$'),
        RawBsonRef::Document(object) => raw::elements(object)
            .next()
            .is_some_and(|first| first.name.starts_with('$')),
        _ => false,
    };
    match is_expression {
        true => Ok(()),
        false => fail(
            if stage == "$bucket" { 40202 } else { 40239 },
            format!(
                "The {stage} 'groupBy' field must be defined as a $-prefixed path or an expression, but found: {}.",
                display::value(group_by)
            ),
        ),
    }
}

fn check_boundaries(
    boundaries: &[RawBson],
    default: Option<&RawBson>,
    order: &ValueOrder,
) -> Result<(), DocumentError> {
    if boundaries.len() < 2 {
        return fail(
            40192,
            format!(
                "The $bucket 'boundaries' field must have at least 2 values, but found {} value(s).",
                boundaries.len()
            ),
        );
    }
    let compare =
        |l: &RawBson, r: &RawBson| order.compare(l.as_raw_bson_ref(), r.as_raw_bson_ref());
    let class = |value: &RawBson| order::type_class(value.as_raw_bson_ref());
    for (index, pair) in boundaries.windows(2).enumerate() {
        if class(&pair[0]) != class(&pair[1]) {
            return fail(
                40193,
                "All values in the the 'boundaries' option to $bucket must have the same type.",
            );
        }
        if compare(&pair[0], &pair[1]).is_ge() {
            return fail(
                40194,
                format!(
                    "The 'boundaries' option to $bucket must be sorted, but elements {index} and {} are not in ascending \
                     order ({} is not less than {}).",
                    index + 1,
                    display::computed(pair[0].as_raw_bson_ref()),
                    display::computed(pair[1].as_raw_bson_ref())
                ),
            );
        }
    }
    if let (Some(default), [first, .., last]) = (default, boundaries)
        && class(default) == class(first)
        && compare(default, first).is_ge()
        && compare(default, last).is_lt()
    {
        return fail(
            40199,
            "The $bucket 'default' field must be less than the lowest boundary or greater than or equal to the highest \
             boundary.",
        );
    }
    Ok(())
}

/// Appends the `output` fields, by default a count.
pub(super) fn append_output(out: &mut DocumentWriter, output: Option<&RawDocument>) {
    match output {
        Some(output) => {
            for field in raw::elements(output) {
                out.copy(&field);
            }
        }
        None => {
            let count = out.begin_document("count");
            out.append("$sum", RawBsonRef::Int32(1));
            out.end(count);
        }
    }
}

impl RunStage for Bucket {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        self.group.run(input)
    }

    fn run_borrowed(&self, input: BorrowedDocuments) -> DocumentStream {
        self.group.run_borrowed(input)
    }

    fn batch_stage(&self) -> Option<BatchStage<'_>> {
        self.group.batch_stage()
    }

    fn wants(&self, _: Wanted) -> Wanted {
        self.group.wants(Wanted::Whole)
    }

    fn sink(&self) -> Option<Box<dyn Sink>> {
        self.group.sink()
    }
}
