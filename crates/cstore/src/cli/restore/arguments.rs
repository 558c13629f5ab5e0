//! The flags of `restore`: the program's own, and mongorestore's by their names there.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches, Command, Error, error::ErrorKind};

use super::super::CliError;
use super::super::dump_format::{Pattern, Renaming, Selection};
use super::super::import_export::{ConnectionArgs, ForeignFlags};

/// The flags of `restore`.
#[derive(clap::Args, Debug)]
#[command(
    long_about = "Restore a dump into a running cluster, or a backup as a new cluster.\n\n\
     Without --data-dir, loads a dump (from cstore dump or mongodump) into a running \
     cluster. The dump can be a directory, an archive or one .bson file, optionally \
     compressed with gzip. Unless it comes from a pipe, it is checked for corruption before \
     anything is written.\n\n\
     With --data-dir, restores a backup (from cstore backup) into an empty directory as the \
     first member of a new cluster. Start it with cstore serve, then add members as usual. \
     The cluster has a new ID and rejects members of the old one.\n\n\
     For point-in-time recovery, add --archive-dir to replay the WAL archive written by \
     cstore serve --archive-dir, either completely or up to --to-index or --to-time. If the \
     archive has a gap, the missing entries are reported and nothing is restored."
)]
pub(crate) struct RestoreArgs {
    /// Backup or dump to restore, or - for standard input [default: ./dump]
    #[arg(long, value_name = "PATH", alias = "dir")]
    from: Option<PathBuf>,
    /// Same as --from
    #[arg(value_name = "PATH", hide = true, conflicts_with = "from")]
    path: Option<PathBuf>,
    /// Same as --from (mongorestore syntax)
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
    /// Restore a backup into this data directory; created if it does not exist
    #[arg(
        long,
        value_name = "DIR",
        requires = "from",
        conflicts_with_all = ["uri", "host", "port", "db", "collection", "ns_include", "ns_exclude", "ns_from", "drop", "dry_run"]
    )]
    pub data_dir: Option<PathBuf>,
    /// Do not show a progress bar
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
    /// WAL archive to replay (the old cluster's --archive-dir)
    #[arg(long, value_name = "DIR", requires = "data_dir")]
    pub archive_dir: Option<PathBuf>,
    /// Index of the last log entry to replay
    #[arg(
        long,
        value_name = "N",
        requires = "archive_dir",
        conflicts_with = "to_time"
    )]
    pub to_index: Option<u64>,
    /// Replay writes up to this time, for example 2026-05-01T12:30:00Z
    #[arg(long, value_name = "RFC3339", requires = "archive_dir", value_parser = super::new_cluster::parse_time)]
    pub to_time: Option<i64>,
}

/// What is about a dump.
#[derive(clap::Args, Debug)]
pub(crate) struct DumpArgs {
    /// Restore only this database; for a single-database directory or file, the target database
    #[arg(long, short)]
    pub db: Option<String>,
    /// Restore only this collection; for a single file, the target collection
    #[arg(long, short)]
    pub collection: Option<String>,
    /// Include only namespaces that match this pattern, for example shop.*
    #[arg(long, alias = "nsInclude", value_name = "DB.COLL")]
    ns_include: Vec<Pattern>,
    /// Exclude namespaces that match this pattern
    #[arg(long, alias = "nsExclude", value_name = "DB.COLL")]
    ns_exclude: Vec<Pattern>,
    /// Rename namespaces that match this pattern; * and $name$ capture text for --ns-to
    #[arg(long, alias = "nsFrom", value_name = "DB.COLL", requires = "ns_to")]
    ns_from: Vec<Pattern>,
    /// New name for the namespaces matched by --ns-from, for example new_shop.*
    #[arg(long, alias = "nsTo", value_name = "DB.COLL", requires = "ns_from")]
    ns_to: Vec<Pattern>,
    /// Drop each target collection before restoring it
    #[arg(long)]
    pub drop: bool,
    /// Validate the dump without connecting to the cluster; does not check privileges, duplicate
    /// keys, conflicts with existing data or the effects of the oplog
    #[arg(long, alias = "dryRun")]
    pub dry_run: bool,
    /// Replay the oplog captured by mongodump --oplog; requires a full restore without renaming
    #[arg(
        long,
        alias = "oplogReplay",
        conflicts_with_all = ["db", "collection", "ns_include", "ns_exclude", "ns_from"]
    )]
    pub oplog_replay: bool,
    /// Skip and report unsupported collection options, indexes and views
    #[arg(long)]
    pub skip_unsupported: bool,
    /// Do not restore indexes
    #[arg(long, alias = "noIndexRestore")]
    pub no_index_restore: bool,
    /// Do not restore collection options
    #[arg(long, alias = "noOptionsRestore")]
    pub no_options_restore: bool,
    /// Stop at the first document that the server rejects
    #[arg(long, alias = "stopOnError")]
    pub stop_on_error: bool,
    /// Insert documents in dump order
    #[arg(long, alias = "maintainInsertionOrder")]
    pub maintain_insertion_order: bool,
    /// Bypass schema validation
    #[arg(long, alias = "bypassDocumentValidation")]
    pub bypass_document_validation: bool,
    /// Restore the users and roles of --db; a full restore always includes all users and roles
    #[arg(long, alias = "restoreDbUsersAndRoles", requires = "db")]
    pub restore_db_users_and_roles: bool,
    /// Number of parallel connections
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
    /// No effect: compression is detected automatically
    #[arg(long, hide = true)]
    gzip: bool,
    /// No effect: documents are always validated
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

const OWN_IDS: &str = "restored collections always get new UUIDs";
const NO_OLD_INDEXES: &str = "indexes are always built in the current format";

/// mongorestore's flags that cannot be followed here, and why.
const REFUSED: &[(&str, &str)] = &[
    ("preserveUUID", OWN_IDS),
    (
        "oplogFile",
        "the oplog is read from oplog.bson in the dump directory",
    ),
    ("oplogLimit", "the oplog can only be replayed in full"),
    ("keepIndexVersion", NO_OLD_INDEXES),
    ("convertLegacyIndexes", NO_OLD_INDEXES),
    ("fixDottedHashIndex", NO_OLD_INDEXES),
    ("writeConcern", "writes are always durable on a majority"),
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
                format!("--{name} (a mongorestore flag) is not supported: {reason}\n"),
            )),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
