//! Handles a mongod that a shell script starts in the `mongo` image, bypassing the entry point.
//!
//! In MongoDB's image only the entry point reads `MONGO_INITDB_ROOT_*`. Scripts rely on that: they
//! start mongod without authentication, and create the user from the same variables. Such a mongod
//! is therefore re-executed without the variables. A mongod that the container engine starts
//! directly keeps them, because nothing else would create its user.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

use crate::mongod::is_mongo_image;
use crate::serve::initdb::{IGNORED_VARIABLE, SCRIPTS_VARIABLE, VARIABLES, has_root_user};

/// If this process is a mongod that a shell script started with `MONGO_INITDB_ROOT_*` set, returns
/// the same command without those variables.
pub(super) fn without_root_user(words: &[OsString]) -> Option<Command> {
    let variable = |name: &str| std::env::var(name).ok();
    let (program, arguments) = words.split_first()?;
    let applies = super::has_name(program, "mongod")
        && is_mongo_image(variable)
        && has_root_user(variable)
        && variable(SCRIPTS_VARIABLE).is_none()
        && is_started_by_shell();
    if !applies {
        return None;
    }
    let mut command = Command::new(program);
    command.args(arguments).env(IGNORED_VARIABLE, "1");
    for name in VARIABLES {
        command.env_remove(name);
    }
    Some(command)
}

/// Detects a shell by `PWD`, which a shell exports and a container engine does not. Checking the
/// parent process would miss a script that runs `exec mongod`.
fn is_started_by_shell() -> bool {
    let exported = std::env::var_os("PWD").and_then(|path| Path::new(&path).canonicalize().ok());
    exported.is_some_and(|path| std::env::current_dir().is_ok_and(|current| current == path))
}
