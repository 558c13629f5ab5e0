//! `cstore shell`, and this program under the names `mongosh` and `mongo`.

use std::process::ExitCode;

use shell::Dialect;

/// Runs the shell if the process was started as one. The shell parses its own arguments, because
/// its usage errors and exit codes follow mongosh's.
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
