//! `create`.

use database::catalog;
use document::raw::DocumentWriter;
use requests::definitions::create::{FIELDS, plan};
use requests::definitions::view_definition::ViewDefinition;
use state_machine::{Namespace, Snapshot};

use super::{Command, Prepared};
use crate::command_entry::{Access, InTransaction};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::{member_collections, read_point};
use crate::request::Type;
use crate::security::{Need, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(FIELDS),
    access: Access::Write,
    in_api_1: true,
    in_transaction: InTransaction::Statement,
    names_collection: true,
    types: &[
        ("autoIndexId", Type::Flag),
        ("temp", Type::Flag),
        ("flags", Type::Number),
        ("size", Type::Number),
        ("max", Type::Number),
        ("expireAfterSeconds", Type::Number),
        ("timeseries", Type::Object),
        ("encryptedFields", Type::Object),
    ],
    ..Command::parsed("create", "create a collection or view", prepare)
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let namespace = Namespace::new(request.database, request.collection()?);
    let view = ViewDefinition::parse(request)?;
    let capped = request.boolean("capped")?;
    let create = Need::collection(&namespace, actions!("createCollection"));
    let need = match view {
        Some(view) => create.and(view.need(&namespace)?),
        None if capped => create,
        // The `insert` privilege suffices, because an insert would create the collection too.
        None => create.or(Need::collection(&namespace, actions!("insert"))),
    };
    Ok(Prepared::new(need, async move {
        member_collections::refuse_oplog_write(&namespace)?;
        if member_collections::is_profile(&namespace.collection) {
            if request.field("timeseries")?.is_some() {
                let message = "system.profile cannot be a time series";
                return Err(Failure::new(Code::IllegalOperation, message));
            }
            let size = request.count("size")?.filter(|size| *size > 0);
            invocation
                .server
                .diagnostics
                .profiler
                .create(request.database, size)?;
            return Ok(DocumentWriter::new().into());
        }
        // Only a view's definition is checked against the catalog, so only a view needs the
        // leader's up-to-date snapshot.
        let snapshot = if view.is_some() {
            read_point::leader_snapshot(&invocation.server.database).await?
        } else {
            invocation.server.database.local_snapshot()
        };
        let level = invocation.server.database.feature_level();
        let command = plan(request, namespace.clone(), view, &snapshot, level)?;
        let created = catalog::change(&invocation.context, &command).await;
        let exists = || describe_existing(&invocation.server.database.local_snapshot(), &namespace);
        created.map_err(|error| Failure::from(error).reworded(Code::NamespaceExists, exists))?;
        Ok(DocumentWriter::new().into())
    }))
}

/// The error message for a namespace that already exists with another definition than requested.
fn describe_existing(snapshot: &Snapshot, namespace: &Namespace) -> String {
    let options = snapshot.collection(namespace).map(|it| &it.options);
    let source = options.and_then(|options| options.get_str("viewOn").ok());
    let difference = match source {
        Some(source) if snapshot.catalog().is_view(namespace) => {
            format!("is a view on {}.{source}", namespace.database)
        }
        _ => "with different options".to_owned(),
    };
    format!("namespace {namespace} already exists, but {difference}")
}
