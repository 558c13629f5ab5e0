//! Provides the virtual collection that a read reaches through a view or a join. A snapshot does not
//! contain it, so it would otherwise appear empty.

use std::collections::BTreeSet;

use bson::RawArray;
use database::read_point::ReadView;
use query_language::aggregation::syntax::add_joined;
use state_machine::Namespace;

use super::member_collections::{extend, is_oplog, is_virtual};
use super::server::Server;
use crate::failure::{Code, Failure};

/// Adds to `view` the virtual collection that a read of `namespace` with `pipeline` needs, whether
/// as its own collection or indirectly. Every aggregation pays for this, so it does not parse.
pub(crate) fn complete(
    server: &Server,
    mut view: ReadView,
    namespace: &Namespace,
    pipeline: Option<&RawArray>,
) -> Result<ReadView, Failure> {
    let database = namespace.database.as_str();
    let mut open = Vec::new();
    if let Some(pipeline) = pipeline {
        add_joined(pipeline, &mut open);
    }
    let is_overlaid =
        is_virtual(database, &namespace.collection) && !is_oplog(database, &namespace.collection);
    if is_overlaid || view.catalog().is_view(namespace) {
        open.push(namespace.collection.clone());
    }
    let mut seen = BTreeSet::new();
    while let Some(name) = open.pop() {
        if !seen.insert(name.clone()) {
            continue;
        }
        let reached = Namespace::new(database, name);
        if is_virtual(database, &reached.collection) {
            view = overlay(server, view, &reached)?;
        } else if let Ok(Some((source, stages))) = view.catalog().resolve_view(&reached) {
            open.push(source.collection);
            add_joined(&stages, &mut open);
        }
    }
    Ok(view)
}

fn overlay(server: &Server, view: ReadView, namespace: &Namespace) -> Result<ReadView, Failure> {
    let (code, how) = match view {
        ReadView::Applied(below) => {
            match extend(server, &namespace.database, &namespace.collection, &below)? {
                Some(extended) => return Ok(ReadView::Extended(extended)),
                None => (Code::CommandNotSupported, "through a view or a join"),
            }
        }
        ReadView::Extended(_) => (Code::CommandNotSupported, "with another virtual collection"),
        ReadView::Transaction(_) => (Code::OperationNotSupportedInTransaction, "in a transaction"),
    };
    Err(Failure::new(code, format!("cannot read {namespace} {how}")))
}
