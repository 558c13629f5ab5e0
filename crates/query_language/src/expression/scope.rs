//! The lexical scope in which an expression is parsed.

use bson::raw::RawBsonRef;
use document::{DocumentError, ErrorKind};

use super::budget::EXPRESSION_DEPTH_MAX;
use super::tree::Expression;
use crate::context::Context;

/// Parses `{name: argument}`.
pub(super) type ParseOperator =
    fn(&str, RawBsonRef<'_>, &Scope<'_>) -> Result<Expression, DocumentError>;

/// The variables that are in scope for an expression, as a linked list from the innermost outward.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scope<'p> {
    context: &'p Context,
    operators: ParseOperator,
    innermost: Option<BoundVariable<'p>>,
    depth: usize,
    /// Whether MongoDB's optimizer reaches this part of the expression.
    pub(super) is_optimized: bool,
}

#[derive(Debug, Clone, Copy)]
struct BoundVariable<'p> {
    name: &'p str,
    around: &'p Scope<'p>,
}

impl<'p> Scope<'p> {
    /// A top-level scope with only the variables of `context`.
    pub(super) fn with_operators(context: &'p Context, operators: ParseOperator) -> Scope<'p> {
        Scope {
            context,
            operators,
            innermost: None,
            depth: 0,
            is_optimized: true,
        }
    }

    /// The scope with one more variable.
    pub fn bind(&'p self, name: &'p str) -> Scope<'p> {
        Scope {
            innermost: Some(BoundVariable { name, around: self }),
            ..*self
        }
    }

    /// The scope one nesting level deeper; fails at the depth limit.
    pub fn deeper(&self) -> Result<Scope<'p>, DocumentError> {
        if self.depth == EXPRESSION_DEPTH_MAX {
            return Err(DocumentError::new(
                ErrorKind::Overflow,
                format!("Exceeded maximum nested expression depth: {EXPRESSION_DEPTH_MAX}"),
            ));
        }
        Ok(Scope {
            depth: self.depth + 1,
            ..*self
        })
    }

    /// The number of variables that were bound after `name`; `None` if it is not in scope.
    pub fn position(&self, name: &str) -> Option<usize> {
        let mut scope = self;
        let mut above = 0;
        while let Some(bound) = &scope.innermost {
            if bound.name == name {
                return Some(above);
            }
            above += 1;
            scope = bound.around;
        }
        None
    }

    /// Parses `{name: argument}` with the scope's operator parser.
    pub fn parse_operator(
        &self,
        name: &str,
        argument: RawBsonRef<'_>,
    ) -> Result<Expression, DocumentError> {
        (self.operators)(name, argument, self)
    }

    pub fn context(&self) -> &'p Context {
        self.context
    }
}
