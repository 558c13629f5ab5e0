//! Initialization scripts: the `*.sh` and `*.js` files of one directory, sorted by name.
//!
//! JavaScript runs in `mongosh` if that is on `PATH`, and otherwise in `cstore shell`. Shell scripts
//! need `bash` or `sh`; if both are missing, that is an error before the data directory is touched.

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use cold_sort::ColdSort;
use node::{Notices, Part};
use rustix::process::{Pid, Signal, kill_process_group};

use super::credentials::{self, RootCredentials};

/// The address at which scripts expect the server, whatever `--port` says.
pub(super) const ADDRESS: &str = "127.0.0.1:27017";
/// The environment variable that names the initial `db` of JavaScript files.
const DATABASE: &str = "MONGO_INITDB_DATABASE";
const MONGOSH_FLAGS: &str = "--host 127.0.0.1 --port 27017 --quiet";
const FUNCTIONS: &str = include_str!("functions.sh");

/// One script and the command that runs it.
pub(super) struct Script {
    pub name: OsString,
    path: PathBuf,
    command: Command,
}

/// A script that cannot be run or has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScriptError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{} is a directory; check the host path of its bind mount", .0.display())]
    Directory(PathBuf),
    #[error(
        "cannot run {}: sh is not on PATH. Use an image that has it, or remove the script and run \
         it from another container",
        .0.display()
    )]
    NoShell(PathBuf),
    #[error("cannot run {}: {source}", path.display())]
    Spawn { path: PathBuf, source: io::Error },
    #[error(
        "{} failed ({status}). The next start runs it again, then the remaining scripts; to start \
         over, empty the data directory",
        path.display()
    )]
    Failed { path: PathBuf, status: ExitStatus },
}

/// The scripts in `directory`, which need not exist. Any other file is skipped, with a message in
/// `remarks`.
pub(super) fn find(
    directory: &Path,
    remarks: &mut Vec<String>,
) -> Result<Vec<Script>, ScriptError> {
    let listed = std::fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let mut entries = match listed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed.map_err(unreadable(directory))?,
    };
    // Skip hidden entries, in which Kubernetes keeps the versions of a ConfigMap.
    entries.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    entries.cold_sort_by_key(std::fs::DirEntry::file_name);
    let mut scripts = Vec::new();
    for entry in entries {
        let (name, path) = (entry.file_name(), entry.path());
        let Some(command) = command_for(&path)? else {
            remarks.push(format!(
                "ignoring {}: not a .sh or .js file",
                path.display()
            ));
            continue;
        };
        if path.is_dir() {
            return Err(ScriptError::Directory(path));
        }
        std::fs::File::open(&path).map_err(unreadable(&path))?;
        scripts.push(Script {
            name,
            path,
            command,
        });
    }
    Ok(scripts)
}

impl Script {
    /// Sets the directory that `_dbPath` prints.
    pub fn set_data_dir(&mut self, path: &Path) {
        self.command.env("dbPath", path);
    }

    /// Runs the script. Dropping the future terminates the script and its children.
    pub async fn run(
        &mut self,
        root: Option<&RootCredentials>,
        notices: &Notices,
    ) -> Result<(), ScriptError> {
        let path = self.path.clone();
        notices.say(Part::Control, format!("running {}", path.display()));
        if let Some(root) = root {
            // `file_env` rejects a variable that is set in both forms.
            for name in credentials::VARIABLES {
                self.command.env_remove(name);
            }
            self.command.env(credentials::USERNAME, &root.name);
            self.command
                .env(credentials::PASSWORD, root.password.reveal());
        }
        // mongosh writes to its home directory, and the server's user may have none.
        let home = tempfile::tempdir();
        if let Ok(home) = &home {
            self.command.env("HOME", home.path());
        }
        self.command.env(DATABASE, database());
        let status = async {
            let mut child = self.command.stdin(Stdio::null()).process_group(0).spawn()?;
            let mut group = Group(Some(Pid::from_child(&child)));
            let status = tokio::task::spawn_blocking(move || child.wait()).await;
            group.0 = None;
            status.map_err(io::Error::other)?
        };
        match status.await {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(ScriptError::Failed { path, status }),
            Err(source) => Err(ScriptError::Spawn { path, source }),
        }
    }
}

/// A guard that terminates the process group of a running script when dropped.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // The script may have exited just now.
            let _ = kill_process_group(group, Signal::TERM);
        }
    }
}

fn command_for(path: &Path) -> Result<Option<Command>, ScriptError> {
    let mut command;
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("js") => {
            command = on_path("mongosh").map_or_else(|| own_shell(path), Ok)?;
            command.args(MONGOSH_FLAGS.split(' ')).arg(database());
        }
        Some("sh") => {
            if let Some(bash) = on_path("bash") {
                command = bash;
                command.args(["-e", "-o", "pipefail", "-c"]);
                command.arg(format!(
                    r#"{FUNCTIONS}mongo=(mongosh {MONGOSH_FLAGS}); . "$0""#
                ));
            } else {
                command = on_path("sh").ok_or_else(|| ScriptError::NoShell(path.to_owned()))?;
                command.arg("-e");
            }
        }
        _ => return Ok(None),
    }
    command.arg(path);
    Ok(Some(command))
}

fn own_shell(script: &Path) -> Result<Command, ScriptError> {
    let program = std::env::current_exe().map_err(|source| ScriptError::Spawn {
        path: script.to_owned(),
        source,
    })?;
    let mut command = Command::new(program);
    command.arg0("mongosh");
    Ok(command)
}

fn database() -> String {
    let name = std::env::var(DATABASE).ok().filter(|name| !name.is_empty());
    name.unwrap_or_else(|| "test".to_owned())
}

fn on_path(program: &str) -> Option<Command> {
    let is_executable = |path: &PathBuf| {
        let metadata = path.metadata();
        metadata.is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    let directories = std::env::var_os("PATH")?;
    let mut candidates = std::env::split_paths(&directories).map(|path| path.join(program));
    candidates.find(is_executable).map(Command::new)
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> ScriptError {
    let path = path.to_owned();
    move |source| ScriptError::Unreadable { path, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_script_has_the_functions_of_the_entry_point() {
        let directory = tempfile::tempdir().expect("a directory");
        let script = directory.path().join("user.sh");
        std::fs::write(directory.path().join("secret"), "p w\n").expect("writable");
        for (text, expected) in [
            (
                "A_FILE=secret; file_env A; file_env A; printenv A",
                Some("p w"),
            ),
            (
                "set -u; A=a; file_env A x; file_env B b; echo $A$B",
                Some("ab"),
            ),
            ("A=a A_FILE=secret; file_env A", None),
            ("A_FILE=missing; file_env A", None),
            ("echo $(_parse_config)", None),
            ("_mongod_hack_get_arg_val --a --ab 1 --a 2", Some("2")),
            ("_mongod_hack_get_arg_val --a --a=b=c", Some("b=c")),
            (
                "_mongod_hack_ensure_arg --a --ab; echo ${mongodHackedArgs[@]}",
                Some("--ab --a"),
            ),
            (
                "_mongod_hack_ensure_no_arg --a --a b; echo ${mongodHackedArgs[@]}",
                Some("b"),
            ),
            (
                "_mongod_hack_ensure_arg_val --a 1 --a 2 b --a=3; echo ${mongodHackedArgs[@]}",
                Some("b --a 1"),
            ),
        ] {
            std::fs::write(&script, text).expect("writable");
            let mut command = command_for(&script).expect("bash").expect("a script");
            let output = command.current_dir(&directory).output().expect("it runs");
            let printed = String::from_utf8_lossy(&output.stdout);
            assert_eq!(
                output.status.success().then(|| printed.trim()),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn a_shell_script_can_quote_any_text_with_js_escape() {
        let directory = tempfile::tempdir().expect("a directory");
        let script = directory.path().join("user.sh");
        std::fs::write(&script, "cat <<END\n$(_js_escape \"$TEXT\")\nEND\n").expect("writable");
        for text in [
            "",
            "a \"quoted\" word",
            "\\n & $x `y` %s 'z'",
            "\t\u{1}\n",
            "pässwörd 密码",
        ] {
            let mut command = command_for(&script).expect("bash").expect("a script");
            let output = command.env("TEXT", text).output().expect("it runs");
            let printed: String = serde_json::from_slice(&output.stdout).expect("a string");
            assert_eq!(printed, text);
        }
    }
}
