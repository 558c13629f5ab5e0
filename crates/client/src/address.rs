//! Parses connection strings as drivers do ("Connection String Spec" and "Driver Authentication" of
//! mongodb/specifications):
//! `mongodb://[USER[:PASSWORD]@]HOST:PORT[,HOST:PORT…][/database][?options]`. `uri_options`
//! lists the options.
//!
//! The string may contain a password, so errors quote only hosts and option names.

use std::time::Duration;

use bson::RawDocumentBuf;
use percent_encoding::percent_decode_str;
use tls::ClientOptions;
use wire_protocol::scram::Mechanism as ScramMechanism;

use super::password::Password;
use super::read_preference::ReadOptions;
use super::uri_options::{IgnoredOption, Mechanism, Options};

const PORT_DEFAULT: u16 = 27017;
/// The default authentication database.
const SOURCE_DEFAULT: &str = "admin";
/// The authentication database of users that do not authenticate with a password.
const SOURCE_EXTERNAL: &str = "$external";

/// A parsed connection string.
#[derive(Clone, Debug, PartialEq)]
pub struct ConnectionString {
    /// `HOST:PORT` of each seed.
    pub hosts: Vec<String>,
    /// The database named in the path.
    pub database: Option<String>,
    /// The replica set name, if given.
    pub replica_set: Option<String>,
    /// The credentials; `None` for no authentication.
    pub login: Option<Login>,
    /// The TLS options, if TLS is enabled.
    pub tls: Option<ClientOptions>,
    /// The options that choose a member to read from.
    pub reads: ReadOptions,
    /// The write concern that `w`, `journal` and `wTimeoutMS` describe.
    pub write_concern: Option<RawDocumentBuf>,
    /// `connectTimeoutMS`.
    pub connect_timeout: Option<Duration>,
    /// `serverSelectionTimeoutMS`.
    pub selection_timeout: Option<Duration>,
    /// The options that the program must report as ignored.
    pub ignored: Vec<IgnoredOption>,
}

/// The user and authentication method of a connection string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Login {
    /// SCRAM authentication. The password may require a prompt.
    Password {
        /// The user name.
        user: String,
        /// The password, if the connection string contains it.
        password: Option<Password>,
        /// The authentication database.
        source: String,
        /// If `None`, the strongest mechanism that the server offers for this user.
        mechanism: Option<ScramMechanism>,
    },
    /// X.509 authentication. The server derives the user name from the client certificate.
    Certificate {
        /// The subject, if the connection string names it.
        user: Option<String>,
    },
}

/// An invalid connection string.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ConnectionStringError {
    #[error("{0:?} is not a connection string; expected mongodb://HOST:PORT[,HOST:PORT]")]
    Scheme(String),
    #[error("mongodb+srv:// is not supported; list the hosts as mongodb://HOST:PORT[,HOST:PORT]")]
    Srv,
    #[error("{0:?} is not HOST:PORT")]
    Host(String),
    #[error(
        "expected USER or USER:PASSWORD before the @, with special characters \
         percent-encoded: % as %25, : as %3A, / as %2F, ? as %3F, # as %23, @ as %40"
    )]
    UserInfo,
    #[error("invalid value for option {name}: {expected}")]
    Option {
        name: &'static str,
        expected: &'static str,
    },
    #[error("conflicting values for options {0} and {1}")]
    Conflict(&'static str, &'static str),
    #[error("option {0} is given more than once with different values")]
    Repeated(String),
    #[error("{0}")]
    Login(&'static str),
}

impl std::str::FromStr for ConnectionString {
    type Err = ConnectionStringError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.starts_with("mongodb+srv://") {
            return Err(ConnectionStringError::Srv);
        }
        let rest = text
            .strip_prefix("mongodb://")
            .ok_or_else(|| ConnectionStringError::Scheme(without_secrets(text)))?;
        let (authority, tail) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (path, options) = tail.split_once('?').unwrap_or((tail, ""));
        if path.contains('@') {
            return Err(ConnectionStringError::UserInfo);
        }
        let (user_info, hosts) = match authority.rsplit_once('@') {
            Some((user_info, hosts)) => (Some(UserInfo::parse(user_info)?), hosts),
            None => (None, authority),
        };
        let hosts = hosts.split(',').map(host).collect::<Result<_, _>>();
        let hosts = hosts.map_err(|error| match user_info.is_none() && tail.contains('@') {
            // The invalid host is probably the start of an unescaped password.
            true => ConnectionStringError::UserInfo,
            false => error,
        })?;
        let database = Some(path.strip_prefix('/').unwrap_or(path)).filter(|it| !it.is_empty());
        let database = database.map(|it| decoded(it).ok_or(ConnectionStringError::UserInfo));
        let database = database.transpose()?;
        let options = Options::parse(options)?;
        let login = options.login(user_info, database.as_deref())?;
        let tls = options.tls()?;
        if matches!(login, Some(Login::Certificate { .. }))
            && tls
                .as_ref()
                .is_none_or(|tls| tls.certificate_key_file.is_none())
        {
            return Err(ConnectionStringError::Login(
                "MONGODB-X509 requires a client certificate; set tlsCertificateKeyFile=FILE",
            ));
        }
        Ok(ConnectionString {
            hosts,
            database,
            write_concern: options.write_concern(),
            replica_set: options.replica_set,
            login,
            tls,
            reads: options.reads,
            connect_timeout: options.connect_timeout,
            selection_timeout: options.selection_timeout,
            ignored: options.ignored,
        })
    }
}

/// The user name and password before the `@`.
struct UserInfo {
    user: String,
    password: Option<Password>,
}

impl UserInfo {
    fn parse(text: &str) -> Result<UserInfo, ConnectionStringError> {
        let (user, password) = match text.split_once(':') {
            Some((user, password)) => (user, Some(password)),
            None => (text, None),
        };
        let part = |part: &str| match part.contains([':', '@']) {
            true => Err(ConnectionStringError::UserInfo),
            false => decoded(part).ok_or(ConnectionStringError::UserInfo),
        };
        let user = part(user)?;
        if user.is_empty() {
            return Err(ConnectionStringError::UserInfo);
        }
        let password = password.filter(|it| !it.is_empty()).map(part).transpose()?;
        Ok(UserInfo {
            user,
            password: password.map(Password::new),
        })
    }
}

impl Options {
    fn login(
        &self,
        user_info: Option<UserInfo>,
        database: Option<&str>,
    ) -> Result<Option<Login>, ConnectionStringError> {
        let mechanism = match self.mechanism {
            Some(Mechanism::X509) => return self.certificate(user_info).map(Some),
            Some(Mechanism::Scram(mechanism)) => Some(mechanism),
            None => None,
        };
        let Some(UserInfo { user, password }) = user_info else {
            return match mechanism {
                Some(_) => Err(ConnectionStringError::Login(
                    "authMechanism requires a user: mongodb://USER@HOST:PORT",
                )),
                None => Ok(None),
            };
        };
        let source = self.source.as_deref().or(database);
        Ok(Some(Login::Password {
            user,
            password,
            source: source.unwrap_or(SOURCE_DEFAULT).to_owned(),
            mechanism,
        }))
    }

    fn certificate(&self, user_info: Option<UserInfo>) -> Result<Login, ConnectionStringError> {
        if user_info.as_ref().is_some_and(|it| it.password.is_some()) {
            return Err(ConnectionStringError::Login(
                "MONGODB-X509 does not accept a password",
            ));
        }
        if self
            .source
            .as_deref()
            .is_some_and(|it| it != SOURCE_EXTERNAL)
        {
            return Err(ConnectionStringError::Option {
                name: "authSource",
                expected: "MONGODB-X509 requires $external",
            });
        }
        Ok(Login::Certificate {
            user: user_info.map(|it| it.user),
        })
    }
}

/// Percent-decodes `text`. `None` if an escape or the resulting UTF-8 is invalid.
pub(crate) fn decoded(text: &str) -> Option<String> {
    let sound = text.split('%').skip(1).all(|after| {
        let code = after.as_bytes().first_chunk::<2>();
        code.is_some_and(|code| code.iter().all(u8::is_ascii_hexdigit))
    });
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    sound.then(|| decoded.into_owned())
}

/// Removes the user info and options, which may contain secrets, from an invalid connection string.
fn without_secrets(text: &str) -> String {
    let after_user = text.rsplit('@').next().unwrap_or_default();
    let shown = after_user.split('?').next().unwrap_or_default();
    match shown.len() == text.len() {
        true => text.to_owned(),
        false => format!("…{shown}…"),
    }
}

fn host(text: &str) -> Result<String, ConnectionStringError> {
    let wrong = || ConnectionStringError::Host(text.to_owned());
    let without_port = text.ends_with(']') || !text.contains(':');
    let (name, port) = match text.rsplit_once(':') {
        Some((name, port)) if !without_port => (name, port.parse().map_err(|_| wrong())?),
        _ => (text, PORT_DEFAULT),
    };
    if name.is_empty() || port == 0 || name.contains(char::is_whitespace) {
        return Err(wrong());
    }
    Ok(format!("{name}:{port}"))
}
