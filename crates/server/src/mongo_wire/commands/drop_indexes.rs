//! `dropIndexes`.

use bson::raw::RawBsonRef;
use database::{catalog, proposals, values, write_path};
use document::raw::DocumentWriter;
use state_machine::{CatalogReply, Command as Replicated, IndexSelection, Namespace, Reply};

use super::count::write_count;
use super::{Command, CommandFuture};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::read_point;
use crate::request::{Fields, Type};
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    aliases: &["deleteIndexes"],
    fields: Some(Fields {
        known: &["index"],
        refused: &["collectionUUID"],
    }),
    access: Access::Write,
    in_api_1: true,
    types: &[("collectionUUID", Type::Uuid)],
    ..Command::new(
        "dropIndexes",
        "drop indexes",
        Needs::Collection(actions!("dropIndex")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let index = request
            .field("index")?
            .ok_or_else(|| request.missing("index"))?;
        let namespace = Namespace::new(request.database, request.collection()?);
        let mut indexes = selection(index)?;
        if let IndexSelection::Key(key) = &indexes {
            let snapshot = read_point::leader_snapshot(&invocation.server.database).await?;
            if let Some(name) = catalog::index_name_by_key(key, &snapshot, &namespace)? {
                indexes = IndexSelection::Names(vec![name]);
            }
        }
        let missing = format!("ns not found {namespace}");
        let all = indexes == IndexSelection::All;
        let command = Replicated::DropIndexes { namespace, indexes };
        match write_path::propose_for(&invocation.context, &command).await? {
            Reply::Catalog(CatalogReply::IndexesDropped { indexes_before }) => {
                let mut fields = DocumentWriter::new();
                write_count(&mut fields, "nIndexesWas", u64::from(indexes_before));
                if all {
                    fields.string("msg", "non-_id indexes dropped for collection");
                }
                Ok(fields.into())
            }
            Reply::Failed(error) => {
                Err(Failure::from(error).reworded(Code::NamespaceNotFound, || missing))
            }
            other => Err(proposals::unexpected(&other).into()),
        }
    })
}

fn selection(index: RawBsonRef<'_>) -> Result<IndexSelection, Failure> {
    match index {
        RawBsonRef::String("*") => Ok(IndexSelection::All),
        RawBsonRef::String(name) => Ok(IndexSelection::Names(vec![name.to_owned()])),
        RawBsonRef::Document(key) => Ok(IndexSelection::Key(key.to_owned())),
        RawBsonRef::Array(names) => {
            let mut found = Vec::new();
            for name in names {
                found.push(values::string("index", name?)?.to_owned());
            }
            if found == ["*"] {
                return Ok(IndexSelection::All);
            }
            Ok(IndexSelection::Names(found))
        }
        other => Err(Failure::type_mismatch(format!(
            "BSON field 'dropIndexes.index' is the wrong type '{}', expected types '[string, object, array]'",
            values::type_name(other)
        ))),
    }
}
