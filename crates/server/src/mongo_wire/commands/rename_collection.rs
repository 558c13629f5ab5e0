//! `renameCollection`.

use database::{catalog, values};
use document::raw::DocumentWriter;
use state_machine::catalog::{validate_namespace, validate_renamed};
use state_machine::limits::NAMESPACE_BYTES_MAX;
use state_machine::{Command as Replicated, CommandError, Namespace};

use super::{Command, Prepared, restore_privileges};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::member_collections::refuse_oplog_write;
use crate::mongo_wire::read_point;
use crate::request::{Fields, Type};
use crate::security::{Need, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        // There are no temporary collections, so `stayTemp` has no effect.
        known: &["to", "dropTarget", "stayTemp"],
        refused: &["collectionUUID"],
    }),
    access: Access::Write,
    admin_only: true,
    types: &[
        ("renameCollection", Type::String),
        ("stayTemp", Type::Bool),
        ("collectionUUID", Type::Uuid),
    ],
    ..Command::parsed("renameCollection", "rename a collection", prepare)
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let to = request.string("to")?.ok_or_else(|| request.missing("to"))?;
    let from = namespace(values::string("renameCollection", request.target)?)?;
    let to = namespace(to)?;
    let drop_target = match request.field("dropTarget")? {
        Some(value) if Type::Uuid.check("dropTarget", value).is_ok() => {
            return Err(Failure::not_supported(
                "a UUID as 'dropTarget' of 'renameCollection'",
            ));
        }
        Some(value) => values::strict_boolean("dropTarget", value)?,
        None => false,
    };
    let need = need(&from, &to, drop_target);
    Ok(Prepared::new(need, async move {
        check_name(&from)?;
        check_name(&to)?;
        // The oplog's name is a valid source, to recover documents that earlier releases put there.
        refuse_oplog_write(&to).map_err(|it| Failure::new(Code::IllegalOperation, it.message))?;
        // Reject a time series as the source or the target here: the state machine allows both,
        // because `$out` needs that, as does a restore.
        let snapshot = read_point::leader_snapshot(&invocation.server.database).await?;
        let is_refused =
            |name| snapshot.catalog().time_series(name).is_some() && !publishes(&from, &to);
        if is_refused(&from) {
            return Err(CommandError::NotOnView { namespace: from }.into());
        }
        let missing = format!("Source collection {from} does not exist");
        let exists = format!("target namespace exists: {to}");
        if snapshot.collection(&from).is_some() && is_refused(&to) {
            return Err(Failure::new(Code::NamespaceExists, exists));
        }
        let command = Replicated::RenameCollection {
            from,
            to,
            drop_target,
        };
        let renamed = catalog::change(&invocation.context, &command).await;
        renamed.map_err(|error| {
            Failure::from(error)
                .reworded(Code::NamespaceNotFound, || missing)
                .reworded(Code::NamespaceExists, || exists)
        })?;
        Ok(DocumentWriter::new().into())
    }))
}

/// Whether the rename publishes a collection that a restore or an import has staged.
fn publishes(from: &Namespace, to: &Namespace) -> bool {
    from.database == to.database && from.collection.starts_with(requests::STAGING_PREFIX)
}

/// The privileges that a rename needs. Those to copy the collection and drop the original always
/// suffice. Within a database, so does `renameCollectionSameDB`, unless the new name would give the
/// user read access that it lacks under the old name.
fn need(from: &Namespace, to: &Namespace, drop_target: bool) -> Need {
    let mut need = Need::collection(from, actions!("find", "dropCollection"))
        .and(Need::collection(to, actions!("insert", "createIndex")));
    if from.database == to.database {
        need = need.or(Need::all([
            Need::collection(from, actions!("renameCollectionSameDB")),
            Need::collection(to, actions!("renameCollectionSameDB")),
            Need::read(from).or(Need::cannot_read(to)),
        ]));
    }
    if publishes(from, to) {
        need = need.or(restore_privileges::to_publish(from, to));
    }
    if drop_target {
        need = need.and(Need::collection(to, actions!("dropCollection")));
    }
    need
}

/// Rejects a name that no collection can have, whether it is the source or the target.
fn check_name(namespace: &Namespace) -> Result<(), Failure> {
    validate_renamed(namespace)?;
    // The collections of users and roles pass here: the write path rejects them with its own error.
    let error = match validate_namespace(namespace) {
        Err(error) if !namespace.is_about_access() => error,
        _ => return Ok(()),
    };
    let name = namespace.to_string();
    let is_reserved = namespace.collection.starts_with("system.") || name.contains('$');
    let code = if is_reserved || name.len() > NAMESPACE_BYTES_MAX {
        Code::IllegalOperation
    } else {
        Code::InvalidNamespace
    };
    Err(Failure::new(code, error.to_string()))
}

fn namespace(name: &str) -> Result<Namespace, Failure> {
    match name.split_once('.') {
        Some((database, collection)) if !database.is_empty() && !collection.is_empty() => {
            Ok(Namespace::new(database, collection))
        }
        _ => Err(Failure::new(
            Code::InvalidNamespace,
            format!("Invalid namespace specified '{name}'"),
        )),
    }
}
