//! `$listClusterCatalog`: the rows of `listCollections` for one database or, on `admin`, for all.

use bson::raw::{RawBsonRef, RawDocument};
use bson::{RawArrayBuf, RawDocumentBuf};
use database::values;
use document::raw::{self, DocumentWriter};
use state_machine::INTERNAL_DATABASES;

use crate::failure::{Code, Failure};
use crate::mongo_wire::commands::list_collections;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::read_point;
use crate::request::unknown_field;
use crate::security::{DATABASE, Need, actions};

/// The optional fields of a row.
#[derive(Default)]
struct Options {
    shards: bool,
    tracked: bool,
}

pub(super) fn need(database: &str) -> Need {
    if database == DATABASE {
        Need::cluster(actions!("listClusterCatalog"))
    } else {
        Need::database(database, actions!("listCollections"))
    }
}

/// A row for each collection and view.
pub(super) async fn rows(
    invocation: &Invocation<'_>,
    options: RawBsonRef<'_>,
) -> Result<Vec<RawDocumentBuf>, Failure> {
    let options = parse(options)?;
    let snapshot = read_point::snapshot(invocation).await?;
    let mut databases = vec![invocation.request.database];
    if invocation.request.database == DATABASE {
        databases = snapshot.catalog().databases();
        databases.extend(INTERNAL_DATABASES);
        databases.sort_unstable();
        databases.dedup();
    }
    let mut rows = Vec::new();
    for database in databases {
        let listed = list_collections::rows(invocation.server, &snapshot, database, None, false)?;
        rows.extend(
            listed
                .iter()
                .map(|(name, listed)| row(database, name, listed, &options)),
        );
    }
    Ok(rows)
}

fn parse(given: RawBsonRef<'_>) -> Result<Options, Failure> {
    let given = values::document("$listClusterCatalog", given)
        .map_err(|error| Failure::new(Code::Location(9_621_302), error.message))?;
    let mut options = Options::default();
    for element in given {
        let (name, value) = element?;
        let is_set = || values::strict_boolean(name.as_str(), value);
        match name.as_str() {
            "shards" => options.shards = is_set()?,
            "tracked" => options.tracked = is_set()?,
            // Validated but ignored: only sharded collections have a balancing configuration.
            "balancingConfiguration" => _ = is_set()?,
            other => return Err(unknown_field("$listClusterCatalog", other)),
        }
    }
    Ok(options)
}

fn row(database: &str, name: &str, listed: &RawDocument, options: &Options) -> RawDocumentBuf {
    let mut row = DocumentWriter::new();
    row.string("ns", &format!("{database}.{name}"));
    row.string("db", database);
    for field in raw::elements(listed).filter(|field| field.name != "name") {
        row.copy(&field);
    }
    row.bool("sharded", false);
    if options.tracked {
        row.bool("tracked", false);
    }
    if options.shards {
        row.value("shards", RawBsonRef::Array(&RawArrayBuf::new()));
    }
    row.finish()
}
