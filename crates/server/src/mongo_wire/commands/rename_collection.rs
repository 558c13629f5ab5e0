//! `renameCollection`.

use database::{catalog, values};
use document::raw::DocumentWriter;
use state_machine::{Command as Replicated, Namespace};

use super::{Command, Prepared};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::request::Fields;
use crate::security::{Need, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["to", "dropTarget"],
        refused: &["collectionUUID"],
    }),
    access: Access::Write,
    admin_only: true,
    ..Command::parsed("renameCollection", "rename a collection", prepare)
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let to = request.string("to")?.ok_or_else(|| request.missing("to"))?;
    let from = namespace(values::string("renameCollection", request.target)?)?;
    let to = namespace(to)?;
    let drop_target = request.boolean("dropTarget")?;
    let need = need(&from, &to, drop_target);
    Ok(Prepared::new(need, async move {
        let command = Replicated::RenameCollection {
            from,
            to,
            drop_target,
        };
        catalog::change(&invocation.context, &command).await?;
        Ok(DocumentWriter::new().into())
    }))
}

/// The privileges to copy the collection and drop the original always suffice. Within a database,
/// so does `renameCollectionSameDB`, unless the new name would give the user read access.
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
    if drop_target {
        need = need.and(Need::collection(to, actions!("dropCollection")));
    }
    need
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
