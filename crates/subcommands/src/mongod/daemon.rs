//! `--fork` and `--pidfilepath`.
//!
//! The parent runs this program again as the child. It passes the text of the configuration file on
//! the child's standard input, because the file may be a pipe that can be read only once, and waits
//! for one byte on the child's standard output. Until it sends that byte, the child shares the
//! parent's standard error, so the user sees why a start failed.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::OnceLock;

use super::error::Error;

/// The environment variable that marks the child process.
const CHILD: &str = "CSTORE_FORKED";

/// The file that receives the child's standard error once the child is ready, so that a panic is
/// recorded.
static LOG_FILE: OnceLock<PathBuf> = OnceLock::new();

/// Whether this process is the child of `--fork`.
pub(super) fn is_child() -> bool {
    std::env::var_os(CHILD).is_some()
}

/// Starts the child and waits until it is ready or has failed. Prints what mongod prints.
pub(super) fn fork(arguments: &[OsString], config: &str) -> Result<ExitCode, Error> {
    let failed = |error| Error::Setup(format!("cannot start the --fork child process: {error}"));
    let say = |line: &str| drop(writeln!(io::stdout(), "{line}"));
    say("about to fork child process, waiting until server is ready for connections.");
    let mut command = this_program().map_err(failed)?;
    command.args(arguments).env(CHILD, "1");
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    say(&format!("forked process: {}", child.id()));
    let mut input = child.stdin.take().expect("it is piped");
    // The write fails if the child has already exited, which is reported below.
    let _ = input.write_all(config.as_bytes());
    drop(input);
    let output = child.stdout.take().expect("it is piped");
    if io::BufReader::new(output)
        .bytes()
        .map_while(Result::ok)
        .any(|byte| byte == 0)
    {
        say("child process started successfully, parent exiting");
        return Ok(ExitCode::SUCCESS);
    }
    let code = child.wait().map_err(failed)?.code();
    let code = code
        .and_then(|code| u8::try_from(code).ok())
        .filter(|code| *code != 0)
        .unwrap_or(1);
    say(&format!("ERROR: child process failed, exited with {code}"));
    Ok(ExitCode::from(code))
}

/// In the child, reads the text of the configuration file from standard input.
pub(super) fn config_from_parent() -> Result<String, Error> {
    io::read_to_string(io::stdin())
        .map_err(|error| Error::Setup(format!("cannot read the configuration: {error}")))
}

/// In the child, leaves the terminal's session. Returns the function to call once the server is
/// ready.
pub(super) fn detach(log_file: &Path) -> fn() {
    // Fails only for a process group leader, which a new child is not.
    let _ = rustix::process::setsid();
    LOG_FILE.get_or_init(|| log_file.to_owned());
    release_parent
}

/// Writes this process's ID to a file that, as with mongod, all users may read.
pub(super) fn write_pid_file(path: &str) -> Result<(), Error> {
    let write = || {
        let mut file = File::create(path)?;
        if file.metadata()?.is_file() {
            // Best effort: this fails on a file that an init script created, which the server's
            // user can write only through its group.
            let _ = file.set_permissions(PermissionsExt::from_mode(0o644));
        }
        file.write_all(format!("{}\n", std::process::id()).as_bytes())
    };
    write().map_err(|error| Error::Setup(format!("cannot write --pidfilepath {path}: {error}")))
}

/// Signals readiness to the parent, and redirects the inherited output streams. Errors are ignored:
/// the parent may have exited, and the server runs regardless.
fn release_parent() {
    let null = File::options().write(true).open("/dev/null");
    let log = LOG_FILE
        .get()
        .and_then(|path| OpenOptions::new().append(true).open(path).ok());
    // Release the inherited stderr: a script that captures the parent's output would otherwise
    // block until the child exits.
    if let Some(file) = log.as_ref().or(null.as_ref().ok()) {
        let _ = rustix::stdio::dup2_stderr(file);
    }
    let mut output = io::stdout().lock();
    let _ = output.write_all(&[0]).and_then(|()| output.flush());
    if let Ok(null) = &null {
        let _ = rustix::stdio::dup2_stdout(null);
    }
}

/// A command that runs this program in mongod mode. It uses the link through which this process was
/// started if possible, so that `pgrep mongod` finds the child.
fn this_program() -> io::Result<Command> {
    let executable = std::env::current_exe()?.canonicalize()?;
    let name = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    if !super::is_mongod_name(name.as_os_str()) {
        let mut command = Command::new(executable);
        command.arg0(name).arg("mongod");
        return Ok(command);
    }
    let search_path = std::env::var_os("PATH").unwrap_or_default();
    let directories = [PathBuf::from(".")]
        .into_iter()
        .chain(std::env::split_paths(&search_path));
    let mut candidates = directories.map(|directory| directory.join(&name));
    let link = candidates.find(|path| path.canonicalize().is_ok_and(|it| it == executable));
    let mut command = Command::new(link.unwrap_or(executable));
    command.arg0(name);
    Ok(command)
}
