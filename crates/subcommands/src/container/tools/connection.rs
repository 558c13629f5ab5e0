//! Combines a tool's `--config` file, connection string and connection flags into one `--uri`
//! without a password. Errors never quote the connection string.

use std::io::Read;

use client::{ConnectionString, ConnectionStringError};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use super::arguments::Arguments;
use crate::mongod::yaml;

const CONFIG_BYTES_MAX: u64 = 1 << 20;
/// Flags, and the options of a connection string that they set.
const OPTIONS: [(&str, &str); 7] = [
    ("authenticationDatabase", "authSource"),
    ("authenticationMechanism", "authMechanism"),
    ("ssl", "tls"),
    ("sslCAFile", "tlsCAFile"),
    ("sslPEMKeyFile", "tlsCertificateKeyFile"),
    ("sslAllowInvalidCertificates", "tlsAllowInvalidCertificates"),
    ("sslAllowInvalidHostnames", "tlsAllowInvalidHostnames"),
];

/// The part of the credentials that stays off the command line.
pub(super) struct Login {
    pub password: Option<String>,
    pub needs_password: bool,
}

/// A connection string in parts, which are percent-encoded.
#[derive(Default)]
struct Uri {
    user_info: String,
    hosts: String,
    database: String,
    options: Vec<String>,
}

pub(super) fn combine(subcommand: &str, arguments: &mut Arguments) -> Result<Login, String> {
    if let Some(path) = arguments.take("config") {
        read_config(&path, arguments).map_err(|reason| format!("--config {path}: {reason}"))?;
    }
    let mut uri = arguments
        .take("uri")
        .map_or_else(|| Ok(Uri::default()), |it| Uri::split(&it))?;
    uri.set_hosts(arguments.take("host"), arguments.take("port"))?;
    match arguments.take("username") {
        Some(user) if uri.user_info.is_empty() => uri.user_info = encoded(&user),
        Some(user) if user != percent_decode_str(uri.user()).decode_utf8_lossy() => {
            return Err(contradiction("--username"));
        }
        _ => {}
    }
    for (flag, option) in OPTIONS {
        if let Some(value) = arguments.take(flag) {
            uri.set(option, if value.is_empty() { "true" } else { &value });
        }
    }
    let parsed = parse(&uri.text())?;
    if arguments.take("tlsInsecure").is_some() && parsed.tls.is_some() {
        uri.set("tlsAllowInvalidCertificates", "true");
        uri.set("tlsAllowInvalidHostnames", "true");
    }
    // Scripts name a single host in order to read from that member.
    let discovers = ["replicaSet", "directConnection", "readPreferenceTags"]
        .iter()
        .any(|it| uri.has(it));
    if parsed.hosts.len() == 1 && !discovers {
        uri.set("directConnection", "true");
    }
    let mut login = Login {
        password: arguments.take("password").filter(|it| !it.is_empty()),
        needs_password: false,
    };
    if let Some(client::Login::Password { password, .. }) = parsed.login {
        login.needs_password = true;
        login.password = password.map(|it| it.reveal().to_owned()).or(login.password);
        uri.user_info = uri.user().to_owned();
        if let Some(database) = arguments.text("db").map(String::from)
            && parsed.database.is_none()
            && !uri.has("authSource")
        {
            arguments.add("try-auth-source", database);
        }
    }
    if let Some(database) = parsed.database.filter(|_| !arguments.has("db")) {
        if arguments.has("dump-db-users-and-roles") || arguments.has("restore-db-users-and-roles") {
            arguments.add("db", database);
        } else if subcommand == "restore" && database != "admin" {
            // It may be named only for the login, so it must not narrow the selection.
            arguments.add("default-db", database);
        }
    }
    arguments.add("uri", uri.text());
    Ok(login)
}

impl Uri {
    fn split(text: &str) -> Result<Uri, String> {
        // Flags may yet supply the user or the certificate.
        if let Err(error) = text.parse::<ConnectionString>()
            && !matches!(error, ConnectionStringError::Login(_))
        {
            return Err(format!("--uri: {error}"));
        }
        let rest = text.trim_start_matches("mongodb://");
        let (rest, options) = rest.split_once('?').unwrap_or((rest, ""));
        let (rest, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (user_info, hosts) = rest.rsplit_once('@').unwrap_or(("", rest));
        Ok(Uri {
            user_info: user_info.to_owned(),
            hosts: hosts.to_owned(),
            database: database.to_owned(),
            options: options.split_terminator('&').map(str::to_owned).collect(),
        })
    }

    /// Applies `--host [SET/]HOST[,HOST]` and `--port`.
    fn set_hosts(&mut self, host: Option<String>, port: Option<String>) -> Result<(), String> {
        let suffix = format!(":{}", port.as_deref().unwrap_or("27017"));
        let with_ports = |hosts: &str| -> Vec<String> {
            let has_port = |host: &str| host.contains(':') && !host.ends_with(']');
            hosts
                .split(',')
                .map(|it| format!("{it}{}", if has_port(it) { "" } else { &suffix }))
                .collect()
        };
        let mut named = host.as_deref();
        // A connection string that is given by mistake may hold a password.
        if named.is_some_and(|it| it.contains("://") || it.contains('@')) {
            return Err("--host takes host names; pass a connection string with --uri".to_owned());
        }
        if let Some((set, hosts)) = named.and_then(|it| it.split_once('/')) {
            self.set("replicaSet", set);
            named = Some(hosts);
        }
        if self.hosts.is_empty() {
            self.hosts = with_ports(named.unwrap_or("127.0.0.1")).join(",");
            return Ok(());
        }
        let own = with_ports(&self.hosts);
        if port.is_some() && own.iter().any(|it| !it.ends_with(&suffix)) {
            return Err(contradiction("--port"));
        }
        if named.is_some_and(|named| with_ports(named).iter().any(|it| !own.contains(it))) {
            return Err(contradiction("--host"));
        }
        self.hosts = own.join(",");
        Ok(())
    }

    fn user(&self) -> &str {
        self.user_info.split(':').next().unwrap_or_default()
    }

    fn has(&self, option: &str) -> bool {
        let mut pairs = self.options.iter().filter_map(|it| it.split_once('='));
        pairs.any(|(name, _)| name.eq_ignore_ascii_case(option))
    }

    /// Adds an option. The parser rejects one that is repeated with another value.
    fn set(&mut self, option: &str, value: &str) {
        self.options.push(format!("{option}={}", encoded(value)));
    }

    fn text(&self) -> String {
        let Uri {
            user_info,
            hosts,
            database,
            options,
        } = self;
        let at = if user_info.is_empty() { "" } else { "@" };
        format!(
            "mongodb://{user_info}{at}{hosts}/{database}?{}",
            options.join("&")
        )
    }
}

/// Adds the settings of a YAML file that the command line does not have.
fn read_config(path: &str, arguments: &mut Arguments) -> Result<(), String> {
    let mut text = String::new();
    let read = std::fs::File::open(path)
        .and_then(|it| it.take(CONFIG_BYTES_MAX).read_to_string(&mut text));
    if read.map_err(|error| error.to_string())? as u64 == CONFIG_BYTES_MAX {
        return Err("the file is too large".to_owned());
    }
    for leaf in yaml::leaves(&text)? {
        let (name @ ("uri" | "password" | "sslPEMKeyPassword"), [value]) =
            (&*leaf.key, &leaf.values[..])
        else {
            return Err("expected only the keys uri and password, each with one value".to_owned());
        };
        if !value.is_empty() && !arguments.has(name) {
            arguments.add(name, value);
        }
    }
    Ok(())
}

fn parse(uri: &str) -> Result<ConnectionString, String> {
    uri.parse()
        .map_err(|error| format!("invalid connection options: {error}"))
}

fn contradiction(flag: &str) -> String {
    format!("{flag} contradicts the connection string")
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}
