//! `$literal`: returns its argument unevaluated.

use bson::raw::RawBsonRef;
use document::DocumentError;

use crate::expression::scope::Scope;
use crate::expression::tree::Expression;

pub(super) fn parse(
    _: &str,
    argument: RawBsonRef<'_>,
    _: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    Ok(Expression::constant(argument))
}
