//! Operators whose argument is an object of named parameters.

use bson::raw::RawBsonRef;
use document::{DocumentError, display, raw};

use crate::expression::operands::fail;
use crate::expression::scope::Scope;
use crate::expression::tree::Expression;

/// An operator's parameters, and MongoDB's error codes for invalid arguments.
#[derive(Debug)]
pub(super) struct NamedParameters {
    /// The error code for an argument that is not an object.
    pub not_object: i32,
    /// The error code for an unknown parameter.
    pub unknown: i32,
    pub wording: Wording,
    pub parameters: &'static [Parameter],
}

/// A parameter's name and, if it is required, the error code for omitting it.
pub(super) type Parameter = (&'static str, Option<i32>);

/// Which of MongoDB's two wordings an operator uses for these errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wording {
    /// "$map only supports an object as its argument"
    Supports,
    /// "$reduce requires an object as an argument, found: int"
    Requires,
}

impl NamedParameters {
    /// The parameters that `scope` allows, if MongoDB added the last `recent` ones after 8.0.
    pub fn allowed_in(self, scope: &Scope<'_>, recent: usize) -> NamedParameters {
        if scope.context().has_recent_syntax() {
            return self;
        }
        let parameters = &self.parameters[..self.parameters.len() - recent];
        NamedParameters { parameters, ..self }
    }

    /// Parses the arguments in parameter order; omitted ones evaluate to missing.
    pub fn parse(
        &self,
        name: &str,
        argument: RawBsonRef<'_>,
        scope: &Scope<'_>,
    ) -> Result<Vec<Expression>, DocumentError> {
        let arguments = self.arguments(name, argument)?;
        let parsed = arguments.into_iter().map(|argument| match argument {
            Some(argument) => Expression::parse_in(argument, scope),
            None => Ok(Expression::not_given()),
        });
        parsed.collect()
    }

    /// The unparsed arguments in parameter order.
    pub fn arguments<'a>(
        &self,
        name: &str,
        argument: RawBsonRef<'a>,
    ) -> Result<Vec<Option<RawBsonRef<'a>>>, DocumentError> {
        let RawBsonRef::Document(named) = argument else {
            let found = display::type_name(argument.element_type());
            return fail(
                self.not_object,
                match self.wording {
                    Wording::Supports => format!("{name} only supports an object as its argument"),
                    Wording::Requires => {
                        format!("{name} requires an object as an argument, found: {found}")
                    }
                },
            );
        };
        let mut arguments = vec![None; self.parameters.len()];
        for given in raw::elements(named) {
            let known = self.parameters.iter();
            let Some(index) = known.clone().position(|(known, _)| *known == given.name) else {
                return fail(
                    self.unknown,
                    match self.wording {
                        Wording::Supports => {
                            format!("Unrecognized parameter to {name}: {}", given.name)
                        }
                        Wording::Requires => {
                            format!("{name} found an unknown argument: {}", given.name)
                        }
                    },
                );
            };
            arguments[index] = Some(given.value());
        }
        for ((parameter, required), argument) in self.parameters.iter().zip(&arguments) {
            if let (Some(code), None) = (required, argument) {
                return fail(
                    *code,
                    match self.wording {
                        Wording::Supports => format!("Missing '{parameter}' parameter to {name}"),
                        Wording::Requires => {
                            format!("{name} requires '{parameter}' to be specified")
                        }
                    },
                );
            }
        }
        Ok(arguments)
    }
}
