//! The options of a connection string ("URI Options" of mongodb/specifications). [`OPTIONS`] says
//! for each whether it is honoured, harmless to ignore, or reported to the user.
//!
//! An invalid value is an error if the option selects the server, the user or TLS. Any other is
//! reported and ignored, as in drivers.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use bson::{Document, RawDocumentBuf};
use tls::ClientOptions;
use wire_protocol::scram::Mechanism as ScramMechanism;

use super::address::{ConnectionStringError, decoded};
use super::read_preference::ReadOptions;
use Treatment::{Harmless, Optional, Reported, Required};

/// What this client does with an option.
pub(crate) enum Treatment {
    /// Honoured. The function stores the value, or says what it expected, which is an error.
    Required(Store),
    /// Honoured, but an invalid value is only reported.
    Optional(Store),
    /// Ignored, because it changes neither a result nor the security of the connection.
    Harmless,
    /// Ignored with this explanation, unless the value is `false` or 0.
    Reported(&'static str),
}

type Store = fn(&mut Options, &str) -> Result<(), &'static str>;

const NO_PROXY: Treatment = Reported("proxies are not supported, so the connection is direct");
const NO_SRV: Treatment = Reported("mongodb+srv:// is not supported");

#[rustfmt::skip]
pub(crate) const OPTIONS: &[(&str, Treatment)] = &[
    ("replicaSet", Required(|to, it| set(&mut to.replica_set, text(it).map(Some)))),
    ("authSource", Required(|to, it| set(&mut to.source, text(it).map(Some)))),
    ("authMechanism", Required(|to, it| set(&mut to.mechanism, mechanism(it).map(Some)))),
    ("tls", Required(|to, it| set(&mut to.tls, boolean(it).map(Some)))),
    ("ssl", Required(|to, it| set(&mut to.tls, boolean(it).map(Some)))),
    ("tlsCAFile", Required(|to, it| set(&mut to.files.ca_file, path(it)))),
    ("tlsCertificateKeyFile", Required(|to, it| set(&mut to.files.certificate_key_file, path(it)))),
    ("tlsAllowInvalidCertificates", Required(|to, it| set(&mut to.files.allow_invalid_certificates, boolean(it)))),
    ("tlsAllowInvalidHostnames", Required(|to, it| set(&mut to.files.allow_invalid_hostnames, boolean(it)))),
    ("tlsInsecure", Optional(|to, it| set(&mut to.is_insecure, boolean(it)))),
    ("directConnection", Optional(|to, it| set(&mut to.reads.is_direct, boolean(it)))),
    ("readPreference", Optional(|to, it| set(&mut to.reads.mode, Ok(Some(lenient(it)))))),
    ("readPreferenceTags", Optional(add_tag_set)),
    ("maxStalenessSeconds", Optional(|to, it| set(&mut to.reads.staleness_seconds_max, Ok(Some(lenient(it)))))),
    ("readConcernLevel", Optional(|to, it| set(&mut to.reads.concern_level, read_concern(it).map(Some)))),
    ("w", Optional(|to, it| to.concern("w", acknowledgements(it)))),
    ("journal", Optional(|to, it| to.concern("j", boolean(it)))),
    ("wTimeoutMS", Optional(|to, it| to.concern("wtimeout", write_timeout(it)))),
    ("connectTimeoutMS", Optional(|to, it| set(&mut to.connect_timeout, timeout(it)))),
    ("serverSelectionTimeoutMS", Optional(|to, it| set(&mut to.selection_timeout, timeout(it)))),
    // A label in the server's log.
    ("appName", Harmless),
    // Messages are not compressed.
    ("compressors", Harmless),
    ("zlibCompressionLevel", Harmless),
    // There is no pool, and no monitor that measures latency.
    ("heartbeatFrequencyMS", Harmless),
    ("localThresholdMS", Harmless),
    ("maxConnecting", Harmless),
    ("maxIdleTimeMS", Harmless),
    ("maxPoolSize", Harmless),
    ("minPoolSize", Harmless),
    ("serverMonitoringMode", Harmless),
    ("serverSelectionTryOnce", Harmless),
    ("waitQueueTimeoutMS", Harmless),
    // A retry never repeats an effect.
    ("enableOverloadRetargeting", Harmless),
    ("maxAdaptiveRetries", Harmless),
    ("retryReads", Harmless),
    ("retryWrites", Harmless),
    // Revocation is never checked.
    ("tlsDisableCertificateRevocationCheck", Harmless),
    ("tlsDisableOCSPEndpointCheck", Harmless),
    ("authMechanismProperties", Reported("SCRAM and X.509 have no properties")),
    ("loadBalanced", Reported("load balancers are not supported; name the servers themselves")),
    ("proxyHost", NO_PROXY),
    ("proxyPassword", NO_PROXY),
    ("proxyPort", NO_PROXY),
    ("proxyUsername", NO_PROXY),
    ("socketTimeoutMS", Reported("each command has its own time limit")),
    ("timeoutMS", Reported("each command has its own time limit")),
    ("srvMaxHosts", NO_SRV),
    ("srvServiceName", NO_SRV),
    ("tlsCertificateKeyFilePassword", Reported("encrypted keys are not supported")),
];

/// Pairs of options that control the same setting, and must agree if both are given.
const OVERLAPPING: [(&str, &str); 3] = [
    ("tls", "ssl"),
    ("tlsInsecure", "tlsAllowInvalidCertificates"),
    ("tlsInsecure", "tlsAllowInvalidHostnames"),
];

/// Parts of the names of the options whose values are secret, in lower case.
const SECRET_OPTIONS: [&str; 2] = ["password", "authmechanismproperties"];

/// The largest `w` that a server accepts.
const MEMBERS_MAX: i32 = 50;

/// An option that has no effect, of which the user must be told. It never holds the value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IgnoredOption {
    /// The option's name.
    pub name: String,
    reason: &'static str,
}

impl fmt::Display for IgnoredOption {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let IgnoredOption { name, reason } = self;
        write!(out, "connection string option {name} is ignored: {reason}")
    }
}

/// The values of the options that this client honours.
#[derive(Default)]
pub(crate) struct Options {
    pub replica_set: Option<String>,
    pub source: Option<String>,
    pub mechanism: Option<Mechanism>,
    pub reads: ReadOptions,
    pub connect_timeout: Option<Duration>,
    pub selection_timeout: Option<Duration>,
    pub ignored: Vec<IgnoredOption>,
    write_concern: Document,
    tls: Option<bool>,
    files: ClientOptions,
    is_insecure: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mechanism {
    Scram(ScramMechanism),
    X509,
}

impl Options {
    /// Parses the text after the `?`.
    pub fn parse(text: &str) -> Result<Options, ConnectionStringError> {
        let mut options = Options::default();
        let mut values = BTreeMap::new();
        // Text before an @, or after an option with a secret, may be the rest of an unescaped one.
        let mut may_be_secret = text.contains('@');
        for option in text.split('&').filter(|option| !option.is_empty()) {
            let (given, value) = option.split_once('=').unwrap_or((option, ""));
            let is_name = given != option && given.bytes().all(|it| it.is_ascii_alphanumeric());
            let shown = if is_name && !may_be_secret {
                given
            } else {
                "…"
            };
            let lowercase = option.to_ascii_lowercase();
            may_be_secret |= SECRET_OPTIONS.iter().any(|it| lowercase.contains(it));
            let known = OPTIONS.iter().find(|it| it.0.eq_ignore_ascii_case(given));
            let Some((name, treatment)) = known else {
                options.ignore(shown, "it is unknown");
                continue;
            };
            let previous = values.insert(*name, decoded(value));
            match treatment {
                Required(store) => {
                    let invalid = |expected| ConnectionStringError::Option { name, expected };
                    store(&mut options, value).map_err(invalid)?;
                    if previous.is_some_and(|previous| previous != decoded(value)) {
                        return Err(ConnectionStringError::Repeated(given.to_owned()));
                    }
                }
                Optional(store) => {
                    if let Err(expected) = store(&mut options, value) {
                        options.ignore(name, expected);
                    }
                }
                Reported(reason) if !matches!(value, "false" | "0") => options.ignore(name, reason),
                Reported(_) | Harmless => {}
            }
        }
        for (first, second) in OVERLAPPING {
            let both = values.get(first).zip(values.get(second));
            if both.is_some_and(|(a, b)| a != b) {
                return Err(ConnectionStringError::Conflict(first, second));
            }
        }
        Ok(options)
    }

    /// The TLS options, or `None` if TLS is disabled. A TLS file option, or a `tlsAllowInvalid…`
    /// option set to true, implies `tls=true`. As in MongoDB's tools, `tlsInsecure` does not.
    pub fn tls(&self) -> Result<Option<ClientOptions>, ConnectionStringError> {
        let named = self.files != ClientOptions::default();
        if named && self.tls == Some(false) {
            return Err(ConnectionStringError::Option {
                name: "tls",
                expected: "the other TLS options require tls=true",
            });
        }
        let mut files = self.files.clone();
        files.allow_invalid_certificates |= self.is_insecure;
        files.allow_invalid_hostnames |= self.is_insecure;
        Ok(self.tls.unwrap_or(named).then_some(files))
    }

    pub fn write_concern(&self) -> Option<RawDocumentBuf> {
        let concern = RawDocumentBuf::try_from(&self.write_concern).ok();
        concern.filter(|concern| !concern.is_empty())
    }

    fn concern(
        &mut self,
        field: &str,
        value: Result<impl Into<bson::Bson>, &'static str>,
    ) -> Result<(), &'static str> {
        self.write_concern.insert(field, value?);
        Ok(())
    }

    fn ignore(&mut self, name: &str, reason: &'static str) {
        let name = name.to_owned();
        self.ignored.push(IgnoredOption { name, reason });
    }
}

fn set<T>(place: &mut T, value: Result<T, &'static str>) -> Result<(), &'static str> {
    *place = value?;
    Ok(())
}

fn add_tag_set(options: &mut Options, value: &str) -> Result<(), &'static str> {
    options.reads.tag_sets.push(lenient(value));
    Ok(())
}

fn text(value: &str) -> Result<String, &'static str> {
    decoded(value)
        .filter(|value| !value.is_empty())
        .ok_or("the value is empty or contains a % that is not encoded as %25")
}

/// For a read option, which only the commands that use it validate.
fn lenient(value: &str) -> String {
    decoded(value).unwrap_or_else(|| value.to_owned())
}

fn path(value: &str) -> Result<Option<std::path::PathBuf>, &'static str> {
    Ok(Some(text(value)?.into()))
}

fn boolean(value: &str) -> Result<bool, &'static str> {
    value.parse().map_err(|_| "expected true or false")
}

fn milliseconds(value: &str) -> Result<u32, &'static str> {
    let parsed = value.parse();
    parsed.map_err(|_| "expected a number of milliseconds")
}

/// With 0, the default applies.
fn timeout(value: &str) -> Result<Option<Duration>, &'static str> {
    let timeout = Duration::from_millis(milliseconds(value)?.into());
    Ok(Some(timeout).filter(|timeout| !timeout.is_zero()))
}

/// The value of `wTimeoutMS`, which servers limit to 31 bits.
fn write_timeout(value: &str) -> Result<i32, &'static str> {
    i32::try_from(milliseconds(value)?).map_err(|_| "expected at most 2147483647 milliseconds")
}

/// The value of `w`.
fn acknowledgements(value: &str) -> Result<bson::Bson, &'static str> {
    match value.parse::<i32>() {
        // Retries and the count of rejected documents need acknowledgements.
        Ok(count @ 0..=MEMBERS_MAX) => Ok(count.max(1).into()),
        Ok(_) => Err("expected majority, a tag or a number of members up to 50"),
        Err(_) => Ok(text(value)?.into()),
    }
}

fn read_concern(value: &str) -> Result<String, &'static str> {
    let levels = ["local", "available", "majority", "linearizable", "snapshot"];
    let level = decoded(value).filter(|level| levels.contains(&level.as_str()));
    level.ok_or("expected local, available, majority, linearizable or snapshot")
}

fn mechanism(value: &str) -> Result<Mechanism, &'static str> {
    match decoded(value).as_deref().unwrap_or_default() {
        "SCRAM-SHA-1" => Ok(Mechanism::Scram(ScramMechanism::Sha1)),
        "SCRAM-SHA-256" => Ok(Mechanism::Scram(ScramMechanism::Sha256)),
        "MONGODB-X509" => Ok(Mechanism::X509),
        _ => Err("expected SCRAM-SHA-256, SCRAM-SHA-1 or MONGODB-X509"),
    }
}
