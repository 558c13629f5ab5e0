//! Evaluates an expression for all rows of a batch.
//!
//! Arithmetic and comparisons use kernels where the types allow. Conditional operators evaluate
//! each branch for its own rows only. Any other operator is called once per distinct combination of
//! its operands, and one that binds variables runs in the interpreter, on a document that has only
//! the fields that it reads.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use bson::spec::ElementType;
use document::raw::DocumentWriter;

use super::environment::EvaluationState;
use super::operands::Operands;
use super::tree::{Evaluate, Expression, Node};
use super::value::{Value, is_nullish};
use crate::batch::kernels::{self, Accepted, Arithmetic};
use crate::batch::{Declined, Inputs, Rows, Vector};

type Outcome = Result<Arc<Vector>, Declined>;

/// The lazy operators that [`Expression::evaluate_rows`] implements itself.
const CONDITIONAL: [&str; 6] = ["$and", "$cond", "$ifNull", "$not", "$or", "$switch"];
const EMPTY_DOCUMENT: [u8; 5] = [5, 0, 0, 0, 0];

/// How a node is evaluated.
enum Method<'e> {
    Constant,
    Path(&'e [String]),
    Object(&'e [(String, Expression)]),
    Conditional(&'static str, &'e [Expression]),
    Operator(&'e [Expression]),
    Interpreted,
}

impl Expression {
    /// Adds the dotted paths that [`Expression::evaluate_rows`] reads. Returns false if the value
    /// depends on more than those, such as the whole document or a random number.
    pub(crate) fn add_vector_paths(&self, paths: &mut BTreeSet<String>) -> bool {
        match self.method() {
            Method::Constant => true,
            Method::Path(names) => {
                paths.insert(names.join("."));
                true
            }
            Method::Object(fields) => fields.iter().all(|(_, it)| it.add_vector_paths(paths)),
            Method::Conditional(_, operands) | Method::Operator(operands) => {
                operands.iter().all(|it| it.add_vector_paths(paths))
            }
            Method::Interpreted => self.add_needs(paths),
        }
    }

    /// The value in each of `rows`.
    pub(crate) fn evaluate_rows(&self, inputs: Inputs<'_>, rows: Rows<'_>) -> Outcome {
        if rows.len() == 0 {
            return Ok(Arc::new(Vector::Constant(None)));
        }
        inputs.frame.holding(|| match self.method() {
            Method::Constant => {
                let value = self.evaluate(empty_document())?;
                Ok(Arc::new(Vector::Constant(value.map(Value::into_owned))))
            }
            Method::Path(names) => inputs.read(&names.join("."), rows),
            Method::Object(fields) => {
                let field = |(name, it): &'_ (String, Expression)| {
                    Ok((name.clone(), it.evaluate_rows(inputs, rows)?))
                };
                let fields: Result<Vec<_>, Declined> = fields.iter().map(field).collect();
                on_documents(&fields?, inputs, rows, None)
            }
            Method::Conditional(name, operands) => conditional(name, operands, inputs, rows),
            Method::Operator(operands) => self.call(operands, inputs, rows),
            Method::Interpreted => {
                let mut names = BTreeSet::new();
                self.add_needs(&mut names);
                let field = |name: String| Ok((name.clone(), inputs.read(&name, rows)?));
                let fields: Result<Vec<_>, Declined> = names.into_iter().map(field).collect();
                on_documents(&fields?, inputs, rows, Some(self))
            }
        })
    }

    /// Whether the value counts as true, in each of `rows`.
    pub(crate) fn test_rows(
        &self,
        inputs: Inputs<'_>,
        rows: Rows<'_>,
    ) -> Result<Vec<bool>, Declined> {
        let vector = inputs
            .frame
            .releasing(|| self.evaluate_rows(inputs, rows))?;
        let is_true = |row| {
            vector
                .get(row)
                .is_some_and(|it| Value::Borrowed(it).is_true())
        };
        Ok(match &*vector {
            Vector::Boolean(flags) => flags.clone(),
            _ => (0..rows.len()).map(is_true).collect(),
        })
    }

    fn method(&self) -> Method<'_> {
        match &self.node {
            Node::Constant(_) | Node::Folded(_) | Node::Missing | Node::NotGiven => {
                Method::Constant
            }
            Node::Operator { folded, .. } if folded.is_some() => Method::Constant,
            Node::Path(names) | Node::RootPath(names) if !names.is_empty() => Method::Path(names),
            Node::Object(fields) => Method::Object(fields),
            Node::Operator {
                name,
                operands,
                evaluate,
                ..
            } => match evaluate {
                Evaluate::Lazily(_) if CONDITIONAL.contains(name) => {
                    Method::Conditional(name, operands)
                }
                Evaluate::Deferring(eager, _)
                    if operands.iter().skip(*eager).all(Expression::is_fixed) =>
                {
                    Method::Operator(operands)
                }
                Evaluate::Lazily(_) | Evaluate::Deferring(..) => Method::Interpreted,
                // The interpreter skips the operands after a null.
                Evaluate::UntilNull(_) | Evaluate::AfterNonNull(..)
                    if operands.iter().skip(1).any(Expression::may_be_costly) =>
                {
                    Method::Interpreted
                }
                _ => Method::Operator(operands),
            },
            _ => Method::Interpreted,
        }
    }

    /// Whether evaluating it may take much longer than reading its inputs.
    fn may_be_costly(&self) -> bool {
        match &self.node {
            Node::Prepared(_) | Node::Operator { name: "$range", .. } => true,
            Node::Object(fields) => fields.iter().any(|(_, it)| it.may_be_costly()),
            Node::Array(operands) | Node::Operator { operands, .. } => {
                operands.iter().any(Expression::may_be_costly)
            }
            _ => false,
        }
    }

    fn is_fixed(&self) -> bool {
        self.is_absent() || self.is_literal()
    }

    /// Evaluates an operator that takes the values of `operands`. All are evaluated, even after a
    /// null at which the interpreter would stop; if that fails, the batch is declined.
    fn call(&self, operands: &[Expression], inputs: Inputs<'_>, rows: Rows<'_>) -> Outcome {
        let Node::Operator {
            name,
            evaluate:
                evaluate @ (Evaluate::Values(function)
                | Evaluate::UntilNull(function)
                | Evaluate::AfterNonNull(_, function)
                | Evaluate::Deferring(_, function)),
            comparer,
            edition,
            math,
            ..
        } = &self.node
        else {
            unreachable!("`method` has chosen this function");
        };
        // A constant array can be large, so it is borrowed instead of becoming a vector.
        let evaluate_operand = |it: &Expression| match it.as_fixed_value() {
            Some(RawBsonRef::Array(_)) => Ok(None),
            _ => it.evaluate_rows(inputs, rows).map(Some),
        };
        let vectors: Result<Vec<_>, _> = operands.iter().map(evaluate_operand).collect();
        let vectors = vectors?;
        let varying: Vec<&Vector> = vectors.iter().flatten().map(AsRef::as_ref).collect();
        if varying.len() == operands.len()
            && let Some(result) =
                by_kernel(name, &varying, comparer.order.is_of_bytes(), rows.len())
        {
            return Ok(Arc::new(result));
        }
        let state = EvaluationState::new(empty_document());
        let environment = state.environment();
        let mut values = Vec::with_capacity(operands.len());
        inputs.frame.map_rows(&varying, rows.len(), |row, out| {
            // Operands can share one vector, so the result may be many times larger than they are.
            inputs
                .frame
                .check(varying.iter().map(|it| it.value_bytes(row)).sum())?;
            values.clear();
            let mut has_null = false;
            for (operand, vector) in operands.iter().zip(&vectors) {
                let value = match vector {
                    Some(vector) => vector.get(row),
                    None => operand.as_fixed_value(),
                };
                let value = value.map(Value::Borrowed);
                has_null |= is_nullish(&value) && !operand.is_absent();
                values.push(value);
                if evaluate.stops(values.len(), has_null, *edition) {
                    break;
                }
            }
            let operands = Operands::new(name, &values, operands, comparer, *edition, environment);
            let result = function(&operands)?.map(|it| math.canonical(it));
            out.push(result.as_ref().map(RawBson::as_raw_bson_ref));
            Ok(())
        })
    }
}

fn empty_document() -> &'static RawDocument {
    RawDocument::from_bytes(&EMPTY_DOCUMENT).expect("it is a document")
}

fn by_kernel(name: &str, operands: &[&Vector], is_bytewise: bool, rows: usize) -> Option<Vector> {
    let calculate = |operator| kernels::calculate(operator, operands, rows);
    let (less, equal, greater) = match name {
        "$add" => return calculate(Arithmetic::Add),
        "$subtract" => return calculate(Arithmetic::Subtract),
        "$multiply" => return calculate(Arithmetic::Multiply),
        "$divide" => return calculate(Arithmetic::Divide),
        "$eq" => (false, true, false),
        "$ne" => (true, false, true),
        "$lt" => (true, false, false),
        "$lte" => (true, true, false),
        "$gt" => (false, false, true),
        "$gte" => (false, true, true),
        _ => return None,
    };
    let accepted = Accepted {
        less,
        equal,
        greater,
    };
    let flags = match operands {
        [left, Vector::Constant(Some(RawBson::String(right)))] if is_bytewise => {
            kernels::compare_strings(accepted, left, right)
        }
        [left, right] => kernels::compare(accepted, left, right, rows),
        _ => None,
    };
    flags.map(Vector::Boolean)
}

/// Makes a document of `fields` for each row, and returns those documents or the values of
/// `expression` in them.
fn on_documents(
    fields: &[(String, Arc<Vector>)],
    inputs: Inputs<'_>,
    rows: Rows<'_>,
    expression: Option<&Expression>,
) -> Outcome {
    let vectors: Vec<&Vector> = fields.iter().map(|(_, it)| &**it).collect();
    inputs.frame.map_rows(&vectors, rows.len(), |row, out| {
        let bytes = |(name, it): &(String, Arc<Vector>)| name.len() + 2 + it.value_bytes(row);
        let bytes: usize = fields.iter().map(bytes).sum();
        inputs.frame.check(bytes)?;
        let mut document = DocumentWriter::with_capacity(bytes + 8);
        for (name, vector) in fields {
            if let Some(value) = vector.get(row) {
                document.append(name, value);
            }
        }
        let document = document.finish();
        match expression {
            Some(it) => out.push(it.evaluate(&document)?.as_ref().map(Value::as_ref)),
            None => out.push(Some(RawBsonRef::Document(&document))),
        }
        Ok(())
    })
}

fn conditional(name: &str, operands: &[Expression], inputs: Inputs<'_>, rows: Rows<'_>) -> Outcome {
    let flags = match name {
        "$not" => {
            let flags = operands[0].test_rows(inputs, rows)?;
            flags.into_iter().map(|it| !it).collect()
        }
        "$and" | "$or" => {
            let test = |it: &Expression, rows: Rows<'_>| it.test_rows(inputs, rows);
            rows.short_circuit(operands, name == "$or", test)?
        }
        _ => return choose(name == "$ifNull", operands, inputs, rows),
    };
    Ok(Arc::new(Vector::Boolean(flags)))
}

/// `$ifNull`, or the operands of `$cond` and `$switch`: pairs of a condition and a result, and then
/// perhaps a default.
fn choose(
    is_if_null: bool,
    mut operands: &[Expression],
    inputs: Inputs<'_>,
    rows: Rows<'_>,
) -> Outcome {
    let evaluate =
        |it: &Expression, at: &[u32]| rows.within(at, |rows| it.evaluate_rows(inputs, rows));
    let mut open: Vec<u32> = (0..rows.len() as u32).collect();
    let mut results = Vec::new();
    // For each row, the position of its vector in `results`, and its position in that vector.
    let mut places = vec![(0, 0); rows.len()];
    while !open.is_empty() {
        let (first, rest) = operands.split_first().ok_or(Declined::Unsuitable)?;
        operands = rest;
        let (mut chosen, mut result) = (Cow::Borrowed(&open[..]), first);
        let mut left = Vec::new();
        if let (false, Some((then, rest))) = (is_if_null, operands.split_first()) {
            let flags = rows.within(&open, |rows| first.test_rows(inputs, rows))?;
            let with = |flag| {
                Vec::from_iter(
                    kernels::positions(&flags, flag)
                        .iter()
                        .map(|it| open[*it as usize]),
                )
            };
            (chosen, left) = (with(true).into(), with(false));
            (result, operands) = (then, rest);
        }
        let vector = evaluate(result, &chosen)?;
        let skips_nulls = is_if_null && !operands.is_empty();
        for (position, row) in chosen.iter().enumerate() {
            places[*row as usize] = (results.len(), position);
            let is_null = |kind| matches!(kind, ElementType::Null | ElementType::Undefined);
            if skips_nulls && vector.kind(position).is_none_or(is_null) {
                left.push(*row);
            }
        }
        if chosen.len() == rows.len() && left.is_empty() {
            return Ok(vector);
        }
        results.push(vector);
        open = left;
    }
    inputs.frame.build(rows.len(), |row, out| {
        let (result, position) = places[row];
        out.push_from(&results[result], position);
        Ok(())
    })
}
