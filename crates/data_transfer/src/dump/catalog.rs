//! Lists the collections and views to dump, with their options and indexes.

use std::collections::BTreeMap;

use bson::{Bson, Document, RawDocumentBuf, rawdoc};
use client::{ClientError, integer};
use requests::sequences::NEXT_NUMBER_FIELD;
use state_machine::{Namespace, OWN_OPTIONS};

use super::options::DumpOptions;
use crate::dump_format::{Metadata, OF_DATABASE, ROLES, USERS, VERSION, database_fault};
use crate::member::Member;
use crate::search_indexes::{NO_SEARCH_CODES, list_command, models};
use crate::{SERVER_DATABASES, TransferError, has_sharding_metadata, is_server_state, is_staging};

const ADMIN: &str = "admin";
const NAMESPACE_NOT_FOUND: i32 = 26;

/// One collection or view.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Collection {
    pub database: String,
    /// The collection's name in the dump.
    pub name: String,
    /// Options and indexes; `None` for the collections that `--dumpDbUsersAndRoles` adds.
    pub metadata: Option<Metadata>,
    pub source: Option<Source>,
    /// Whether the snapshot may lack it, because it came or went while the catalog was listed.
    pub is_unsettled: bool,
}

/// The source of a collection's documents. Views have none.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Source {
    pub database: String,
    pub collection: String,
    pub filter: Option<RawDocumentBuf>,
}

impl Collection {
    /// What listings are sorted by.
    pub fn key(&self) -> (&str, &str) {
        (&self.database, &self.name)
    }

    pub fn uuid(&self) -> Option<&str> {
        self.metadata.as_ref()?.uuid.as_deref()
    }

    /// Whether this is the scratch collection of a `$out`, which is meant to be renamed.
    pub fn is_scratch(&self) -> bool {
        (self.metadata.as_ref()).is_some_and(|it| it.options.contains_key("temp"))
    }

    /// The UUID, unless this is a scratch collection.
    pub fn lasting_uuid(&self) -> Option<&str> {
        self.uuid().filter(|_| !self.is_scratch())
    }
}

impl Source {
    pub fn name(&self) -> String {
        format!("{}.{}", self.database, self.collection)
    }
}

/// Returns the collections and views that the flags select, sorted by name, and a warning for each
/// part of the selection that is left out.
pub(super) fn read(
    member: &mut Member,
    args: &DumpOptions,
) -> Result<(Vec<Collection>, Vec<String>), TransferError> {
    let filter = args.filter()?;
    let mut found = Vec::new();
    let only = args.database()?;
    let mut warnings = Vec::new();
    for database in databases(member, only.as_deref(), &mut warnings)? {
        if only.is_none() && SERVER_DATABASES.contains(&&*database) {
            warnings.extend(omissions(member, &database)?);
            continue;
        }
        let listed = member.all(&database, rawdoc! { "listCollections": 1 })?;
        for row in listed {
            let row = decoded(&row)?;
            let name = row.get_str("name").unwrap_or_default();
            let is_view = row.get_str("type").is_ok_and(|kind| kind == "view");
            if is_internal(&database, name)
                || args.excludes(name)
                || args.views_as_collections && !is_view
            {
                continue;
            }
            if args.collection.is_none() && is_staging(&Namespace::new(&*database, name)) {
                warnings.push(format!(
                    "{database}.{name} is not dumped: it belongs to an unfinished restore or import"
                ));
                continue;
            }
            let mut metadata = metadata(&row, args.views_as_collections);
            let is_unsettled = !is_view && !add_indexes(member, &database, &mut metadata)?;
            found.push(Collection {
                source: (!is_view || args.views_as_collections).then(|| Source {
                    database: database.clone(),
                    collection: name.to_owned(),
                    filter: filter.clone(),
                }),
                database: database.clone(),
                name: name.to_owned(),
                metadata: Some(metadata),
                is_unsettled,
            });
        }
        if args.dump_db_users_and_roles && database != ADMIN {
            found.extend([USERS, ROLES, VERSION].map(|name| access_of(&database, name)));
        }
    }
    found.sort_by(|a, b| a.key().cmp(&b.key()));
    warnings.extend(add_search_indexes(member, &mut found)?);
    Ok((found, warnings))
}

/// The warnings for an application's collections in a database that a full dump leaves out.
fn omissions(member: &mut Member, database: &str) -> Result<Vec<String>, TransferError> {
    let rows = match member.all(database, rawdoc! { "listCollections": 1, "nameOnly": true }) {
        Err(TransferError::Client(error)) if is_rejection(&error) => {
            return Ok(vec![format!(
                "the database {database} is not dumped, and this login cannot list its collections"
            )]);
        }
        rows => rows?,
    };
    let names = rows.iter().filter_map(|row| row.get_str("name").ok());
    if has_sharding_metadata(database, names.clone()) {
        return Ok(vec![format!(
            "the database {database} is not dumped: it holds the sharding metadata"
        )]);
    }
    Ok(names
        .filter(|name| !is_server_state(database, name))
        .map(|name| format!("{database}.{name} is not dumped; select it with --db {database}"))
        .collect())
}

/// Whether the server has rejected a command, and would do so again.
pub(super) fn is_rejection(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Unauthorized { .. }
            | ClientError::Command {
                retryable: false,
                ..
            }
    )
}

/// Adds each collection's search indexes to its metadata. If the server refuses to list them, only
/// a warning is returned: the documents matter more, and dumping them needs no search privilege.
fn add_search_indexes(
    member: &mut Member,
    collections: &mut [Collection],
) -> Result<Vec<String>, TransferError> {
    let mut warnings = Vec::new();
    for Collection {
        database,
        name,
        metadata,
        ..
    } in collections
    {
        let Some(metadata) = metadata.as_mut().filter(|it| {
            !it.is_view() && !it.options.contains_key("timeseries") && !name.starts_with("system.")
        }) else {
            continue;
        };
        match member.all(database, list_command(name)) {
            Ok(rows) => {
                metadata.search_indexes = models(&rows).map_err(|error| {
                    TransferError::Failed(format!(
                        "{database}.{name}: invalid description of a search index: {error}"
                    ))
                })?;
            }
            Err(TransferError::Client(error)) if is_rejection(&error) => {
                if matches!(error, ClientError::Command { code, .. } if NO_SEARCH_CODES.contains(&code))
                {
                    break;
                }
                warnings.push(format!("{database}.{name}: search indexes are not dumped, because listing them failed: {error}"));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(warnings)
}

fn databases(
    member: &mut Member,
    only: Option<&str>,
    warnings: &mut Vec<String>,
) -> Result<Vec<String>, TransferError> {
    if let Some(only) = only {
        return match database_fault(only) {
            Some(fault) => Err(TransferError::Failed(fault)),
            None => Ok(vec![only.to_owned()]),
        };
    }
    // By default, the server silently leaves out the databases that the user has no role in.
    let all = rawdoc! { "listDatabases": 1, "nameOnly": true, "authorizedDatabases": false };
    let reply = match member.run(ADMIN, all) {
        Err(TransferError::Client(error)) if is_rejection(&error) => {
            warnings.push(
                "this login cannot list all databases, so only those in which it has a role are \
                 dumped; a full dump needs the role backup"
                    .to_owned(),
            );
            member.run(ADMIN, rawdoc! { "listDatabases": 1, "nameOnly": true })?
        }
        reply => reply?,
    };
    let listed = decoded(&reply)?;
    let listed = listed.get_array("databases").cloned().unwrap_or_default();
    let names = listed
        .iter()
        .filter_map(|row| row.as_document()?.get_str("name").ok());
    Ok(names.map(str::to_owned).collect())
}

/// Whether a collection is internal to the server, and so is not dumped.
fn is_internal(database: &str, name: &str) -> bool {
    match database {
        ADMIN => name == "system.keys",
        // These are read only if the user names them.
        _ if SERVER_DATABASES.contains(&database) => false,
        _ => is_server_state(database, name),
    }
}

/// The dump entry for the users, roles or auth schema version of one database.
fn access_of(database: &str, name: &str) -> Collection {
    Collection {
        database: database.to_owned(),
        name: format!("{OF_DATABASE}{name}"),
        metadata: None,
        is_unsettled: false,
        source: Some(Source {
            database: ADMIN.to_owned(),
            collection: name.to_owned(),
            filter: (name != VERSION).then(|| rawdoc! { "db": database }),
        }),
    }
}

/// The metadata for a row of `listCollections`, without indexes.
fn metadata(row: &Document, views_as_collections: bool) -> Metadata {
    let name = row.get_str("name").unwrap_or_default();
    let mut metadata = Metadata {
        collection: name.to_owned(),
        kind: match row.get_str("type").unwrap_or_default() {
            // In a dump, the type `timeseries` means that the file holds MongoDB's buckets. This
            // dump holds individual measurements instead.
            "timeseries" => "collection".to_owned(),
            kind => kind.to_owned(),
        },
        options: row.get_document("options").cloned().unwrap_or_default(),
        indexes: Vec::new(),
        search_indexes: Vec::new(),
        next_number: None,
        uuid: match row.get_document("info").map(|info| info.get("uuid")) {
            Ok(Some(Bson::Binary(uuid))) => Some(hex::encode(&uuid.bytes)),
            _ => None,
        },
    };
    if metadata.is_view() && views_as_collections {
        metadata.kind = "collection".to_owned();
        metadata.options.remove("viewOn");
        metadata.options.remove("pipeline");
    }
    metadata
}

/// Returns whether the collection still exists.
fn add_indexes(
    member: &mut Member,
    database: &str,
    metadata: &mut Metadata,
) -> Result<bool, TransferError> {
    let indexes = match member.all(database, rawdoc! { "listIndexes": &*metadata.collection }) {
        Ok(indexes) => indexes,
        Err(TransferError::Client(ClientError::Command {
            code: NAMESPACE_NOT_FOUND,
            ..
        })) => return Ok(false),
        Err(error) => return Err(error),
    };
    metadata.indexes = indexes
        .iter()
        .map(|it| decoded(it))
        .collect::<Result<_, _>>()?;
    metadata.remove_collation_versions();
    Ok(true)
}

/// The names of a database's collections that match `filter`, by UUID.
pub(super) fn names_by_uuid(
    member: &mut Member,
    database: &str,
    filter: RawDocumentBuf,
) -> Result<BTreeMap<String, String>, TransferError> {
    let mut names = BTreeMap::new();
    for row in member.all(database, rawdoc! { "listCollections": 1, "filter": filter })? {
        let listed = metadata(&decoded(&row)?, false);
        names.extend(listed.uuid.map(|uuid| (uuid, listed.collection)));
    }
    Ok(names)
}

/// Adds the position of each `autoIncrement` sequence. It is read after the snapshot was taken, and
/// kept out of the listings, which would otherwise differ after every insert.
pub(super) fn with_next_numbers(
    member: &mut Member,
    collections: &[Collection],
    warn: &dyn Fn(&str),
) -> Result<Vec<Collection>, TransferError> {
    let mut collections = collections.to_vec();
    for collection in &mut collections {
        let (Some(metadata), Some(source)) = (&mut collection.metadata, &collection.source) else {
            continue;
        };
        let own = metadata.options.get_document(OWN_OPTIONS);
        if !own.is_ok_and(|own| own.contains_key("autoIncrement")) {
            continue;
        }
        let command = rawdoc! { "collStats": &*source.collection };
        let stats = member.with_retries(|it| it.run(&source.database, command.clone()));
        metadata.next_number = match stats {
            Err(TransferError::Client(error)) if is_rejection(&error) => None,
            stats => {
                let stats = stats?;
                integer(&stats, NEXT_NUMBER_FIELD)
            }
        };
        if metadata.next_number.is_none() {
            warn(&format!(
                "{}: collStats does not report the position of autoIncrement, so a restored \
                 sequence can repeat the numbers of deleted documents",
                source.name()
            ));
        }
    }
    Ok(collections)
}

/// The approximate size of a collection's documents in bytes; 0 if it is unknown.
pub(super) fn bytes(member: &mut Member, source: &Source) -> u64 {
    let command = rawdoc! { "collStats": &*source.collection };
    let stats = member.run(&source.database, command).ok();
    let size = stats.and_then(|stats| integer(&stats, "size"));
    size.and_then(|size| u64::try_from(size).ok()).unwrap_or(0)
}

fn decoded(raw: &bson::RawDocument) -> Result<Document, TransferError> {
    Document::try_from(raw).map_err(|error| {
        TransferError::Failed(format!(
            "the server returned invalid BSON for a collection description: {error}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_collections_are_not_dumped() {
        for (database, name, expected) in [
            ("shop", "people", false),
            ("shop", "system.js", false),
            ("shop", "system.profile", true),
            ("admin", "system.users", false),
            ("admin", "system.keys", true),
            ("local", "oplog.rs", false),
        ] {
            assert_eq!(is_internal(database, name), expected, "{name}");
        }
        assert!(!is_internal("config", "settings"));
    }
}
