//! Static analysis of the fields that an expression reads.

use std::collections::BTreeSet;

use bson::RawDocumentBuf;
use bson::raw::RawBson;
use document::DocumentError;
use document::path::split_first;

use super::loop_values::INVARIANT;
use super::tree::{Expression, Node};
use super::value::Value;
use crate::wanted::{ReadPaths, Wanted};

impl Expression {
    /// The value of an expression that reads no field, with missing as null; `None` for any other
    /// expression.
    pub(crate) fn evaluate_if_constant(&self) -> Result<Option<RawBson>, DocumentError> {
        let mut needed = BTreeSet::new();
        if !self.add_needs(&mut needed) || !needed.is_empty() {
            return Ok(None);
        }
        let nothing = RawDocumentBuf::new();
        let value = self.evaluate(&nothing)?;
        Ok(Some(value.map_or(RawBson::Null, Value::into_owned)))
    }

    /// Adds the paths that the value depends on to `fields`. Returns false if it may depend on any
    /// field, in which case no field may be dropped.
    pub(crate) fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        match &self.node {
            Node::Constant(_) | Node::Folded(_) | Node::Missing | Node::NotGiven => true,
            // The operator that binds the variable reports what its value depends on.
            Node::Variable { .. } => true,
            Node::Prepared(prepared) => prepared.add_needs(fields),
            Node::Path(names) | Node::RootPath(names) if names.is_empty() => false,
            Node::Path(names) | Node::RootPath(names) => {
                fields.add_read(&mut names.iter().map(String::as_str));
                true
            }
            Node::Object(members) => members.iter().all(|(_, value)| value.add_needs(fields)),
            Node::Array(items) => items.iter().all(|item| item.add_needs(fields)),
            Node::Operator { operands, .. } => {
                operands.iter().all(|operand| operand.add_needs(fields))
            }
        }
    }

    /// Whether the value may depend on a [parameter](crate::context::Parameters).
    pub(crate) fn may_read_parameters(&self) -> bool {
        struct Found(bool);
        impl ReadPaths for Found {
            fn add_read(&mut self, _: &mut dyn Iterator<Item = &str>) {}

            fn add_parameter(&mut self) {
                self.0 = true;
            }
        }
        let mut found = Found(false);
        !self.add_needs(&mut found) || found.0
    }

    /// Whether there is an operator other than comparisons and logical ones, which never fail.
    pub(crate) fn may_fail(&self) -> bool {
        match &self.node {
            Node::Object(members) => members.iter().any(|(_, value)| value.may_fail()),
            Node::Array(operands)
            | Node::Operator {
                name:
                    "$and" | "$or" | "$not" | "$eq" | "$ne" | "$lt" | "$lte" | "$gt" | "$gte"
                    | INVARIANT,
                operands,
                ..
            } => operands.iter().any(Expression::may_fail),
            other => matches!(other, Node::Operator { .. } | Node::Prepared(_)),
        }
    }

    /// Adds to `input` what it takes to compute the part `result` of the value, and to fail where
    /// computing all of it would.
    pub(crate) fn add_wanted(&self, result: &Wanted, input: &mut Wanted) {
        let whole = &Wanted::Whole;
        let parts: &[&Wanted] = match &self.node {
            Node::Path(names) | Node::RootPath(names) => {
                return input.add_copy(names.iter().map(String::as_str), result);
            }
            Node::Object(members) => {
                for (name, value) in members {
                    value.add_wanted(&result.at([name.as_str()]), input);
                }
                return;
            }
            Node::Operator { name, .. } => match *name {
                "$size" | "$isArray" | "$type" => &[&Wanted::Position],
                "$first" | "$last" | "$ifNull" | "$mergeObjects" => &[result],
                "$arrayElemAt" | "$slice" => &[result, whole],
                "$cond" => &[whole, result],
                _ => &[],
            },
            _ => &[],
        };
        // The last part applies to all further operands.
        if let (Some(last), Some((_, operands))) = (parts.last(), self.as_operator()) {
            for (position, operand) in operands.iter().enumerate() {
                operand.add_wanted(parts.get(position).unwrap_or(last), input);
            }
        } else if !self.add_needs(input) {
            *input = Wanted::Whole;
        }
    }

    /// Like [`Expression::add_needs`], but adds dotted paths where it can. The value does not
    /// depend on the other fields of the documents along them.
    pub(crate) fn add_paths(&self, paths: &mut BTreeSet<String>) -> bool {
        match &self.node {
            Node::Path(names) | Node::RootPath(names) if !names.is_empty() => {
                paths.insert(names.join("."));
                !names.iter().any(|name| name.contains('.'))
            }
            Node::Object(members) => members.iter().all(|(_, value)| value.add_paths(paths)),
            Node::Array(items) => items.iter().all(|item| item.add_paths(paths)),
            Node::Operator { operands, .. } => operands.iter().all(|it| it.add_paths(paths)),
            _ => {
                let mut fields = BTreeSet::new();
                // A name with a dot, which `$getField` can read, is not a path.
                let is_known =
                    self.add_needs(&mut fields) && !fields.iter().any(|it| it.contains('.'));
                paths.append(&mut fields);
                is_known
            }
        }
    }

    /// The input path whose value appears at `path` in the resulting document; `None` if that is
    /// not certain.
    pub(crate) fn origin(&self, path: &str) -> Option<String> {
        let (name, below) = split_first(path);
        match &self.node {
            Node::Path(names) | Node::RootPath(names) if names.is_empty() => Some(path.to_owned()),
            Node::Object(members) => {
                let mut given = members.iter().filter(|(member, _)| member == name);
                match (given.next()?.1.as_path()?, below, given.next()) {
                    ([field], None, None) => Some(field.clone()),
                    ([field], Some(below), None) => Some(format!("{field}.{below}")),
                    _ => None,
                }
            }
            Node::Operator {
                name: "$mergeObjects",
                operands,
                ..
            } => {
                // The origin is certain only if a single operand can have the field. With several,
                // an earlier operand's value is used whenever a later operand lacks the field.
                let mut sources = operands.iter().filter(|operand| operand.may_have(name));
                match (sources.next()?, sources.next()) {
                    (only, None) => only.origin(path),
                    _ => None,
                }
            }
            _ => None,
        }
    }

    /// Whether the resulting document preserves the value at `path`, if the input has one.
    pub(crate) fn keeps_existing(&self, path: &str) -> bool {
        match self.as_operator() {
            Some(("$mergeObjects", operands)) => {
                let name = split_first(path).0;
                let last = operands.iter().rfind(|operand| operand.may_have(name));
                last.is_some_and(|last| last.keeps_existing(path))
            }
            _ => self.origin(path).is_some_and(|origin| origin == path),
        }
    }

    /// Whether the value may be a document with the field `name`.
    fn may_have(&self, name: &str) -> bool {
        let members = self.as_object();
        members.is_none_or(|members| members.iter().any(|(member, _)| member == name))
    }
}
