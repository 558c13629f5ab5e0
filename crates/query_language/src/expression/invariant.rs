//! Computes a part of a loop's body only once if it reads no variable of the loop, as `{$max: "$a"}`
//! in the condition of a `$filter`. It is still computed at its first use, so the errors are the same.

use document::Edition;

use super::environment::Environment;
use super::loop_values::INVARIANT;
use super::tree::{Evaluate, Expression, Node};
use super::value::{Evaluation, Value};

/// The node for such a part, which remembers its value if computing it may be costly.
pub(super) fn remembered(node: Node, edition: Edition) -> Node {
    let may_be_costly = match &node {
        // A path that crosses an array builds a new one.
        Node::Path(names) | Node::RootPath(names) => names.len() > 1,
        Node::Variable { names, .. } => !names.is_empty(),
        Node::Operator { folded, .. } => folded.is_none(),
        Node::Prepared(_) => true,
        _ => false,
    };
    if !may_be_costly || edition <= Edition::LAST_FROZEN {
        return node;
    }
    Node::operator(
        INVARIANT,
        vec![node.into()],
        Evaluate::Lazily(evaluate),
        edition,
    )
}

fn evaluate<'a>(operands: &'a [Expression], environment: Environment<'a, '_>) -> Evaluation<'a> {
    let part = &operands[0];
    let Some(tables) = environment.tables(None) else {
        return part.evaluate_in(environment);
    };
    let key = std::ptr::from_ref(part).addr();
    if let Some(value) = tables.values.get(key) {
        return Ok(value.map(Value::Borrowed));
    }
    // The parts within this one run only once, so they need not remember their values.
    let value = part.evaluate_in(environment.outside_loops())?;
    let is_path = matches!(
        part.node,
        Node::Path(_) | Node::RootPath(_) | Node::Variable { .. }
    );
    if is_path && !matches!(value, Some(Value::Owned(_))) {
        return Ok(value);
    }
    let value = tables.values.insert(key, value.map(Value::into_owned))?;
    Ok(value.map(Value::Borrowed))
}
