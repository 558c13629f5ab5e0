//! The flags of `dump`, with aliases for mongodump's names.

use std::path::PathBuf;

use bson::RawDocumentBuf;

use crate::TransferError;
use crate::export::object;

/// The flags of `dump`.
#[derive(clap::Args, Debug)]
pub struct DumpOptions {
    /// Database to dump [default: the database in the connection string, or all]
    #[arg(long, short)]
    pub db: Option<String>,
    /// Collection to dump
    #[arg(long, short)]
    pub(crate) collection: Option<String>,
    /// Output directory, created only if the dump succeeds; - writes one collection to standard
    /// output
    #[arg(
        long,
        short,
        value_name = "DIR",
        default_value = "dump",
        conflicts_with = "archive"
    )]
    pub(crate) out: PathBuf,
    /// Replace the dumped collections in an existing directory, and keep its other files
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Write a single archive file, or to standard output if no file is given
    #[arg(
        long,
        value_name = "FILE",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "-"
    )]
    pub(crate) archive: Option<PathBuf>,
    /// Compress with gzip
    #[arg(long)]
    pub(crate) gzip: bool,
    /// Query filter in Extended JSON
    #[arg(long, short, value_name = "JSON", requires = "collection")]
    query: Option<String>,
    /// Read the query filter from a file
    #[arg(
        long,
        alias = "queryFile",
        value_name = "FILE",
        conflicts_with = "query",
        requires = "collection"
    )]
    query_file: Option<PathBuf>,
    /// Exclude this collection
    #[arg(
        long,
        alias = "excludeCollection",
        value_name = "NAME",
        conflicts_with = "collection"
    )]
    exclude_collection: Vec<String>,
    /// Exclude collections whose names start with this prefix
    #[arg(
        long,
        alias = "excludeCollectionsWithPrefix",
        value_name = "TEXT",
        conflicts_with = "collection"
    )]
    exclude_collections_with_prefix: Vec<String>,
    /// Dump only views, with their results stored as collections
    #[arg(long, alias = "viewsAsCollections")]
    pub(crate) views_as_collections: bool,
    /// Include the users and roles of --db; a full dump always includes all users and roles
    #[arg(
        long,
        alias = "dumpDbUsersAndRoles",
        requires = "db",
        conflicts_with = "collection"
    )]
    pub(crate) dump_db_users_and_roles: bool,
    /// Read preference: a mode, or {mode: "secondary", tagSets: [{zone: "a"}]} [default: that of
    /// the connection string, or secondaryPreferred; with MongoDB, primaryPreferred]
    #[arg(long, alias = "readPreference", value_name = "WHICH", value_parser = crate::flag_values::read_preference)]
    pub(crate) read_preference: Option<client::ReadPreference>,
    /// Number of collections to dump in parallel
    #[arg(
        long,
        short = 'j',
        alias = "numParallelCollections",
        value_name = "N",
        default_value_t = 4,
        value_parser = clap::value_parser!(u8).range(1..=64)
    )]
    pub(crate) parallel_collections: u8,
    /// Add an oplog for --oplogReplay: the writes during the dump, or none if the dump is one
    /// snapshot
    #[arg(long, conflicts_with = "db")]
    pub(crate) oplog: bool,
    /// If the source has no snapshots, do not read it a second time to check that nothing changed
    #[arg(long)]
    no_verify: bool,
    /// No effect: a dump without a query always scans the collection
    #[arg(long, alias = "forceTableScan", hide = true, conflicts_with = "query")]
    force_table_scan: bool,
    /// Set when this program runs under the name mongodump, whose conventions then apply
    #[arg(long, hide = true)]
    pub mongo_tool: bool,
    /// Do not show progress
    #[arg(long)]
    pub quiet: bool,
}

impl DumpOptions {
    /// Whether the dump has every collection of its databases.
    pub(crate) fn has_whole_databases(&self) -> bool {
        self.collection.is_none()
            && self.exclude_collection.is_empty()
            && self.exclude_collections_with_prefix.is_empty()
            && !self.views_as_collections
    }

    /// Whether a dump that is not a snapshot is compared with a second read.
    pub(crate) fn compares(&self) -> bool {
        !self.no_verify && !self.mongo_tool && !self.oplog
    }

    pub(crate) fn has_query(&self) -> bool {
        self.query.is_some() || self.query_file.is_some()
    }

    /// The selected database; `None` for all.
    pub(crate) fn database(&self) -> Result<Option<String>, TransferError> {
        let database = self.db.clone();
        let needs_one = self.collection.is_some()
            || !self.exclude_collection.is_empty()
            || !self.exclude_collections_with_prefix.is_empty();
        match database {
            None if needs_one => Err(TransferError::Failed(
                "no database specified; use --db".to_owned(),
            )),
            database => Ok(database),
        }
    }

    /// Whether the flags exclude a collection by name.
    pub(crate) fn excludes(&self, collection: &str) -> bool {
        let prefixes = &self.exclude_collections_with_prefix;
        self.collection
            .as_deref()
            .is_some_and(|only| only != collection)
            || self
                .exclude_collection
                .iter()
                .any(|name| name == collection)
            || prefixes.iter().any(|prefix| collection.starts_with(prefix))
    }

    pub(crate) fn filter(&self) -> Result<Option<RawDocumentBuf>, TransferError> {
        let text = match &self.query_file {
            Some(path) => crate::read_text(path)?,
            None => match &self.query {
                Some(query) => query.clone(),
                None => return Ok(None),
            },
        };
        object(&text, "--query").map(Some)
    }
}
