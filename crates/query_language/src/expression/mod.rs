//! Aggregation expressions: field paths, variables, literals, objects, arrays and operators from a
//! registry.
//!
//! Evaluation is deterministic: its only inputs are one document, the variables, and the
//! [`Context`] given to the parser; it reads no clock. A missing value is `None`, as distinct from
//! null. Values that need no computation are borrowed from the document. The nesting of expressions
//! and computed values is bounded.
//!
//! Expressions also run when old log entries are applied, and those must keep their results.
//! Operators therefore check the version of the query language (`document::Edition`), usually with
//! `Operands::is_legacy`. Error codes may change in all editions, because they are not stored.

pub(crate) mod budget;
mod comparer;
mod condition;
mod constants;
mod environment;
mod indexed_array;
mod invariant;
mod loop_values;
mod needs;
mod operands;
mod operators;
mod parameter;
mod parse;
mod scope;
mod search_meta;
#[cfg(test)]
mod tests;
mod tree;
mod value;
mod vectors;
mod without_metadata;

use bson::raw::RawBsonRef;
use document::DocumentError;

use crate::context::Context;
pub(crate) use budget::{bytes_of, check_depth};
pub(crate) use operators::{
    TimeUnit, is_operator, is_unsupported, later_in_utc, operator_names, payload, positive_n,
};
pub(crate) use scope::Scope;
pub use tree::Expression;
pub(crate) use tree::{ParameterRead, follow};
pub use value::{Evaluation, Value};

impl Expression {
    /// Parses an expression in `context`.
    pub fn parse(
        specification: RawBsonRef<'_>,
        context: &Context,
    ) -> Result<Expression, DocumentError> {
        Expression::parse_in(specification, &Scope::new(context))
    }
}

impl<'p> Scope<'p> {
    /// The top-level scope: the variables of `context` and all operators.
    pub fn new(context: &'p Context) -> Scope<'p> {
        Scope::with_operators(context, operators::parse)
    }
}
