//! What `import`, `export`, `dump` and `restore` share: where the cluster is, in the words of MongoDB's tools too, and
//! the flags of those tools that mean nothing here, each refused by name.

use clap::{Arg, ArgAction, ArgMatches, Command, Error, error::ErrorKind};

use super::{CliError, ClusterArgs};

const DATABASE_DEFAULT: &str = "test";

/// Which cluster, by its connection string or by the parts of one.
#[derive(clap::Args, Debug)]
pub(crate) struct ConnectionArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    named: NamedArgs,
}

/// Which cluster and database.
#[derive(clap::Args, Debug)]
pub(crate) struct ServerArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Database name [default: the database in the connection string, or test]
    #[arg(long, short)]
    db: Option<String>,
}

/// The parts of a connection string, as MongoDB's tools have them.
#[derive(clap::Args, Clone, Debug, Default)]
#[group(conflicts_with = "uri", multiple = true)]
struct NamedArgs {
    /// HOST, HOST:PORT or SET/HOST:PORT,HOST:PORT instead of a connection string
    #[arg(long, value_name = "HOST", hide = true)]
    host: Option<String>,
    /// Port for hosts that do not specify one
    #[arg(long, value_name = "PORT", hide = true)]
    port: Option<u16>,
    /// User name for authentication
    #[arg(long, short, value_name = "USER", hide = true)]
    username: Option<String>,
    /// Authentication database
    #[arg(long = "authenticationDatabase", value_name = "NAME", hide = true)]
    authentication_database: Option<String>,
    /// Authentication mechanism
    #[arg(long = "authenticationMechanism", value_name = "NAME", hide = true)]
    authentication_mechanism: Option<String>,
    /// Connect with TLS
    #[arg(long, alias = "tls", hide = true)]
    ssl: bool,
    /// PEM file with trusted CA certificates
    #[arg(long = "sslCAFile", value_name = "FILE", hide = true)]
    ca_file: Option<String>,
    /// PEM file with the client certificate and private key
    #[arg(long = "sslPEMKeyFile", value_name = "FILE", hide = true)]
    certificate_key_file: Option<String>,
    /// Skip server certificate verification
    #[arg(long = "sslAllowInvalidCertificates", hide = true)]
    allow_invalid_certificates: bool,
    /// Skip host name verification
    #[arg(long = "sslAllowInvalidHostnames", hide = true)]
    allow_invalid_hostnames: bool,
}

impl ConnectionArgs {
    /// The cluster, whichever way it was named.
    pub fn cluster(&self) -> Result<ClusterArgs, CliError> {
        let mut cluster = self.cluster.clone();
        if let Some(uri) = self.named.connection_string(&cluster.uri.hosts) {
            cluster.uri = uri.parse().map_err(|error| {
                CliError::Failed(format!("invalid connection options: {error}"))
            })?;
        }
        Ok(cluster)
    }

    /// The database that the connection string names.
    pub fn database(&self) -> Option<String> {
        self.cluster.uri.database.clone()
    }
}

impl ServerArgs {
    /// The cluster, whichever way it was named.
    pub fn cluster(&self) -> Result<ClusterArgs, CliError> {
        self.connection.cluster()
    }

    pub fn database(&self) -> String {
        let named = self.db.clone().or_else(|| self.connection.database());
        named.unwrap_or_else(|| DATABASE_DEFAULT.to_owned())
    }
}

impl NamedArgs {
    /// The connection string that they are parts of; none if none was given.
    fn connection_string(&self, hosts_default: &[String]) -> Option<String> {
        let (set, hosts) = match (&self.host, self.port) {
            (None, None) => (None, hosts_default.join(",")),
            (None, Some(port)) => (None, format!("127.0.0.1:{port}")),
            (Some(host), port) => self::hosts(host, port),
        };
        let mut options = Vec::new();
        let mut option = |name: &str, value: Option<&str>| {
            options.extend(value.map(|value| format!("{name}={}", encoded(value))));
        };
        let yes = |given: bool| given.then_some("true");
        option("replicaSet", set);
        option("authSource", self.authentication_database.as_deref());
        option("authMechanism", self.authentication_mechanism.as_deref());
        option("tls", yes(self.ssl));
        option("tlsCAFile", self.ca_file.as_deref());
        option(
            "tlsCertificateKeyFile",
            self.certificate_key_file.as_deref(),
        );
        option(
            "tlsAllowInvalidCertificates",
            yes(self.allow_invalid_certificates),
        );
        option(
            "tlsAllowInvalidHostnames",
            yes(self.allow_invalid_hostnames),
        );
        let user = self
            .username
            .as_deref()
            .map(|user| format!("{}@", encoded(user)));
        let given = self.host.is_some() || self.port.is_some() || user.is_some();
        (given || !options.is_empty()).then(|| {
            let user = user.unwrap_or_default();
            format!("mongodb://{user}{hosts}/?{}", options.join("&"))
        })
    }
}

fn encoded(text: &str) -> impl std::fmt::Display {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC)
}

/// The replica-set name and the hosts in `SET/HOST,HOST:PORT`.
fn hosts(named: &str, port: Option<u16>) -> (Option<&str>, String) {
    let (set, hosts) = match named.split_once('/') {
        Some((set, hosts)) => (Some(set), hosts),
        None => (None, named),
    };
    let with_port = |host: &str| match port {
        Some(port) if !host.contains(':') => format!("{host}:{port}"),
        _ => host.to_owned(),
    };
    let hosts: Vec<String> = hosts.split(',').map(with_port).collect();
    (set, hosts.join(","))
}

/// One ASCII character, or `tab`.
pub(crate) fn delimiter(text: &str) -> Result<char, String> {
    match text {
        "tab" | "\\t" => Ok('\t'),
        _ => {
            let mut characters = text.chars();
            let only = characters
                .next()
                .filter(|it| it.is_ascii() && characters.next().is_none());
            only.ok_or_else(|| "the delimiter must be one ASCII character, or tab".to_owned())
        }
    }
}

const PASSWORD: &str = "the password would be visible in the process list; enter it at the \
 prompt, or use --password-file FILE or $CSTORE_PASSWORD";
const OTHER_LOGINS: &str = "only SCRAM and X.509 authentication are available";
const OTHER_TLS: &str = "the supported TLS flags are --ssl, --sslCAFile, --sslPEMKeyFile and \
     --sslAllowInvalidCertificates";

/// Flags of MongoDB's tools, by name and letter, and why they are refused.
const FOREIGN: &[(&str, Option<char>, &str)] = &[
    ("password", Some('p'), PASSWORD),
    ("awsSessionToken", None, OTHER_LOGINS),
    ("gssapiServiceName", None, OTHER_LOGINS),
    ("gssapiHostName", None, OTHER_LOGINS),
    ("tlsInsecure", None, OTHER_TLS),
    ("sslPEMKeyPassword", None, OTHER_TLS),
    ("sslCRLFile", None, OTHER_TLS),
    ("sslFIPSMode", None, OTHER_TLS),
    (
        "config",
        None,
        "to read the password from a file, use --password-file FILE",
    ),
    (
        "legacy",
        None,
        "legacy Extended JSON is read automatically, and --json-format writes only version 2",
    ),
];

/// The flags that are refused; there is nothing in it.
#[derive(Debug)]
pub(crate) struct ForeignFlags;

impl clap::Args for ForeignFlags {
    fn augment_args(command: Command) -> Command {
        FOREIGN.iter().fold(command, |command, (name, letter, _)| {
            let mut argument = Arg::new(*name)
                .long(*name)
                .hide(true)
                .num_args(0..=1)
                .default_missing_value("")
                .action(ArgAction::Append);
            if let Some(letter) = letter {
                argument = argument.short(*letter);
            }
            command.arg(argument)
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for ForeignFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        match FOREIGN
            .iter()
            .find(|(name, _, _)| matches.contains_id(name))
        {
            None => Ok(ForeignFlags),
            Some((name, _, reason)) => {
                let message =
                    format!("--{name} (a flag of the MongoDB tools) is not supported: {reason}\n");
                Err(Error::raw(ErrorKind::UnknownArgument, message))
            }
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
