//! The lexical scope in which an expression is parsed.

use std::cell::Cell;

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
    /// The number of bound variables.
    variables: usize,
    outermost_loop: Option<&'p LoopReads>,
    depth: usize,
    /// Whether MongoDB's optimizer reaches this part of the expression.
    pub(super) is_optimized: bool,
}

/// The variables of a loop that the part of its body that is being parsed reads. Variables are
/// numbered from the outermost.
#[derive(Debug)]
pub(super) struct LoopReads {
    /// The first variable that the loop binds.
    first: usize,
    /// The first of that one and later ones that is read.
    first_read: Cell<usize>,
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
            variables: 0,
            outermost_loop: None,
            depth: 0,
            is_optimized: true,
        }
    }

    /// The scope with one more variable.
    pub fn bind(&'p self, name: &'p str) -> Scope<'p> {
        Scope {
            innermost: Some(BoundVariable { name, around: self }),
            variables: self.variables + 1,
            ..*self
        }
    }

    /// The state for [`Scope::in_loop`].
    pub(super) fn loop_reads(&self) -> LoopReads {
        LoopReads {
            first: self.variables,
            first_read: Cell::new(usize::MAX),
        }
    }

    /// The scope in which a loop binds its variables.
    pub(super) fn in_loop(&self, reads: &'p LoopReads) -> Scope<'p> {
        Scope {
            outermost_loop: self.outermost_loop.or(Some(reads)),
            ..*self
        }
    }

    /// Runs `parse` on an expression in this scope. Also returns whether that expression is in a loop,
    /// and has the same value in all iterations.
    pub(super) fn with_invariance<T>(&self, parse: impl FnOnce() -> T) -> (T, bool) {
        let Some(reads) = self.outermost_loop else {
            return (parse(), false);
        };
        let before = reads.first_read.replace(usize::MAX);
        let parsed = parse();
        let first_read = reads.first_read.get();
        reads.first_read.set(first_read.min(before));
        (parsed, first_read >= self.variables)
    }

    /// Notes that the expression has another value whenever it is evaluated.
    pub(super) fn note_random(&self) {
        if let Some(reads) = self.outermost_loop {
            reads.first_read.set(0);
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

    /// The number of variables that were bound after `name`, which the caller reads; `None` if it is
    /// not in scope.
    pub fn position(&self, name: &str) -> Option<usize> {
        let mut scope = self;
        let mut above = 0;
        while let Some(bound) = &scope.innermost {
            if bound.name == name {
                let number = self.variables - 1 - above;
                if let Some(reads) = self.outermost_loop.filter(|it| number >= it.first) {
                    reads.first_read.set(reads.first_read.get().min(number));
                }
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
