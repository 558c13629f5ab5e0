//! Runs the equivalent subcommand when this program is invoked as `mongoimport`, `mongoexport`,
//! `mongodump` or `mongorestore`. The `mongo` image has these links for seeding and backup scripts.
//!
//! The subcommands accept the flags of these tools, and adopt their exit codes and their treatment
//! of files with the hidden flag `--mongo-tool`. This module translates the syntax. The program is
//! then executed again, which also takes the password out of the process list.

mod arguments;
mod connection;

use std::ffi::{OsStr, OsString};
use std::io::{IsTerminal, Write};
use std::process::{Command, ExitCode};

use crate::cli::{self, PASSWORD_VARIABLE};
use arguments::Arguments;

/// The release of MongoDB's tools whose options are accepted.
const TOOLS_VERSION: &str = "100.13.0";
/// Settings that affect only speed, and the largest values that the subcommands accept.
const LIMITS: [(&str, u64); 4] = [
    ("parallel-collections", 64),
    ("connections", 64),
    ("connections-per-collection", 64),
    ("batch-size", 100_000),
];

/// The subcommand that replaces the tool `program`.
pub(super) fn subcommand(program: &OsStr) -> Option<&'static str> {
    let mut subcommands = ["import", "export", "dump", "restore"].into_iter();
    subcommands.find(|name| super::has_name(program, &format!("mongo{name}")))
}

/// Appends `subcommand` and the translation of a tool's `words` to `command`. Returns an exit code
/// instead if there is nothing to run.
pub(super) fn prepare(
    subcommand: &str,
    words: &[OsString],
    command: &mut Command,
) -> Option<ExitCode> {
    let arguments = Arguments::parse(&cli::definition(subcommand), words);
    if arguments.has("version") {
        let own = env!("CARGO_PKG_VERSION");
        let text = format!("mongo{subcommand} version: {TOOLS_VERSION}\ncstore version: {own}\n");
        std::io::stdout().write_all(text.as_bytes()).ok();
        return Some(ExitCode::SUCCESS);
    }
    let reason = match translate(subcommand, arguments, command) {
        Ok(()) => cli::usage_error(command.get_args())?,
        Err(reason) => format!("error: {reason}"),
    };
    // These tools have no separate exit code for a wrong command line.
    crate::stderr::line(reason.trim_end());
    Some(ExitCode::FAILURE)
}

fn translate(
    subcommand: &str,
    mut arguments: Arguments,
    command: &mut Command,
) -> Result<(), String> {
    check_values(subcommand, &arguments)?;
    let login = connection::combine(subcommand, &mut arguments)?;
    arguments.take("verbose");
    for (old, name, value) in [
        ("upsert", "mode", "upsert"),
        ("csv", "type", "csv"),
        ("slaveOk", "read-preference", "nearest"),
    ] {
        if arguments.take(old).is_some() && !arguments.has(name) {
            arguments.add(name, value);
        }
    }
    for (name, limit) in LIMITS {
        if arguments.text(name).and_then(|it| it.parse().ok()) > Some(limit) {
            arguments.take(name);
            arguments.add(name, limit.to_string());
        }
    }
    if let Some(password) = login.password {
        command.env(PASSWORD_VARIABLE, password);
    } else if login.needs_password
        && !arguments.has("password-file")
        && std::env::var_os(PASSWORD_VARIABLE).is_none()
        && !std::io::stdin().is_terminal()
        && !reads_standard_input(subcommand, &arguments)
    {
        arguments.add("password-file", "-");
    }
    command
        .args([subcommand, "--mongo-tool"])
        .args(arguments.into_words());
    Ok(())
}

/// Rejects values that cannot be ignored safely. An empty one is usually an unset shell variable.
fn check_values(subcommand: &str, arguments: &Arguments) -> Result<(), String> {
    if let Some(name) = &arguments.switch_with_value {
        return Err(format!("--{name} takes no value"));
    }
    let is_restore = subcommand == "restore";
    let has_source =
        arguments.has("from") || arguments.has("archive") || !arguments.paths.is_empty();
    let is_empty = |name: &str| arguments.empty_flags.iter().any(|it| it == name);
    if is_restore && !has_source && (arguments.has_empty_path || is_empty("from")) {
        return Err("the path of the dump must not be empty".to_owned());
    }
    let drops = is_restore && arguments.has("drop");
    for (name, matters) in [("archive", true), ("db", drops), ("collection", drops)] {
        if matters && is_empty(name) {
            return Err(format!("--{name} must not be empty"));
        }
    }
    Ok(())
}

fn reads_standard_input(subcommand: &str, arguments: &Arguments) -> bool {
    let named = ["file", "from", "archive"]
        .iter()
        .find_map(|name| arguments.text(name));
    match named.or_else(|| Some(arguments.paths.first()?.to_string_lossy())) {
        Some(path) => subcommand != "dump" && ["", "-", "/dev/stdin"].contains(&&*path),
        None => subcommand == "import",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(given: &str) -> Result<(String, Option<OsString>), String> {
        let words: Vec<OsString> = given.split(' ').map(OsString::from).collect();
        let mut command = Command::new("cstore");
        translate(
            "import",
            Arguments::parse(&cli::definition("import"), &words),
            &mut command,
        )?;
        assert_eq!(cli::usage_error(command.get_args()), None, "{given}");
        let words: Vec<_> = command
            .get_args()
            .skip(2)
            .map(OsStr::to_string_lossy)
            .collect();
        let text = words
            .join(" ")
            .replace("--uri=mongodb://", "<")
            .replace("directConnection=true", ">");
        let password = command.get_envs().next().and_then(|(_, value)| value);
        Ok((text, password.map(OsStr::to_owned)))
    }

    #[test]
    fn passwords_hosts_and_connection_strings_are_translated() {
        for (given, expected, password) in [
            ("-u a -p -b f", "<a@127.0.0.1:27017/?> -- f", Some("-b")),
            ("-pb -hdb", "<db:27017/?>", Some("b")),
            ("-p=b=c -h db:1", "<db:1/?>", Some("b=c")),
            ("--password b --port 1", "<127.0.0.1:1/?>", Some("b")),
            (
                "--password=b --host=rs/a,b:2 --port 1",
                "<a:1,b:2/?replicaSet=rs",
                Some("b"),
            ),
            ("--password-file f -hh:1", "--password-file=f <h:1/?>", None),
            ("mongodb://a:%40@h:1/d f", "<a@h:1/d?> -- f", Some("@")),
            (
                "--uri mongodb://h:1 -ua -dd",
                "--db=d --try-auth-source=d <a@h:1/?>",
                None,
            ),
            (
                "-hh:1 --upsert -vv f --verbose=3",
                "<h:1/?> --mode=upsert -- f",
                None,
            ),
            (
                "-hh:1 -c a -c -pb -j99 --db=",
                "--collection=-pb <h:1/?> --connections=64",
                None,
            ),
            ("-hh:1 --tlsInsecure -- -pf", "<h:1/?> -- -pf", None),
        ] {
            let expected = (expected.to_owned(), password.map(OsString::from));
            assert_eq!(translated(given), Ok(expected), "{given}");
        }
    }

    #[test]
    fn a_flag_must_not_contradict_the_connection_string() {
        for flag in ["--host=b", "--port=2", "--username=v"] {
            let reason = translated(&format!("mongodb://u:secret@a:1 {flag}")).expect_err(flag);
            assert!(
                reason.contains(&flag[..6]) && !reason.contains("secret"),
                "{reason}"
            );
        }
    }
}
