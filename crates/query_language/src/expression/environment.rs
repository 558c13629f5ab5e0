//! The runtime environment of an expression: documents, bound variables and the count of
//! iterations.

use bson::raw::{RawBsonRef, RawDocument};

use super::budget::Rounds;
use super::indexed_array::OffsetTables;
use super::value::Value;

/// The state that all parts of one evaluation share.
#[derive(Debug)]
pub(crate) struct EvaluationState<'a> {
    root: &'a RawDocument,
    rounds: Rounds,
}

/// The document and the variables bound around an expression. A result may borrow from those
/// (`'a`), and so outlive the evaluation (`'e`).
#[derive(Debug, Clone, Copy)]
pub(crate) struct Environment<'a, 'e> {
    state: &'e EvaluationState<'a>,
    /// `$$CURRENT`, where plain field paths start.
    pub current: RawBsonRef<'a>,
    innermost: Option<&'a Frame<'a>>,
    /// For the arrays in the documents and in constants. The outermost loop provides them.
    tables: Option<&'a OffsetTables>,
}

/// One bound variable, linked to the enclosing ones. A `value` of `None` means missing.
#[derive(Debug)]
pub(crate) struct Frame<'a> {
    value: Option<Value<'a>>,
    around: Option<&'a Frame<'a>>,
    tables: OffsetTables,
}

impl<'a> EvaluationState<'a> {
    /// Begins an evaluation on the document `root`.
    pub fn new(root: &'a RawDocument) -> EvaluationState<'a> {
        EvaluationState {
            root,
            rounds: Rounds::default(),
        }
    }

    /// The environment without bound variables.
    pub fn environment(&self) -> Environment<'a, '_> {
        Environment {
            state: self,
            current: RawBsonRef::Document(self.root),
            innermost: None,
            tables: None,
        }
    }
}

impl<'a, 'e> Environment<'a, 'e> {
    /// The value of `$$ROOT`.
    pub fn root(self) -> &'a RawDocument {
        self.state.root
    }

    /// The iterations of all loops of this evaluation.
    pub fn rounds(self) -> &'e Rounds {
        &self.state.rounds
    }

    /// Creates the frame that binds one more variable to `value`.
    pub fn bind(self, value: Option<Value<'a>>) -> Frame<'a> {
        Frame {
            value,
            around: self.innermost,
            tables: OffsetTables::default(),
        }
    }

    /// The environment in which `frame` is the innermost variable.
    pub fn inside<'b>(self, frame: &'b Frame<'b>) -> Environment<'b, 'b>
    where
        'e: 'b,
    {
        Environment {
            innermost: Some(frame),
            ..self
        }
    }

    /// The environment of a loop, which uses `tables` unless it is nested in another.
    pub fn in_loop(self, tables: &'a OffsetTables) -> Environment<'a, 'e> {
        Environment {
            tables: self.tables.or(Some(tables)),
            ..self
        }
    }

    /// The environment of a part of a loop's body that runs only once.
    pub fn outside_loops(self) -> Environment<'a, 'e> {
        Environment {
            tables: None,
            ..self
        }
    }

    /// The environment in which plain field paths begin at `current`.
    pub fn at(self, current: RawBsonRef<'a>) -> Environment<'a, 'e> {
        Environment { current, ..self }
    }

    /// The value of the variable that is `above` frames out from the innermost one.
    pub fn variable(self, above: usize) -> Option<RawBsonRef<'a>> {
        self.frame(above)?.value.as_ref().map(Value::as_ref)
    }

    /// The offset tables of that variable, or else of the document. `None` outside loops.
    pub fn tables(self, above: Option<usize>) -> Option<&'a OffsetTables> {
        match above {
            Some(above) => self.tables.and_then(|_| Some(&self.frame(above)?.tables)),
            None => self.tables,
        }
    }

    fn frame(self, above: usize) -> Option<&'a Frame<'a>> {
        let mut frame = self.innermost?;
        for _ in 0..above {
            frame = frame.around?;
        }
        Some(frame)
    }
}
