//! Starts the JavaScript shell, for `cstore shell` or when this program is invoked as `mongosh` or
//! `mongo`.

use std::process::ExitCode;

use shell::Dialect;

/// Runs the shell if the command line selects it, and otherwise returns `None`. The shell parses
/// its own arguments, because its usage errors and exit codes follow mongosh's.
pub(super) fn enter() -> Option<ExitCode> {
    let mut words = std::env::args_os();
    let dialect = match Dialect::of_program(&words.next()?) {
        Some(dialect) => dialect,
        None => (words.next()? == "shell").then_some(Dialect::Mongosh)?,
    };
    Some(shell::run(
        dialect,
        words.collect(),
        crate::mongod::host_name,
    ))
}
