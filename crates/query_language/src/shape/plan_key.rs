//! The shapes of filters and projections in the key of the plan cache. The order of conditions, an
//! explicit `$and` and `$comment` do not affect them.

use bson::{RawBsonRef, RawDocument};

use crate::filter::syntax::{self, Clause, Tests};

/// The shape of a filter. The recursion is bounded: parsing limits the nesting depth of requests.
pub fn filter_key(filter: &RawDocument) -> String {
    let mut conditions = Vec::new();
    for clause in syntax::conjuncts(filter) {
        match clause {
            Clause::Comment(_) => {}
            Clause::Logical(connective, branches) => {
                let branches = branches.iter().map(filter_key).collect();
                conditions.push(format!("{}{}", connective.name(), joined(branches)));
            }
            Clause::Field(path, tests) => add_tests(&format!("{path:?}"), tests, &mut conditions),
            Clause::Expression(_) | Clause::Operator(..) => {
                let (name, argument) = clause.element();
                conditions.push(format!("{name} {}", outline(argument)));
            }
        }
    }
    joined(conditions)
}

fn joined(mut conditions: Vec<String>) -> String {
    conditions.sort_unstable();
    format!("({})", conditions.join(";"))
}

fn add_tests(path: &str, tests: Tests<'_>, conditions: &mut Vec<String>) {
    let nested = |operand| {
        let mut inner = Vec::new();
        add_tests("", Tests(operand), &mut inner);
        joined(inner)
    };
    for (operator, operand) in tests.iter() {
        conditions.push(match (operator, operand) {
            // These are not conditions of their own.
            ("$options" | "$comment", _) => continue,
            ("$elemMatch", RawBsonRef::Document(fields))
                if Tests(operand).operators().is_none() =>
            {
                format!("{path} {operator}{}", filter_key(fields))
            }
            ("$not" | "$elemMatch", _) => format!("{path} {operator}{}", nested(operand)),
            // `$exists: false` needs its own shape, because a sparse index can serve only
            // `$exists: true`.
            ("$exists", RawBsonRef::Boolean(false) | RawBsonRef::Int32(0)) => {
                format!("{path} $not$exists")
            }
            _ => format!("{path} {operator}"),
        });
    }
}

/// An expression without its constants.
fn outline(value: RawBsonRef<'_>) -> String {
    match value {
        RawBsonRef::Document(fields) => {
            let fields = fields.iter().map_while(Result::ok);
            let fields: Vec<String> = fields
                .map(|(name, value)| format!("{:?}:{}", name.as_str(), outline(value)))
                .collect();
            format!("{{{}}}", fields.join(","))
        }
        RawBsonRef::Array(members) => {
            let members = members.into_iter().map_while(Result::ok);
            let members: Vec<String> = members.map(outline).collect();
            format!("[{}]", members.join(","))
        }
        RawBsonRef::String(path) if path.starts_with('$') => format!("{path:?}"),
        _ => "?".to_owned(),
    }
}

/// The shape of a projection: its fields, and whether each is included or excluded.
pub fn projection_key(projection: &RawDocument) -> String {
    let fields = projection.iter().map_while(Result::ok);
    let mut fields: Vec<String> = fields
        .map(|(name, value)| {
            let said = match value {
                RawBsonRef::Boolean(false) | RawBsonRef::Int32(0) | RawBsonRef::Int64(0) => {
                    "0".to_owned()
                }
                RawBsonRef::Double(0.0) => "0".to_owned(),
                RawBsonRef::Boolean(_) | RawBsonRef::Int32(_) | RawBsonRef::Int64(_) => {
                    "1".to_owned()
                }
                RawBsonRef::Double(_) => "1".to_owned(),
                other => outline(other),
            };
            format!("{:?}:{said}", name.as_str())
        })
        .collect();
    fields.sort_unstable();
    fields.join(",")
}
