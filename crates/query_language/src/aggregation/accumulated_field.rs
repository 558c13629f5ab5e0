//! An output field of `$group`: an accumulator and its arguments.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use bson::RawDocumentBuf;
use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::value_order::ValueOrder;
use document::{DocumentError, ErrorKind, display, raw};

use crate::accumulators::{
    Accumulator, Kind, MERGE_IN_WINDOW, REGISTRY, StretchKind, Which, check_percentile_method,
    percentiles,
};
use crate::expression::{Expression, Scope, Value, positive_n};
use crate::sort::SortSpec;
use crate::wanted::ReadPaths;

/// An accumulator with its arguments.
#[derive(Debug)]
pub(crate) struct AccumulatedField {
    name: &'static str,
    kind: Kind,
    argument: Expression,
    /// The option `n` of `$firstN` and similar accumulators, evaluated on the group's key.
    n: Option<Expression>,
    /// The `sortBy` of `$top`, `$bottom`, `$topN` and `$bottomN`.
    sort: Option<SortSpec>,
    percentiles: Vec<f64>,
    /// How values are compared.
    order: ValueOrder,
    /// The memory limit of one accumulator.
    bytes_max: usize,
}

impl AccumulatedField {
    /// Parses `field: {$accumulator: argument}`.
    pub fn parse(
        field: &str,
        specification: RawBsonRef<'_>,
        scope: &Scope<'_>,
    ) -> Result<AccumulatedField, DocumentError> {
        if field.contains('.') {
            return Err(DocumentError::location(
                40235,
                format!("The field name '{field}' cannot contain '.'"),
            ));
        }
        if field.starts_with('$') {
            return Err(DocumentError::location(
                40236,
                format!("The field name '{field}' cannot be an operator name"),
            ));
        }
        let must_be_object = || {
            DocumentError::location(
                40234,
                format!("The field '{field}' must be an accumulator object"),
            )
        };
        let RawBsonRef::Document(specification) = specification else {
            return Err(must_be_object());
        };
        let mut clauses = raw::elements(specification);
        let clause = clauses.next().ok_or_else(must_be_object)?;
        if clauses.next().is_some() {
            return Err(DocumentError::location(
                40238,
                format!("The field '{field}' must specify one accumulator"),
            ));
        }
        if !clause.name.starts_with('$') {
            return Err(must_be_object());
        }
        parse_accumulator(clause.name, clause.value(), scope)
    }

    /// The same accumulator as a window function.
    pub fn in_window(mut self) -> AccumulatedField {
        if self.name == "$mergeObjects" {
            self.kind = MERGE_IN_WINDOW;
        }
        self
    }

    /// A new accumulator for the group with this `_id`.
    pub fn start(&self, id: RawBsonRef<'_>) -> Result<Box<dyn Accumulator>, DocumentError> {
        Ok(self.kind.start(&self.order, self.n(id)?, &self.percentiles))
    }

    /// The option `n` for the group with this `_id`; 1 if the accumulator has none.
    pub fn n(&self, id: RawBsonRef<'_>) -> Result<usize, DocumentError> {
        let n = match &self.n {
            None => 1,
            Some(n) => {
                let empty = RawDocumentBuf::new();
                let document = match id {
                    RawBsonRef::Document(document) => document,
                    _ => &empty,
                };
                let n = n.evaluate(document)?;
                positive_n(n.as_ref().map_or(RawBsonRef::Null, Value::as_ref))?
            }
        };
        Ok(n)
    }

    /// The expression whose value is accumulated.
    pub fn argument(&self) -> &Expression {
        &self.argument
    }

    /// Evaluates the argument on the document, accumulates it, and checks the memory limit.
    pub fn feed(
        &self,
        document: &RawDocument,
        accumulator: &mut dyn Accumulator,
    ) -> Result<(), DocumentError> {
        let value = self.argument.evaluate(document)?;
        self.add(value.as_ref().map(Value::as_ref), document, accumulator)?;
        check_memory(self.name, accumulator.bytes(), self.bytes_max)
    }

    /// Accumulates an already evaluated argument.
    pub fn add(
        &self,
        value: Option<RawBsonRef<'_>>,
        document: &RawDocument,
        accumulator: &mut dyn Accumulator,
    ) -> Result<(), DocumentError> {
        match &self.sort {
            None => accumulator.add(value),
            Some(sort) => accumulator.add_at(sort.key(document)?, value),
        }
    }

    /// The operator, such as `$push`.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The accumulator's kind, which determines the arguments that it takes.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The option `p` of `$percentile`.
    pub fn percentiles(&self) -> &[f64] {
        &self.percentiles
    }

    /// The option `sortBy`.
    pub fn sort(&self) -> Option<&SortSpec> {
        self.sort.as_ref()
    }

    /// The key of a document under the option `sortBy`; empty without that option.
    pub fn sort_key(&self, document: &RawDocument) -> Result<Vec<u8>, DocumentError> {
        self.sort
            .as_ref()
            .map_or(Ok(Vec::new()), |sort| sort.key(document))
    }

    /// Fails if `bytes` exceeds the memory limit of one accumulator.
    pub fn check_memory(&self, bytes: usize) -> Result<(), DocumentError> {
        check_memory(self.name, bytes, self.bytes_max)
    }

    /// How values are compared.
    pub fn order(&self) -> &ValueOrder {
        &self.order
    }

    /// The kind of partial aggregate that a sliding window uses for this accumulator; `None` if its
    /// partial results cannot be merged.
    pub fn stretches(&self) -> Option<StretchKind> {
        Some(match self.name {
            "$sum" | "$count" => StretchKind::Sum,
            "$avg" => StretchKind::Average,
            "$min" => StretchKind::Extreme(Ordering::Less),
            "$max" => StretchKind::Extreme(Ordering::Greater),
            "$first" => StretchKind::First,
            "$last" => StretchKind::Last,
            "$stdDevPop" => StretchKind::Deviation { sample: false },
            "$stdDevSamp" => StretchKind::Deviation { sample: true },
            _ => return None,
        })
    }

    /// Whether the accumulator's memory usage may grow with its input.
    pub fn grows(&self) -> bool {
        const FIXED: [&str; 5] = ["$avg", "$count", "$stdDevPop", "$stdDevSamp", "$sum"];
        !FIXED.contains(&self.name)
    }

    /// Adds the paths that the accumulator reads to `fields`. Returns false if it may read any.
    pub fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        let sorted = self.sort.iter().flat_map(|sort| sort.fields());
        sorted.for_each(|field| fields.add_dotted(&field.path));
        !self.sort.as_ref().is_some_and(SortSpec::is_by_score) && self.argument.add_needs(fields)
    }

    /// Like [`AccumulatedField::add_needs`] for dotted paths.
    pub fn add_paths(&self, paths: &mut BTreeSet<String>) -> bool {
        let sorted = self.sort.iter().flat_map(|sort| sort.fields());
        paths.extend(sorted.map(|field| field.path.clone()));
        !self.sort.as_ref().is_some_and(SortSpec::is_by_score) && self.argument.add_paths(paths)
    }

    /// Whether the result depends on the order of the documents, other than in rounding, in the
    /// choice among equal values and in the order of a set.
    pub fn needs_order(&self) -> bool {
        !matches!(
            self.name,
            "$sum"
                | "$count"
                | "$avg"
                | "$min"
                | "$max"
                | "$addToSet"
                | "$setUnion"
                | "$stdDevPop"
                | "$stdDevSamp"
        )
    }

    /// Whether the result is the number of documents: `{$sum: 1}` and `{$count: {}}`.
    pub fn counts(&self) -> bool {
        self.name == "$sum" && matches!(self.argument.as_constant(), Some(RawBson::Int32(1)))
            || self.name == "$count"
    }
}

/// Fails if the accumulated values, which cannot spill to disk, exceed `bytes_max`.
pub(crate) fn check_memory(
    holder: &str,
    bytes: usize,
    bytes_max: usize,
) -> Result<(), DocumentError> {
    if bytes > bytes_max {
        return Err(DocumentError::new(
            ErrorKind::ExceededMemoryLimit,
            format!(
                "{holder} exceeds the memory limit of {bytes_max} bytes; the values of one group cannot spill to disk"
            ),
        ));
    }
    Ok(())
}

/// Parses the argument of the accumulator `name`.
fn parse_accumulator(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<AccumulatedField, DocumentError> {
    let found = REGISTRY.iter().find(|(known, _)| *known == name);
    let is_known =
        scope.context().has_recent_syntax() || !matches!(name, "$concatArrays" | "$setUnion");
    let (name, kind) = *found.filter(|_| is_known).ok_or_else(|| {
        DocumentError::location(15952, format!("unknown group operator '{name}'"))
    })?;
    let mut specification = AccumulatedField {
        name,
        kind,
        argument: Expression::missing(),
        n: None,
        sort: None,
        percentiles: Vec::new(),
        order: scope.context().value_order(),
        bytes_max: scope.context().resources().bytes_max(),
    };
    match kind {
        Kind::Unary(_) => specification.argument = unary(name, argument, scope)?,
        Kind::Count => {
            let empty = matches!(argument, RawBsonRef::Document(empty) if empty.is_empty());
            if !empty {
                return Err(DocumentError::type_mismatch(format!(
                    "{name} takes no arguments, i.e. {name}:{{}}"
                )));
            }
            specification.argument = Expression::constant(RawBsonRef::Int32(1));
        }
        Kind::Some(_) | Kind::Top(_) | Kind::TopN(_) => {
            named(&mut specification, argument, scope)?;
        }
        Kind::Median | Kind::Percentile => {
            percentile_arguments(&mut specification, argument, scope)?;
        }
        Kind::Refused(reason) => {
            return Err(DocumentError::new(
                ErrorKind::CommandNotSupported,
                format!("{name} is not supported: {reason}"),
            ));
        }
    }
    Ok(specification)
}

/// Parses the argument of a unary accumulator. MongoDB rejects an array here, but lenient syntax
/// accepts an array of one operand, because stored views may contain that form.
fn unary(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let RawBsonRef::Array(array) = argument else {
        return Expression::parse_in(argument, scope);
    };
    let mut operands = raw::members(array);
    match (operands.next(), operands.next()) {
        (Some(single), None) if !scope.context().is_strict() => Expression::parse_in(single, scope),
        _ => Err(DocumentError::location(
            40237,
            format!("The {name} accumulator is a unary operator"),
        )),
    }
}

fn named(
    specification: &mut AccumulatedField,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<(), DocumentError> {
    let name = specification.name;
    let (with_n, sorted) = match specification.kind {
        Kind::Some(_) => (true, false),
        Kind::Top(_) => (false, true),
        _ => (true, true),
    };
    let code = 5_788_000;
    let not_object = match specification.kind {
        _ if sorted => code + 1,
        Kind::Some(Which::First | Which::Last) => 5_787_801,
        _ => 5_787_900,
    };
    let RawBsonRef::Document(arguments) = argument else {
        return Err(DocumentError::location(
            not_object,
            format!(
                "specification must be an object; found {name}: {}",
                display::value(argument)
            ),
        ));
    };
    let output = if sorted { "output" } else { "input" };
    let mut value = None;
    for given in raw::elements(arguments) {
        match given.name {
            "n" if with_n => specification.n = Some(Expression::parse_in(given.value(), scope)?),
            "sortBy" if sorted => {
                let RawBsonRef::Document(fields) = given.value() else {
                    return Err(DocumentError::location(
                        10065,
                        "invalid parameter: expected an object (sortBy)",
                    ));
                };
                let sort = SortSpec::parse_in(fields, scope.context())?;
                specification.sort = Some(sort.with_collation(specification.order.collation()));
            }
            known if known == output => value = Some(Expression::parse_in(given.value(), scope)?),
            unknown => {
                return Err(DocumentError::location(
                    if sorted { code + 2 } else { 5_787_901 },
                    format!("Unknown argument to {name}: {unknown}"),
                ));
            }
        }
    }
    let missing = |what: &str, code: i32| {
        Err(DocumentError::location(
            code,
            format!("Missing value for '{what}'"),
        ))
    };
    if with_n && specification.n.is_none() {
        return missing("n", if sorted { code + 3 } else { 5_787_906 });
    }
    if sorted && specification.sort.is_none() {
        return missing("sortBy", code + 5);
    }
    match value {
        None => missing(output, if sorted { code + 4 } else { 5_787_907 }),
        Some(value) => {
            specification.argument = value;
            Ok(())
        }
    }
}

fn percentile_arguments(
    specification: &mut AccumulatedField,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<(), DocumentError> {
    let name = specification.name;
    let RawBsonRef::Document(arguments) = argument else {
        return Err(DocumentError::location(
            7_436_200,
            format!(
                "specification must be an object; found {name}: {}",
                display::value(argument)
            ),
        ));
    };
    let wants_p = matches!(specification.kind, Kind::Percentile);
    let (mut input, mut p, mut method) = (None, None, None);
    for given in raw::elements(arguments) {
        match given.name {
            "input" => input = Some(Expression::parse_in(given.value(), scope)?),
            "p" if wants_p => p = Some(Expression::parse_in(given.value(), scope)?),
            "method" => method = Some(given.value()),
            unknown => {
                return Err(DocumentError::location(
                    40415,
                    format!("BSON field '{name}.{unknown}' is an unknown field."),
                ));
            }
        }
    }
    let missing = |field: &str| {
        DocumentError::location(
            40414,
            format!("BSON field '{name}.{field}' is missing but a required field"),
        )
    };
    check_percentile_method(method.ok_or_else(|| missing("method"))?)?;
    specification.argument = input.ok_or_else(|| missing("input"))?;
    if wants_p {
        let p = p.ok_or_else(|| missing("p"))?;
        let nothing = RawDocumentBuf::new();
        let listed = p.evaluate(&nothing)?;
        let listed = listed.as_ref().map_or(RawBsonRef::Null, Value::as_ref);
        specification.percentiles = percentiles(listed)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bson::{Bson, doc};
    use proptest::prelude::*;

    use super::*;
    use crate::Context;
    use crate::testing::{any_value, raw};

    proptest! {
        #[test]
        fn fixed_size_accumulators_use_constant_memory(values in prop::collection::vec(any_value(), 0..20)) {
            let context = Context::none();
            for (name, kind) in REGISTRY {
                let argument = match kind {
                    Kind::Unary(_) => Bson::from("$a"),
                    Kind::Count => Bson::from(doc! {}),
                    _ => continue,
                };
                let argument = raw(doc! { *name: argument });
                let specification = RawBsonRef::Document(&argument);
                let parsed = AccumulatedField::parse("f", specification, &Scope::new(&context)).expect("valid");
                let mut accumulator = parsed.start(RawBsonRef::Null).expect("starts");
                let before = accumulator.bytes();
                for value in &values {
                    accumulator.add(Some(value.as_raw_bson_ref())).ok();
                    prop_assert!(parsed.grows() || accumulator.bytes() == before);
                }
            }
        }
    }
}
