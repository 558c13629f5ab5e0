//! `listDatabases`. Includes the internal databases, as a MongoDB replica set does.

use std::collections::BTreeMap;

use bson::RawDocumentBuf;
use document::raw::DocumentWriter;
use query_language::filter::Filter;
use state_machine::{INTERNAL_DATABASES, Snapshot};

use super::{Command, Prepared};
use crate::command_entry::Access;
use crate::failure::Failure;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::read_point;
use crate::request::{Fields, Type};
use crate::security::{Need, Visible, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["filter", "nameOnly", "authorizedDatabases"],
        refused: &[],
    }),
    access: Access::Read,
    admin_only: true,
    in_api_1: true,
    is_unprofiled: true,
    types: &[("authorizedDatabases", Type::Bool)],
    ..Command::parsed("listDatabases", "list the databases", prepare)
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let filter = request.document("filter")?.map(Filter::parse).transpose()?;
    let name_only = request.boolean("nameOnly")?;
    let wants_all = request.field("authorizedDatabases")?.is_some()
        && !request.boolean("authorizedDatabases")?;
    let need = if wants_all {
        Need::cluster(actions!("listDatabases"))
    } else {
        Need::LOGIN
    };
    Ok(Prepared::new(need, async move {
        let snapshot = read_point::snapshot(invocation).await?;
        let visible = Visible::to(invocation.subject())?;
        let mut fields = DocumentWriter::new();
        fields.open_array("databases");
        let mut total = 0;
        for (name, size) in sizes(&snapshot) {
            if !visible.has_database(name) {
                continue;
            }
            let row = row(name, &size, name_only)?;
            if filter
                .as_ref()
                .map_or(Ok(true), |it| it.try_matches(&row))?
            {
                fields.push_document(&row);
                total += size.bytes;
            }
        }
        fields.close();
        if !name_only {
            fields.i64("totalSize", total);
            fields.i64("totalSizeMb", total >> 20);
        }
        Ok(fields.into())
    }))
}

#[derive(Default)]
struct Size {
    collections: usize,
    bytes: i64,
}

fn sizes(snapshot: &Snapshot) -> BTreeMap<&str, Size> {
    let internal = INTERNAL_DATABASES.iter();
    let mut sizes: BTreeMap<&str, Size> = internal.map(|name| (*name, Size::default())).collect();
    for collection in snapshot.catalog().collections() {
        let counts = snapshot.counts(&collection.namespace);
        let bytes = counts.map_or(0, |counts| counts.bytes);
        let size = sizes
            .entry(collection.namespace.database.as_str())
            .or_default();
        size.collections += 1;
        size.bytes += i64::try_from(bytes).unwrap_or(i64::MAX);
    }
    sizes
}

fn row(name: &str, size: &Size, name_only: bool) -> Result<RawDocumentBuf, Failure> {
    let mut row = DocumentWriter::new();
    row.string("name", name);
    if !name_only {
        row.i64("sizeOnDisk", size.bytes);
        // `admin` and `local` always have generated collections, which are not in the catalog.
        row.bool(
            "empty",
            size.collections == 0 && !matches!(name, "admin" | "local"),
        );
    }
    Ok(row.finish())
}
