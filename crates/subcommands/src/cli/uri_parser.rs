//! Keeps connection strings, which may contain a password, out of clap's error messages, and
//! reports their ignored options.

use std::ffi::OsStr;
use std::sync::Once;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Command, Error};
use client::{ConnectionString, ConnectionStringError};

/// Parses `--uri` without echoing it in errors.
#[derive(Clone)]
pub(crate) struct UriParser;

impl TypedValueParser for UriParser {
    type Value = ConnectionString;

    fn parse_ref(
        &self,
        command: &Command,
        _: Option<&Arg>,
        value: &OsStr,
    ) -> Result<ConnectionString, Error> {
        let refused = |reason: String| {
            Error::raw(ErrorKind::ValueValidation, format!("--uri: {reason}\n")).with_cmd(command)
        };
        let text = value.to_str();
        let text = text.ok_or_else(|| refused("not valid UTF-8".to_owned()))?;
        text.parse()
            .map_err(|error: ConnectionStringError| refused(error.to_string()))
    }
}

/// Warns once per run, however often the subcommand connects.
pub(super) fn report_ignored_options(uri: &ConnectionString) {
    static REPORTED: Once = Once::new();
    REPORTED.call_once(|| {
        for option in &uri.ignored {
            crate::stderr::line(format_args!("cstore: {option}"));
        }
    });
}

/// Exits with clap's error, after redacting the credentials of any connection string in it.
pub(crate) fn exit(error: &Error) -> ! {
    let text = error.to_string();
    if !text.contains("://") || !text.contains('@') || !error.use_stderr() {
        error.exit();
    }
    crate::stderr::line(redact_credentials(&text).trim_end());
    std::process::exit(error.exit_code());
}

/// Redacts the credentials of the connection strings in `text`.
pub(super) fn redact_credentials(text: &str) -> String {
    let mut words = text.split("://");
    let mut kept = words.next().unwrap_or_default().to_owned();
    for word in words {
        kept.push_str("://");
        match word.rsplit_once('@') {
            Some((_, rest)) => kept.push_str(&format!("…@{rest}")),
            None => kept.push_str(word),
        }
    }
    kept
}
