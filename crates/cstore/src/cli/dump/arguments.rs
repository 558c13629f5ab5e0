//! The flags of `dump`: the program's own, and mongodump's by their names there.

use std::path::PathBuf;

use bson::RawDocumentBuf;

use super::super::CliError;
use super::super::export::{ReadPreference, object};
use super::super::import_export::{ConnectionArgs, ForeignFlags};

/// The flags of `dump`.
#[derive(clap::Args, Debug)]
#[command(
    long_about = "Writes databases as mongodump does: a folder with DB/COLL.bson and DB/COLL.metadata.json, or one archive. \
mongorestore and cstore restore read it. All of it is as of one moment, whatever is written meanwhile.\n\n\
For a copy to restore this cluster from, cstore backup is faster and checks more."
)]
pub(crate) struct DumpArgs {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// Only this database [default: the one in the connection string, or all]
    #[arg(long, short)]
    db: Option<String>,
    /// Only this collection of it
    #[arg(long, short)]
    pub collection: Option<String>,
    /// The folder to write, which appears when it is whole; - for the documents of one collection on
    /// standard output
    #[arg(
        long,
        short,
        value_name = "DIR",
        default_value = "dump",
        conflicts_with = "archive"
    )]
    pub out: PathBuf,
    /// Write one file instead; without a name, to standard output
    #[arg(
        long,
        value_name = "FILE",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "-"
    )]
    pub archive: Option<PathBuf>,
    /// Pack it
    #[arg(long)]
    pub gzip: bool,
    /// Only documents that this filter finds, in Extended JSON
    #[arg(long, short, value_name = "JSON", requires = "collection")]
    query: Option<String>,
    /// A file with the filter
    #[arg(
        long,
        alias = "queryFile",
        value_name = "FILE",
        conflicts_with = "query",
        requires = "collection"
    )]
    query_file: Option<PathBuf>,
    /// Leave out this collection of the database
    #[arg(
        long,
        alias = "excludeCollection",
        value_name = "NAME",
        conflicts_with = "collection"
    )]
    exclude_collection: Vec<String>,
    /// Leave out collections whose names begin so
    #[arg(
        long,
        alias = "excludeCollectionsWithPrefix",
        value_name = "TEXT",
        conflicts_with = "collection"
    )]
    exclude_collections_with_prefix: Vec<String>,
    /// Write what views show, and nothing else
    #[arg(long, alias = "viewsAsCollections")]
    pub views_as_collections: bool,
    /// With a database, its users and roles too; a dump of everything has all of them
    #[arg(
        long,
        alias = "dumpDbUsersAndRoles",
        requires = "db",
        conflicts_with = "collection"
    )]
    pub dump_db_users_and_roles: bool,
    /// Which member to read from
    #[arg(
        long,
        alias = "readPreference",
        value_name = "WHICH",
        default_value = "secondaryPreferred",
        ignore_case = true
    )]
    pub read_preference: ReadPreference,
    /// How many collections are read side by side
    #[arg(
        long,
        short = 'j',
        alias = "numParallelCollections",
        value_name = "N",
        default_value_t = 4,
        value_parser = clap::value_parser!(u8).range(1..=64)
    )]
    pub parallel_collections: u8,
    /// Add an empty oplog, for mongorestore --oplogReplay: without it, too, all is as of one moment
    #[arg(long, conflicts_with = "db")]
    pub oplog: bool,
    /// No progress bar
    #[arg(long)]
    pub quiet: bool,
    #[command(flatten)]
    _foreign: ForeignFlags,
}

impl DumpArgs {
    /// The database that is asked for, if not all are.
    pub fn database(&self) -> Result<Option<String>, CliError> {
        let database = self.db.clone().or_else(|| self.connection.database());
        let needs_one = self.collection.is_some()
            || !self.exclude_collection.is_empty()
            || !self.exclude_collections_with_prefix.is_empty();
        match database {
            None if needs_one => Err(CliError::Failed(
                "of which database? name it with --db".to_owned(),
            )),
            database => Ok(database),
        }
    }

    /// Whether a collection is left out by its name.
    pub fn leaves_out(&self, collection: &str) -> bool {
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

    pub fn filter(&self) -> Result<Option<RawDocumentBuf>, CliError> {
        let text = match &self.query_file {
            Some(path) => std::fs::read_to_string(path).map_err(|error| CliError::File {
                path: path.display().to_string(),
                reason: error.to_string(),
            })?,
            None => match &self.query {
                Some(query) => query.clone(),
                None => return Ok(None),
            },
        };
        object(&text, "--query").map(Some)
    }
}
