//! The flags of `restore`: the program's own, and mongorestore's by their names there.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches, Command, Error, error::ErrorKind};

use super::super::CliError;
use super::super::dump_format::{Pattern, Renaming, Selection};
use super::super::import_export::{ConnectionArgs, ForeignFlags};

/// The flags of `restore`.
#[derive(clap::Args, Debug)]
#[command(
    long_about = "With --data-dir: makes the first member of a new cluster from a backup (cstore backup). The directory must be \
empty; start it with cstore serve afterwards, and let others join it as usual. The cluster has a new id: members of the old one \
are refused by it. With --archive-dir the entries that members of the old cluster archived after the backup (cstore serve \
--archive-dir) are replayed: all of them, or up to --to-index, or up to --to-time. If entries are missing on the way, nothing \
is restored, and they are named.\n\n\
Without it: puts a dump (cstore dump, mongodump) into a running cluster: a folder, an archive or one .bson file, packed or not. \
All of it is read before anything is written."
)]
pub(crate) struct RestoreArgs {
    /// The backup or the dump; - for standard input [default: the folder dump]
    #[arg(long, value_name = "PATH", alias = "dir")]
    from: Option<PathBuf>,
    /// The same
    #[arg(value_name = "PATH", hide = true, conflicts_with = "from")]
    path: Option<PathBuf>,
    /// The same, in the words of mongorestore
    #[arg(
        long,
        value_name = "FILE",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "-",
        hide = true,
        conflicts_with_all = ["from", "path"]
    )]
    archive: Option<PathBuf>,
    #[command(flatten)]
    pub new_cluster: NewClusterArgs,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub dump: DumpArgs,
    /// The new member's directory, for a backup; made if missing
    #[arg(
        long,
        value_name = "DIR",
        requires = "from",
        conflicts_with_all = ["uri", "host", "port", "db", "collection", "ns_include", "ns_exclude", "ns_from", "drop", "dry_run"]
    )]
    pub data_dir: Option<PathBuf>,
    /// No progress bar
    #[arg(long, short)]
    pub quiet: bool,
    #[command(flatten)]
    _foreign: ForeignFlags,
    #[command(flatten)]
    _refused: RefusedFlags,
}

/// What is about a new cluster.
#[derive(clap::Args, Debug)]
pub(crate) struct NewClusterArgs {
    /// What the old cluster's members were given as --archive-dir
    #[arg(long, value_name = "DIR", requires = "data_dir")]
    pub archive_dir: Option<PathBuf>,
    /// The last log entry to replay
    #[arg(
        long,
        value_name = "N",
        requires = "archive_dir",
        conflicts_with = "to_time"
    )]
    pub to_index: Option<u64>,
    /// Replay what was written up to this time, such as 2026-05-01T12:30:00Z
    #[arg(long, value_name = "RFC3339", requires = "archive_dir", value_parser = super::new_cluster::parse_time)]
    pub to_time: Option<i64>,
}

/// What is about a dump.
#[derive(clap::Args, Debug)]
pub(crate) struct DumpArgs {
    /// Only this database of the dump; for a folder or file of one, the database to put it into
    #[arg(long, short)]
    pub db: Option<String>,
    /// Only this collection of it; for one file, the collection to put it into
    #[arg(long, short)]
    pub collection: Option<String>,
    /// Only these, as in shop.*
    #[arg(long, alias = "nsInclude", value_name = "DB.COLL")]
    ns_include: Vec<Pattern>,
    /// Not these
    #[arg(long, alias = "nsExclude", value_name = "DB.COLL")]
    ns_exclude: Vec<Pattern>,
    /// Give these other names, as in shop.*; * may stand for any text, and $name$ for some that --ns-to
    /// repeats
    #[arg(long, alias = "nsFrom", value_name = "DB.COLL", requires = "ns_to")]
    ns_from: Vec<Pattern>,
    /// Their new names, as in new_shop.*
    #[arg(long, alias = "nsTo", value_name = "DB.COLL", requires = "ns_from")]
    ns_to: Vec<Pattern>,
    /// Drop each collection of the dump first
    #[arg(long)]
    pub drop: bool,
    /// Read and check everything, say what would be done, and change nothing
    #[arg(long, alias = "dryRun")]
    pub dry_run: bool,
    /// Apply what was written during the dump (mongodump --oplog); only to all of a dump, under its own names
    #[arg(
        long,
        alias = "oplogReplay",
        conflicts_with_all = ["db", "collection", "ns_include", "ns_exclude", "ns_from"]
    )]
    pub oplog_replay: bool,
    /// Restore collections without the options and indexes that this server does not have, and name
    /// them
    #[arg(long)]
    pub skip_unsupported: bool,
    /// Make no indexes
    #[arg(long, alias = "noIndexRestore")]
    pub no_index_restore: bool,
    /// Make collections without options
    #[arg(long, alias = "noOptionsRestore")]
    pub no_options_restore: bool,
    /// End at the first document that the server refuses
    #[arg(long, alias = "stopOnError")]
    pub stop_on_error: bool,
    /// Insert in the order of the dump
    #[arg(long, alias = "maintainInsertionOrder")]
    pub maintain_insertion_order: bool,
    /// Take documents that the collections' validators refuse
    #[arg(long, alias = "bypassDocumentValidation")]
    pub bypass_document_validation: bool,
    /// With --db, its users and roles too; from a dump of everything all of them are restored
    #[arg(long, alias = "restoreDbUsersAndRoles", requires = "db")]
    pub restore_db_users_and_roles: bool,
    /// How many connections insert side by side
    #[arg(
        long,
        short = 'j',
        alias = "numParallelCollections",
        alias = "numInsertionWorkersPerCollection",
        value_name = "N",
        default_value_t = 4,
        value_parser = clap::value_parser!(u8).range(1..=64)
    )]
    pub connections: u8,
    /// Whether it is packed is seen from what is in it
    #[arg(long, hide = true)]
    gzip: bool,
    /// All documents are checked anyway
    #[arg(long, hide = true)]
    objcheck: bool,
}

impl RestoreArgs {
    /// What to restore.
    pub fn from(&self) -> &Path {
        let given = self
            .from
            .as_ref()
            .or(self.path.as_ref())
            .or(self.archive.as_ref());
        given.map_or(Path::new("dump"), PathBuf::as_path)
    }
}

impl DumpArgs {
    pub fn selection(&self) -> Selection {
        Selection {
            included: self.ns_include.clone(),
            excluded: self.ns_exclude.clone(),
        }
    }

    pub fn renaming(&self) -> Result<Renaming, CliError> {
        Renaming::new(&self.ns_from, &self.ns_to).map_err(CliError::Failed)
    }
}

const OWN_IDS: &str = "every collection gets an id of its own here";
const NO_OLD_INDEXES: &str = "indexes are always made in the form of today";

/// mongorestore's flags that cannot be followed here, and why.
const REFUSED: &[(&str, &str)] = &[
    ("preserveUUID", OWN_IDS),
    (
        "oplogFile",
        "the oplog is the file oplog.bson in the dump's folder",
    ),
    ("oplogLimit", "all of the oplog is applied, or none"),
    ("keepIndexVersion", NO_OLD_INDEXES),
    ("convertLegacyIndexes", NO_OLD_INDEXES),
    ("fixDottedHashIndex", NO_OLD_INDEXES),
    ("writeConcern", "every write is on the disks of a majority"),
];

/// The flags that are refused; there is nothing in it.
#[derive(Debug)]
struct RefusedFlags;

impl clap::Args for RefusedFlags {
    fn augment_args(command: Command) -> Command {
        REFUSED.iter().fold(command, |command, (name, _)| {
            let argument = Arg::new(*name).long(*name).hide(true).num_args(0..=1);
            command.arg(argument.default_missing_value(""))
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for RefusedFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        match REFUSED.iter().find(|(name, _)| matches.contains_id(name)) {
            None => Ok(RefusedFlags),
            Some((name, reason)) => Err(Error::raw(
                ErrorKind::UnknownArgument,
                format!("--{name} is a flag of mongorestore that cannot be used here: {reason}\n"),
            )),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
