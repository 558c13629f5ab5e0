//! Parses a specification into an [`Expression`]. Operators are parsed by the callback in the
//! [`Scope`], and their parsers call back here for their operands.

use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::raw::{self, elements, members};
use document::{DocumentError, Edition, display, work};

use super::invariant;
use super::parameter::ParameterPath;
use super::scope::Scope;
use super::search_meta::SearchMetaPath;
use super::tree::{Expression, Node, ParameterRead, follow};
use super::value::Value;
use super::without_metadata::WithoutMetadata;
use crate::field_path::{check_name, check_path_in};
use crate::{interruption, resources};

impl Expression {
    /// Parses an expression with the variables of `scope`.
    pub(crate) fn parse_in(
        specification: RawBsonRef<'_>,
        scope: &Scope<'_>,
    ) -> Result<Expression, DocumentError> {
        let scope = &scope.deeper()?;
        interruption::count(1)?;
        let (node, is_invariant) = scope.with_invariance(|| parse_node(specification, scope));
        let mut node = node?;
        if is_invariant {
            node = invariant::remembered(node, scope.context().edition());
        }
        Ok(Expression { node })
    }
}

fn parse_node(specification: RawBsonRef<'_>, scope: &Scope<'_>) -> Result<Node, DocumentError> {
    Ok(match specification {
        RawBsonRef::String(text) => match text.strip_prefix('$') {
            Some(path) => parse_path(path, scope)?,
            None => Node::Constant(raw::owned(specification)),
        },
        RawBsonRef::Document(document) => parse_object(document, scope)?,
        RawBsonRef::Array(array) => {
            let items = members(array).map(|item| Expression::parse_in(item, scope));
            folded(items.collect::<Result<_, _>>()?, scope.context().edition())
        }
        literal => Node::Constant(raw::owned(literal)),
    })
}

/// Parses a list of operands; a non-array is a single operand.
pub(super) fn list(
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Vec<Expression>, DocumentError> {
    match argument {
        RawBsonRef::Array(array) => raw::members(array)
            .map(|operand| Expression::parse_in(operand, scope))
            .collect(),
        single => Ok(vec![Expression::parse_in(single, scope)?]),
    }
}

/// Constant-folds an array of constants. The frozen editions build one with documents each time,
/// because they charge for that.
fn folded(items: Vec<Expression>, edition: Edition) -> Node {
    let is_fixed = |item: &Expression| {
        item.as_fixed_value().is_some() || edition > Edition::LAST_FROZEN && item.is_literal()
    };
    if !items.iter().all(is_fixed) {
        return Node::Array(items);
    }
    let values = Vec::from_iter(items.iter().map(literal_value));
    Node::Folded(RawBson::Array(raw::array_of(
        values.iter().map(Value::as_ref),
    )))
}

/// The value of a literal. Its arrays are folded already.
fn literal_value(literal: &Expression) -> Value<'_> {
    let Some(fields) = literal.as_object() else {
        return Value::Borrowed(literal.as_fixed_value().expect("it is a literal"));
    };
    let mut out = raw::DocumentWriter::with_capacity(64);
    for (name, value) in fields {
        out.append(name, literal_value(value).as_ref());
    }
    Value::Owned(RawBson::Document(out.finish()))
}

impl Expression {
    /// Whether parsing has found the value to be the same for every document.
    pub(crate) fn is_constant(&self) -> bool {
        match &self.node {
            Node::Constant(_) | Node::Folded(_) | Node::Missing | Node::NotGiven => true,
            Node::Path(_) | Node::RootPath(_) | Node::Variable { .. } | Node::Prepared(_) => false,
            Node::Object(fields) => fields.iter().all(|(_, value)| value.is_constant()),
            Node::Array(items) => items.iter().all(Expression::is_constant),
            Node::Operator { folded, .. } => folded.is_some(),
        }
    }
}

fn parse_object(document: &RawDocument, scope: &Scope<'_>) -> Result<Node, DocumentError> {
    let mut fields = Vec::new();
    for field in elements(document) {
        let is_late_operator = !fields.is_empty() && field.name.starts_with('$');
        if is_late_operator || field.name.is_empty() && scope.context().is_strict() {
            check_name(field.name)?;
        }
        if field.name.starts_with('$') {
            if !fields.is_empty() {
                return Err(DocumentError::location(
                    16410,
                    format!(
                        "FieldPath field names may not start with '$', given '{}'.",
                        field.name
                    ),
                ));
            }
            if elements(document).count() != 1 {
                return Err(DocumentError::location(
                    15983,
                    format!(
                        "an object representing an expression must have exactly one field: {}",
                        display::document(document)
                    ),
                ));
            }
            let mut node = scope.parse_operator(field.name, field.value())?.node;
            if let Node::Operator {
                operands, folded, ..
            } = &mut node
                && scope.context().edition() > Edition::LAST_FROZEN
                && operands.iter().all(Expression::is_constant)
            {
                *folded = Some(Arc::default());
            }
            return Ok(node);
        }
        if field.name.is_empty() && scope.context().is_strict() {
            return Err(DocumentError::location(
                15998,
                "FieldPath field names may not be empty strings.",
            ));
        }
        if field.name.contains('.') {
            return Err(DocumentError::location(
                16412,
                "FieldPath field names may not contain '.'. Consider using $getField or $setField.",
            ));
        }
        fields.push((
            field.name.to_owned(),
            Expression::parse_in(field.value(), scope)?,
        ));
    }
    Ok(Node::Object(fields))
}

/// Parses the text after the first dollar sign: `a.b`, `$ROOT`, `$CURRENT.a` or `$variable.a`.
fn parse_path(path: &str, scope: &Scope<'_>) -> Result<Node, DocumentError> {
    let Some(variable) = path.strip_prefix('$') else {
        if path.is_empty() {
            return Err(DocumentError::location(
                16872,
                "'$' by itself is not a valid FieldPath",
            ));
        }
        check_path_in(path, scope.context().edition())?;
        let names = names_of(path);
        // A plain path starts at `$$CURRENT`, which `$let` may have rebound.
        return Ok(match scope.position("CURRENT") {
            Some(above) => Node::Variable { above, names },
            None if scope.context().binds_current() => {
                parse_path(&format!("$CURRENT.{path}"), scope)?
            }
            None => Node::Path(names),
        });
    };
    let (name, names) = match variable.split_once('.') {
        Some(("", _)) => ("", Vec::new()),
        Some((_, "")) => {
            return Err(DocumentError::location(
                40353,
                "FieldPath must not end with a '.'.",
            ));
        }
        Some((name, rest)) => {
            check_path_in(rest, scope.context().edition())?;
            (name, names_of(rest))
        }
        None => (variable, Vec::new()),
    };
    if let Some(above) = scope.position(name) {
        return Ok(Node::Variable { above, names });
    }
    let context = scope.context();
    context.note_use(|uses| {
        uses.variables.insert(name.to_owned());
    });
    if let Some(parameters) = context.parameters()
        && let Some(position) = parameters.names.iter().rposition(|it| it == name)
    {
        return Ok(Node::Prepared(Arc::new(ParameterPath {
            parameters: Arc::clone(parameters),
            read: ParameterRead { position, names },
        })));
    }
    let missing = || match context.edition() {
        // `Edition::First` treats an argument whose value is missing as if it were omitted.
        Edition::First => Node::NotGiven,
        Edition::Second | Edition::Third | Edition::Fourth => Node::Missing,
    };
    let constant = |value: Option<Value<'_>>| {
        value.map_or_else(missing, |value| Node::Constant(value.into_owned()))
    };
    let hides_metadata = names.is_empty() && context.metadata().is_carried;
    match name {
        "ROOT" if hides_metadata => Ok(Node::Prepared(Arc::new(WithoutMetadata::Root))),
        "CURRENT" if hides_metadata && !context.binds_current() => {
            Ok(Node::Prepared(Arc::new(WithoutMetadata::Current)))
        }
        "ROOT" => Ok(Node::RootPath(names)),
        "CURRENT" if !context.binds_current() => Ok(Node::Path(names)),
        "REMOVE" => Ok(missing()),
        "NOW" => {
            let now = context.now().ok_or_else(|| unavailable(name))?;
            Ok(constant(follow(RawBsonRef::DateTime(now), &names)))
        }
        "" => Err(DocumentError::failed_to_parse(
            "empty variable names are not allowed",
        )),
        "CLUSTER_TIME" => {
            let time = context.cluster_time().ok_or_else(|| unavailable(name))?;
            Ok(constant(follow(RawBsonRef::Timestamp(time), &names)))
        }
        "USER_ROLES" => {
            let roles = context.user_roles().ok_or_else(|| unavailable(name))?;
            resources::hold_copy(work::value_bytes(roles))?;
            Ok(constant(follow(roles, &names)))
        }
        "SEARCH_META" if context.supports_search() => {
            let meta = context.search_meta()?;
            Ok(Node::Prepared(Arc::new(SearchMetaPath { meta, names })))
        }
        "SEARCH_META" | "JS_SCOPE" | "IS_MR" => Err(unavailable(name)),
        _ => match context.variable(name) {
            Some(value) => {
                // Each reference to the variable copies its value, so account for the memory.
                let value = value.and_then(|value| follow(value, &names));
                resources::hold_copy(
                    value
                        .as_ref()
                        .map_or(0, |value| work::value_bytes(value.as_ref())),
                )?;
                Ok(constant(value))
            }
            None if name.starts_with(|c: char| c.is_ascii() && !c.is_ascii_alphabetic()) => {
                Err(DocumentError::failed_to_parse(format!(
                    "'{name}' starts with an invalid character for a variable name"
                )))
            }
            None => Err(DocumentError::location(
                17276,
                format!("Use of undefined variable: {name}"),
            )),
        },
    }
}

fn unavailable(name: &str) -> DocumentError {
    DocumentError::location(
        51144,
        format!("Builtin variable '$${name}' is not available"),
    )
}

fn names_of(path: &str) -> Vec<String> {
    path.split('.').map(str::to_owned).collect()
}
