//! `$regexMatch $regexFind $regexFindAll`: regular expressions over a string.

use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef};
use bson::{RawArrayBuf, RawDocumentBuf};
use document::raw::DocumentWriter;
use document::{DocumentError, Edition};

use super::named::{NamedParameters, Wording};
use crate::expression::budget;
use crate::expression::environment::{Environment, EvaluationState};
use crate::expression::operands::fail;
use crate::expression::scope::Scope;
use crate::expression::tree::{Compute, Expression, Node};
use crate::expression::value::{Computation, Value, is_nullish};
use crate::pattern::{Groups, Pattern};
use crate::wanted::ReadPaths;
use crate::{failure, interruption};

const REGEX: NamedParameters = NamedParameters {
    not_object: 51103,
    unknown: 31024,
    wording: Wording::Requires,
    parameters: &[
        ("input", Some(31022)),
        ("regex", Some(31023)),
        ("options", None),
    ],
};

#[derive(Debug, Clone, Copy)]
enum SearchMode {
    Whether,
    First,
    All,
}

#[derive(Debug)]
struct Search {
    name: &'static str,
    mode: SearchMode,
    input: Expression,
    regex: Expression,
    options: Option<Expression>,
    edition: Edition,
    /// The precompiled pattern if `regex` and `options` are constants; `Some(None)` for a null
    /// `regex`.
    compiled: Option<Option<Pattern>>,
}

pub(super) fn parse_match(
    _: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    parse("$regexMatch", SearchMode::Whether, argument, scope)
}

pub(super) fn parse_find(
    _: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    parse("$regexFind", SearchMode::First, argument, scope)
}

pub(super) fn parse_find_all(
    _: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    parse("$regexFindAll", SearchMode::All, argument, scope)
}

fn parse(
    name: &'static str,
    mode: SearchMode,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let arguments = REGEX.arguments(name, argument)?;
    let options = arguments[2].map(|options| Expression::parse_in(options, scope));
    let mut search = Search {
        name,
        mode,
        input: Expression::parse_in(arguments[0].expect("required"), scope)?,
        regex: Expression::parse_in(arguments[1].expect("required"), scope)?,
        options: options.transpose()?,
        edition: scope.context().edition(),
        compiled: None,
    };
    let constant = |expression: &Expression| expression.as_constant().is_some();
    if constant(&search.regex) && search.options.as_ref().is_none_or(constant) {
        let nothing = RawDocumentBuf::new();
        let state = EvaluationState::new(&nothing);
        search.compiled = Some(search.pattern(state.environment())?);
    }
    Ok(Node::Prepared(Arc::new(search)).into())
}

impl Search {
    /// The compiled pattern; `None` if it is null.
    fn pattern(&self, environment: Environment<'_, '_>) -> Result<Option<Pattern>, DocumentError> {
        let name = self.name;
        let regex = self.regex.evaluate_in(environment)?;
        let options = match &self.options {
            Some(options) => options.evaluate_in(environment)?,
            None => None,
        };
        let options = match options.as_ref().map(Value::as_ref) {
            Some(RawBsonRef::String(options)) => options,
            _ if is_nullish(&options) => "",
            _ => {
                return fail(
                    51106,
                    format!("{name} needs 'options' to be of type string"),
                );
            }
        };
        let (pattern, own_options) = match regex.as_ref().map(Value::as_ref) {
            Some(RawBsonRef::String(pattern)) => (pattern, ""),
            Some(RawBsonRef::RegularExpression(regex)) => {
                (regex.pattern.as_str(), regex.options.as_str())
            }
            _ if is_nullish(&regex) => return Ok(None),
            _ => {
                return fail(
                    51105,
                    format!("{name} needs 'regex' to be of type string or regex"),
                );
            }
        };
        if !own_options.is_empty() && !options.is_empty() {
            return fail(
                51107,
                format!(
                    "{name} found regex option(s) specified in both 'regex' and 'option' fields"
                ),
            );
        }
        let chosen = if own_options.is_empty() {
            options
        } else {
            own_options
        };
        compile(name, pattern, chosen, self.edition).map(Some)
    }
}

/// Compiles a pattern for the operator `name`.
pub(super) fn compile(
    name: &str,
    pattern: &str,
    options: &str,
    edition: Edition,
) -> Result<Pattern, DocumentError> {
    Pattern::compile_capturing(pattern, options, edition).or_else(|error| match error.kind.code() {
        51091 => fail(51111, format!("Invalid Regex in {name}: {}", error.message)),
        _ => Err(error),
    })
}

impl Compute for Search {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation {
        let input = self.input.evaluate_in(environment)?;
        let text = match input.as_ref().map(Value::as_ref) {
            Some(RawBsonRef::String(text) | RawBsonRef::Symbol(text)) => Some(text),
            _ if is_nullish(&input) => None,
            _ => {
                return fail(
                    51104,
                    format!("{} needs 'input' to be of type string", self.name),
                );
            }
        };
        let fresh;
        let pattern = match &self.compiled {
            Some(compiled) => compiled,
            None => {
                fresh = self.pattern(environment)?;
                &fresh
            }
        };
        let (Some(text), Some(pattern)) = (text, pattern) else {
            return Ok(Some(match self.mode {
                SearchMode::Whether => RawBson::Boolean(false),
                SearchMode::First => RawBson::Null,
                SearchMode::All => RawBson::Array(RawArrayBuf::new()),
            }));
        };
        // Finding the groups of a match takes a slower engine than finding whether there is one.
        if matches!(self.mode, SearchMode::Whether) && self.edition > Edition::LAST_FROZEN {
            let is_found = failure::checked(|| Ok(pattern.matches(RawBsonRef::String(text))))?;
            return Ok(Some(RawBson::Boolean(is_found)));
        }
        let mut matches = pattern.captures(text);
        let mut position = Position::default();
        Ok(Some(match self.mode {
            SearchMode::Whether => RawBson::Boolean(matches.next().transpose()?.is_some()),
            SearchMode::First => match matches.next().transpose()? {
                Some(found) => RawBson::Document(shown(text, &found, &mut position)?),
                None => RawBson::Null,
            },
            SearchMode::All => {
                let mut all = RawArrayBuf::new();
                for found in matches {
                    interruption::count(pattern.groups())?;
                    all.push(shown(text, &found?, &mut position)?);
                    budget::check_bytes(all.as_bytes().len())?;
                }
                RawBson::Array(all)
            }
        }))
    }

    fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        let mut operands = [&self.input, &self.regex].into_iter().chain(&self.options);
        operands.all(|operand| operand.add_needs(fields))
    }
}

/// Converts ascending byte offsets to code point offsets incrementally.
#[derive(Default)]
struct Position {
    bytes: usize,
    code_points: usize,
}

impl Position {
    fn advance(&mut self, text: &str, bytes: usize) -> usize {
        if let Some(passed) = text.get(self.bytes..bytes) {
            self.code_points += passed.chars().count();
            self.bytes = bytes;
        }
        self.code_points
    }
}

/// Builds the result `{match, idx, captures}` for one match; `idx` counts code points.
fn shown(
    text: &str,
    found: &Groups,
    position: &mut Position,
) -> Result<RawDocumentBuf, DocumentError> {
    let part = |index: usize| found[index].clone().and_then(|part| text.get(part));
    let begin = found[0].as_ref().map_or(0, |whole| whole.start);
    let position = position.advance(text, begin);
    let mut out = DocumentWriter::with_capacity(64);
    out.append("match", RawBsonRef::String(part(0).unwrap_or("")));
    out.append("idx", RawBsonRef::Int32(position as i32));
    let begun = out.begin_array("captures");
    for index in 1..found.len() {
        let value = part(index).map_or(RawBsonRef::Null, RawBsonRef::String);
        out.append(&(index - 1).to_string(), value);
        budget::check_growth(out.len())?;
    }
    out.end(begun);
    Ok(out.finish())
}
