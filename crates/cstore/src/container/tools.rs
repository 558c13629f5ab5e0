//! Runs the equivalent subcommand when this program is invoked as `mongoimport`, `mongoexport`,
//! `mongodump` or `mongorestore`. The `mongo` image has these links because deployments seed their
//! databases with them.
//!
//! The subcommands already accept most flags of these tools. This module translates the remaining
//! ones: the password, `-h` for the host, a connection string without `--uri`, `--upsert` and
//! `--verbose`.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::process::Command;

use crate::cli::PASSWORD_VARIABLE;

/// The subcommand that replaces the tool `program`.
pub(super) fn subcommand(program: &OsStr) -> Option<&'static str> {
    let mut subcommands = ["import", "export", "dump", "restore"].into_iter();
    subcommands.find(|name| super::has_name(program, &format!("mongo{name}")))
}

/// Translates a MongoDB tool's `arguments` and appends them to `command`, which runs the equivalent
/// subcommand.
pub(super) fn translate(arguments: &[OsString], command: &mut Command) {
    let mut words = arguments.iter().map(|word| word.as_bytes());
    while let Some(word) = words.next() {
        if word == b"--" {
            command.arg("--").args(words.map(OsStr::from_bytes));
            break;
        }
        if let Some(password) = value(word, ["-p", "--password"], &mut words) {
            command.env(PASSWORD_VARIABLE, password);
        } else if let Some(host) = value(word, ["-h", "--host"], &mut words) {
            command.arg("--host").arg(host);
        } else if word.starts_with(b"mongodb://") || word.starts_with(b"mongodb+srv://") {
            if command.get_args().last().is_none_or(|last| last != "--uri") {
                command.arg("--uri");
            }
            command.arg(OsStr::from_bytes(word));
        } else if word == b"--upsert" {
            command.arg("--mode=upsert");
        } else if word != b"--verbose" && word != b"-v" {
            command.arg(OsStr::from_bytes(word));
        }
    }
}

/// The flag's value if `word` is this flag: `-p V`, `-pV`, `-p=V`, `--password V`, `--password=V`.
fn value<'a>(
    word: &'a [u8],
    [short, long]: [&str; 2],
    rest: &mut impl Iterator<Item = &'a [u8]>,
) -> Option<&'a OsStr> {
    let value = if word == short.as_bytes() || word == long.as_bytes() {
        rest.next()?
    } else if let Some(attached) = word.strip_prefix(short.as_bytes()) {
        attached.strip_prefix(b"=").unwrap_or(attached)
    } else {
        word.strip_prefix(long.as_bytes())?.strip_prefix(b"=")?
    };
    Some(OsStr::from_bytes(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_hosts_and_connection_strings_are_translated() {
        for (given, expected, password) in [
            ("-u a -p -b f", "-u a f", Some("-b")),
            ("-pb -hdb", "--host db", Some("b")),
            ("-p=b=c -h db:1", "--host db:1", Some("b=c")),
            ("--password b --port 1", "--port 1", Some("b")),
            ("--password=b --host=db", "--host db", Some("b")),
            ("--password-file f", "--password-file f", None),
            ("--headerline -p", "--headerline -p", None),
            ("mongodb://db f", "--uri mongodb://db f", None),
            ("--uri mongodb://db", "--uri mongodb://db", None),
            ("--upsert -v f --verbose", "--mode=upsert f", None),
            ("-- -pf", "-- -pf", None),
        ] {
            let arguments: Vec<OsString> = given.split(' ').map(OsString::from).collect();
            let mut command = Command::new("cstore");
            translate(&arguments, &mut command);
            let translated: Vec<&OsStr> = command.get_args().collect();
            assert_eq!(translated.join(OsStr::new(" ")), expected);
            let variable = command.get_envs().next().and_then(|(_, value)| value);
            assert_eq!(variable, password.map(OsStr::new), "{given}");
        }
    }
}
