//! The options of `cstore serve`, each written down once: the field's name is the key in the
//! configuration file and, with dashes, the flag; its comment is the flag's help.
//!
//! A flag wins over the file, the file over the default. An unknown key in the file is an error
//! that names it.

use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches, ValueEnum};
use serde::Deserialize;

/// Client threads, unless told otherwise, where there are as many processors.
const WORKER_THREADS_DEFAULT_MAX: usize = 4;

/// What an operator can say to `serve`. `None`: what follows from the others, as the help says.
#[derive(Debug, Clone, Args, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ServeOptions {
    /// Directory of this node's data; created when missing.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Directory of this node's write-ahead log, on a steady disk of its own; a log that lies elsewhere is moved there
    /// [default: in the data directory].
    #[arg(long, value_name = "DIR")]
    pub log_dir: Option<PathBuf>,
    /// Address for MongoDB clients.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:27017")]
    pub listen: String,
    /// Address for the other members [default: the client port + 10000].
    #[arg(long, value_name = "HOST:PORT")]
    pub peer_listen: Option<String>,
    /// Address for the dashboard, health and metrics over HTTP [default: the client port + 1000].
    #[arg(long, value_name = "HOST:PORT")]
    pub admin_listen: Option<String>,
    /// The client address that drivers and members are told [default: the address listened on].
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// The peer address that members are told [default: the advertised host with the peer port].
    #[arg(long, value_name = "HOST:PORT")]
    pub peer_advertise: Option<String>,
    /// The admin address that members are told [default: the advertised host with the admin port].
    #[arg(long, value_name = "HOST:PORT")]
    pub admin_advertise: Option<String>,
    /// Peer addresses of an existing cluster to join, when the data directory is empty.
    #[arg(long, value_name = "HOST:PEERPORT", value_delimiter = ',')]
    pub join: Vec<String>,
    /// Configuration file; flags win over it.
    #[arg(long, value_name = "FILE.toml")]
    #[serde(skip)]
    pub config: Option<PathBuf>,
    /// The replica-set name that drivers see.
    #[arg(long, value_name = "NAME", default_value = "cstore")]
    pub replica_set: String,
    /// Clients must log in, and may do what their roles say; the first user is made over loopback, see
    /// `cstore user add`.
    #[arg(long)]
    pub auth: bool,
    /// Note logins, refusals, and changes of users, roles and members here, a line of JSON each.
    #[arg(long, value_name = "FILE")]
    pub audit_log: Option<PathBuf>,
    /// Answer requests for metrics only to those who show the token in this file.
    #[arg(long, value_name = "FILE")]
    pub admin_token_file: Option<PathBuf>,
    /// The members' shared secret, in a file that only its owner can read: who does not know it is no member. Demanded
    /// as soon as all members have it.
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Whether clients and members encrypt; 'allow' is for the way from one of the others to the other.
    #[arg(long, value_name = "MODE", value_enum, default_value_t = TlsMode::Disabled)]
    pub tls_mode: TlsMode,
    /// This node's certificate, those that signed it, and its key, in PEM; read again when it changes.
    #[arg(long, value_name = "FILE")]
    pub tls_certificate_key_file: Option<PathBuf>,
    /// Whom to trust: members' certificates, and those that clients show, are signed by one in this file; read again when
    /// it changes.
    #[arg(long, value_name = "FILE")]
    pub tls_ca_file: Option<PathBuf>,
    /// Listen beyond loopback although nobody has to prove who he is.
    #[arg(long)]
    pub insecure: bool,
    /// Offer the fail points that drivers' test-suites use.
    #[arg(long)]
    pub enable_test_commands: bool,
    /// Threads that serve client connections [default: the processors, at most 4].
    #[arg(long, value_name = "N", default_value_t = worker_threads(), hide_default_value = true)]
    pub worker_threads: usize,
    /// Client connections open at once.
    #[arg(long, value_name = "N", default_value_t = 20_000)]
    pub connections_max: usize,
    /// Shortest election timeout; the longest is twice that.
    #[arg(long, value_name = "MS", default_value_t = 150)]
    pub election_timeout_ms: u64,
    /// Time between a leader's heartbeats.
    #[arg(long, value_name = "MS", default_value_t = 50)]
    pub heartbeat_ms: u64,
    /// Who leads if it can: members of a higher priority are handed the lead, one of priority 0
    /// never leads.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub priority: u32,
    /// Answer linearizable reads without asking the other members, for as long as clocks run alike;
    /// see the manual. All members must have it alike.
    #[arg(long)]
    pub leases: bool,
    /// Memory that the node may take: memtables, block cache, queues, messages, queries and cursors
    /// share it, see the manual [default: 1024, at least 512].
    #[arg(
        long = "memory",
        value_name = "MIB",
        default_value_t = 1024,
        hide_default_value = true
    )]
    pub memory_mib: u64,
    /// Memory for the storage engine's block cache [default: its share of --memory].
    #[arg(long, value_name = "MIB")]
    pub cache_mib: Option<u64>,
    /// Pace at which a member that was away for long is sent the whole state, so that writers
    /// notice little.
    #[arg(long, value_name = "MIB", default_value_t = 16)]
    pub snapshot_mib_per_second: u64,
    /// Log kept for members that are away; one that misses more is sent the whole state.
    #[arg(long, value_name = "MIB", default_value_t = 512)]
    pub log_retained_mib: u64,
    /// Time between two looks for documents that expire (indexes with expireAfterSeconds).
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    pub ttl_seconds: u32,
    /// What transactions see of each other: a snapshot, or nothing at all, as if they had run one
    /// after the other; a client can ask for the second with readConcern 'linearizable'.
    #[arg(long, value_name = "LEVEL", value_enum, default_value_t = TransactionLevel::Snapshot)]
    pub transactions: TransactionLevel,
    /// Log operations that take longer than this; -1 logs all.
    #[arg(
        long,
        value_name = "MS",
        allow_negative_numbers = true,
        default_value_t = 100
    )]
    pub slow_ms: i32,
    /// How the program's log is written, on standard error.
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = LogFormatOption::Text)]
    pub log_format: LogFormatOption,
    /// How much of it: error, warning, info, debug, or 0 to 5 as with MongoDB; of one part with
    /// PART=LEVEL, such as network=debug [default: info].
    #[arg(long, value_name = "LEVEL", value_delimiter = ',')]
    pub log_level: Vec<String>,
    /// Copy the committed log into this directory, for `cstore restore --to-time` and `--to-index`;
    /// better on another disk.
    #[arg(long, value_name = "DIR")]
    pub archive_dir: Option<PathBuf>,
    /// The same bound in entries.
    #[arg(long, value_name = "N", default_value_t = 50_000)]
    pub log_retained_entries: u64,
    /// Changes kept for change streams: whoever resumes from further back has to start again.
    #[arg(long, value_name = "MIB", default_value_t = 1_024)]
    pub change_history_mib: u64,
    /// The same bound in hours.
    #[arg(long, value_name = "HOURS", default_value_t = 72)]
    pub change_history_hours: u32,
    /// Length of the log's files.
    #[arg(long, value_name = "KIB", default_value_t = 16_384)]
    pub log_segment_kib: u64,
    /// Writes kept in memory before they go to a table; what a start after a crash replays
    /// [default: 8192, less with a smaller --memory].
    #[arg(long, value_name = "KIB")]
    pub memtable_kib: Option<u64>,
}

/// What transactions promise whose client does not say it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TransactionLevel {
    /// Snapshot isolation.
    Snapshot,
    /// Strict serializability.
    Strict,
}

/// How the program's log is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LogFormatOption {
    /// Lines for people.
    Text,
    /// Lines of JSON, in the shape of MongoDB's.
    Json,
}

/// Which connections are encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TlsMode {
    /// None.
    Disabled,
    /// Those whose other end wants it.
    Allow,
    /// All.
    Require,
}

fn worker_threads() -> usize {
    std::thread::available_parallelism()
        .map_or(1, usize::from)
        .min(WORKER_THREADS_DEFAULT_MAX)
}

impl Default for ServeOptions {
    /// What holds when nothing is given.
    fn default() -> Self {
        let command = Self::augment_args(Command::new("serve"));
        Self::from_arg_matches(&command.get_matches_from(["serve"])).expect("no flag is required")
    }
}

/// Why a configuration file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("cannot read the configuration file {path}: {source}")]
    Unreadable {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("the configuration file {path} is not valid: {message}")]
    Invalid { path: PathBuf, message: String },
}

impl ServeOptions {
    fn load(path: &Path) -> Result<Self, ConfigError> {
        let text = std::fs::read_to_string(path).map_err(|source| ConfigError::Unreadable {
            path: path.to_owned(),
            source,
        })?;
        toml::from_str(&text).map_err(|error| ConfigError::Invalid {
            path: path.to_owned(),
            message: error.to_string(),
        })
    }
}

/// The flags as they were given; [`ServeFlags::options`] joins them with the configuration file.
#[derive(Debug, Clone)]
pub(crate) struct ServeFlags(ArgMatches);

impl ServeFlags {
    /// Flags over the configuration file over defaults.
    pub(crate) fn options(mut self) -> Result<ServeOptions, ConfigError> {
        let options = ServeOptions::from_arg_matches(&self.0).expect("clap has checked them");
        let Some(path) = &options.config else {
            return Ok(options);
        };
        let mut options = ServeOptions::load(path)?;
        let defaults: Vec<clap::Id> = self
            .0
            .ids()
            .filter(|id| self.0.value_source(id.as_str()) == Some(ValueSource::DefaultValue))
            .cloned()
            .collect();
        for id in defaults {
            self.0
                .try_clear_id(id.as_str())
                .expect("it is one of its ids");
        }
        options
            .update_from_arg_matches(&self.0)
            .expect("clap has checked them");
        Ok(options)
    }
}

impl FromArgMatches for ServeFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(ServeFlags(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0 = matches.clone();
        Ok(())
    }
}

impl Args for ServeFlags {
    fn augment_args(command: Command) -> Command {
        ServeOptions::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        ServeOptions::augment_args_for_update(command)
    }
}
