//! The entry point of the container image: `cstore entrypoint`, or this program under the name
//! `docker-entrypoint.sh`. The image has no shell, so this does the work of the usual script.
//!
//! It chooses a command, prepares the volume, drops root and replaces itself with that command,
//! which thus becomes PID 1. The first initialization is the server's job (`serve::initdb`).

mod account;
mod neighbors;
mod volumes;

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use account::Account;
use volumes::{Usage, Volumes};

use crate::mongod::Summary;
use crate::serve::initdb::SCRIPTS_VARIABLE;

const SCRIPT_NAME: &str = "docker-entrypoint.sh";
const SCRIPTS: &str = "/docker-entrypoint-initdb.d";
/// The `mongo` image also gives this volume to its user, and setups keep keyfiles there.
const CONFIG_VOLUME: &str = "/data/configdb";
/// The working directory of the base image, which only its own user may enter.
const NONROOT_HOME: &str = "/home/nonroot";
const PORT: u16 = 27017;

/// Why the container cannot start.
#[derive(Debug, thiserror::Error)]
enum EntryError {
    #[error(
        "{} and {} both hold data; choose one with --dbpath, or remove the other volume",
        volumes::MONGOD,
        volumes::SERVE_DATA
    )]
    TwoVolumes,
    #[error(
        "the server would start in {} and ignore the volume at {}; add --dbpath {}, or --dbpath {} \
         to confirm",
        volumes::MONGOD,
        volumes::SERVE,
        volumes::SERVE_DATA,
        volumes::MONGOD
    )]
    IgnoredVolume,
    #[error(
        "the server would accept remote connections without authentication. Set \
         MONGO_INITDB_ROOT_USERNAME and MONGO_INITDB_ROOT_PASSWORD, pass --auth, or accept the \
         risk with the environment variable CSTORE_INSECURE=1"
    )]
    Unprotected,
    #[error(
        "the server runs as user {1} and cannot read the keyfile {path}; on the host, run \
         `chown {1}:{1}` and `chmod 400` on it, or run the container as its owner (--user)",
        path = .0.display()
    )]
    KeyFile(PathBuf, u32),
    #[error(
        "cannot give {} to user {user}: {source}; run the container as the directory's owner \
         (--user)",
        path.display()
    )]
    Ownership {
        path: PathBuf,
        user: u32,
        source: io::Error,
    },
    #[error(
        "{0} is neither a cstore subcommand nor a program in this image, which has no shell and no \
         MongoDB tools; use another image for this container, or a derived one"
    )]
    NotFound(String),
    #[error(
        "cannot switch to user {0} and run the command: {1}; without the capabilities SETUID and \
         SETGID, set --user {0}:{0}"
    )]
    Switch(u32, io::Error),
    #[error("cannot run the command: {0}")]
    Exec(io::Error),
}

/// The container's command, if the process was started as the entry point.
pub(crate) fn arguments() -> Option<Vec<OsString>> {
    let words: Vec<OsString> = std::env::args_os().collect();
    after_entry_point(&words).map(<[_]>::to_vec)
}

/// Returns only if the command cannot be started.
pub(crate) fn run(arguments: &[OsString]) -> ExitCode {
    let error = prepare(arguments).map_or_else(|error| error, exec);
    eprintln!("cstore: {error}");
    ExitCode::from(match error {
        EntryError::NotFound(_) => 127,
        EntryError::Ownership { .. } | EntryError::Switch(..) | EntryError::Exec(_) => 1,
        _ => 2,
    })
}

/// The admin port of the container's main process, if that runs in mongod mode, whose `--port`
/// determines it.
pub(crate) fn admin_address() -> Option<String> {
    admin_address_of(&std::fs::read_to_string("/proc/1/cmdline").ok()?)
}

fn admin_address_of(line: &str) -> Option<String> {
    let words: Vec<OsString> = line.split_terminator('\0').map(OsString::from).collect();
    // With `docker run --init`, PID 1 is `docker-init -- ENTRY_POINT ...`.
    let words = match &words[..] {
        [_, separator, rest @ ..] if separator == "--" => rest,
        all => all,
    };
    let arguments = match after_entry_point(words) {
        Some(command) => mongod_arguments(command)?,
        None => after_mongod(words)?,
    };
    Some(Summary::of(arguments)?.admin_address)
}

/// A command, and the account to run it as if that is not the current one.
type Launch = (Command, Option<Account>);

fn prepare(arguments: &[OsString]) -> Result<Launch, EntryError> {
    let volumes = Volumes::inspect();
    if arguments.is_empty() && volumes.prefer_serve() {
        return default_serve(volumes);
    }
    if let Some(arguments) = mongod_arguments(arguments) {
        return as_mongod(arguments, volumes);
    }
    let (first, rest) = arguments.split_first().expect("mongod takes no arguments");
    if has_name(first, "cstore") {
        subcommand(rest, volumes)
    } else if first == "-V" || first.to_str().is_some_and(crate::cli::is_subcommand) {
        subcommand(arguments, volumes)
    } else {
        // As in the `mongo` image, a shell keeps root, in order to prepare files.
        let mut command = Command::new(first);
        command.args(rest);
        Ok((command, None))
    }
}

fn as_mongod(arguments: &[OsString], volumes: Volumes) -> Result<Launch, EntryError> {
    let mut command = this_program()?;
    command.arg("mongod").args(arguments);
    let account = rustix::process::geteuid()
        .is_root()
        .then_some(Account::MONGODB);
    if std::env::current_dir().is_ok_and(|directory| directory == Path::new(NONROOT_HOME)) {
        command.current_dir("/");
    }
    // mongod mode prints the help, or says what is wrong.
    let Some(summary) = Summary::of(arguments) else {
        return Ok((command, account));
    };
    if summary.db_path.is_none() {
        if volumes.prefer_serve() {
            return Err(EntryError::IgnoredVolume);
        } else if volumes.serve == Usage::HasData {
            return Err(EntryError::TwoVolumes);
        }
    }
    if !summary.has_bind_address {
        if !summary.may_listen_remotely {
            return Err(EntryError::Unprotected);
        }
        command.arg("--bind_ip_all");
    }
    command.env("CSTORE_ADMIN_LISTEN", &summary.admin_address);
    if let Some(account) = account {
        if Path::new(CONFIG_VOLUME).exists() {
            // It may be read-only, and the server itself does not use it.
            let _ = account.take(Path::new(CONFIG_VOLUME));
        }
        let data_dir = summary.db_path.as_deref();
        take_data_dir(data_dir.unwrap_or(Path::new(volumes::MONGOD)), account)?;
        if let Some(path) = summary.key_file
            && path.metadata().is_ok_and(|file| !account.can_read(&file))
        {
            return Err(EntryError::KeyFile(path, account.0));
        }
    }
    Ok((command, account))
}

/// One member with authentication in `/var/lib/cstore`.
fn default_serve(volumes: Volumes) -> Result<Launch, EntryError> {
    let mut words = vec![
        "serve".to_owned(),
        format!("--data-dir={}", volumes::SERVE_DATA),
        format!("--listen=0.0.0.0:{PORT}"),
        "--peer-listen=127.0.0.1:17017".to_owned(),
        "--admin-listen=127.0.0.1:28017".to_owned(),
        "--auth".to_owned(),
    ];
    if std::env::var_os("CSTORE_ADVERTISE").is_none_or(|address| address.is_empty()) {
        words.push(format!("--advertise=localhost:{PORT}"));
        let horizons = neighbors::horizons(PORT).into_iter();
        words.extend(horizons.map(|horizon| format!("--advertise-to={horizon}")));
    }
    let (command, account) = subcommand(&words, volumes)?;
    // The engine creates a missing bind mount source as root.
    if let Some(account) = account.filter(|_| volumes.serve == Usage::Mounted) {
        take_data_dir(Path::new(volumes::SERVE), account)?;
    }
    Ok((command, account))
}

fn subcommand(arguments: &[impl AsRef<OsStr>], volumes: Volumes) -> Result<Launch, EntryError> {
    let data_dir = if volumes.mongod > volumes.serve {
        volumes::MONGOD
    } else {
        volumes::SERVE_DATA
    };
    let mut command = this_program()?;
    command.args(arguments);
    let account = account::is_image_default().then(|| Account::of(Path::new(data_dir)));
    Ok((command, account))
}

/// Takes only a directory that is empty or ours: MongoDB's files, and whatever else a mistyped path
/// names, keep their owner. The server then says what is wrong.
fn take_data_dir(path: &Path, account: Account) -> Result<(), EntryError> {
    let Ok(entries) = std::fs::read_dir(path) else {
        return Ok(());
    };
    let names: Vec<OsString> = entries.flatten().map(|it| it.file_name()).collect();
    let names = names.iter().map(|name| name.to_str().unwrap_or_default());
    let has_mongodb = (names.clone()).any(|name| node::is_mongodb(std::iter::once(name)));
    // The volume is meant for data whatever it holds, such as a `.gitkeep`.
    let is_volume = [volumes::MONGOD, volumes::SERVE]
        .map(Path::new)
        .contains(&path);
    if has_mongodb || (!is_volume && node::is_foreign(names)) {
        return Ok(());
    }
    account.take(path).map_err(|source| EntryError::Ownership {
        path: path.to_owned(),
        user: account.0,
        source,
    })
}

fn this_program() -> Result<Command, EntryError> {
    let mut command = Command::new(std::env::current_exe().map_err(EntryError::Exec)?);
    command.arg0("cstore").env(SCRIPTS_VARIABLE, SCRIPTS);
    Ok(command)
}

fn exec((mut command, account): Launch) -> EntryError {
    if let Some(account) = account {
        account.take_output_pipes();
        return EntryError::Switch(account.0, command.uid(account.0).gid(account.0).exec());
    }
    match command.exec() {
        error if error.kind() == ErrorKind::NotFound => {
            // A quoted command line is one word, and may contain a password.
            let program = command.get_program().to_string_lossy();
            EntryError::NotFound(program.split(' ').next().unwrap_or_default().to_owned())
        }
        error => EntryError::Exec(error),
    }
}

/// mongod's arguments, if the container's command selects mongod mode.
fn mongod_arguments(command: &[OsString]) -> Option<&[OsString]> {
    let is_option = |word: &OsString| word.as_encoded_bytes().starts_with(b"-") && word != "-V";
    if command.first().is_none_or(is_option) {
        return Some(command);
    }
    after_mongod(command)
}

fn after_mongod(words: &[OsString]) -> Option<&[OsString]> {
    match words {
        [program, rest @ ..] if has_name(program, "mongod") => Some(rest),
        [program, mode, rest @ ..] if has_name(program, "cstore") && mode == "mongod" => Some(rest),
        _ => None,
    }
}

fn after_entry_point(words: &[OsString]) -> Option<&[OsString]> {
    match words {
        [program, rest @ ..] if has_name(program, SCRIPT_NAME) => Some(rest),
        [_, mode, rest @ ..] if mode == "entrypoint" => Some(rest),
        _ => None,
    }
}

fn has_name(program: &OsStr, name: &str) -> bool {
    Path::new(program).file_name().is_some_and(|it| it == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_admin_port_follows_the_command_line_of_pid_1() {
        for (line, port) in [
            ("cstore mongod --port 27020 --bind_ip_all", Some(28020)),
            ("/usr/bin/mongod --port=65000", Some(64000)),
            ("mongod --admin-listen 127.0.0.1:5", Some(5)),
            ("docker-init -- /usr/bin/cstore entrypoint", Some(28017)),
            (
                "docker-init -- docker-entrypoint.sh mongod --port 1",
                Some(1001),
            ),
            ("docker-init -- /usr/bin/cstore entrypoint serve", None),
            ("/sbin/init splash", None),
            ("", None),
        ] {
            let expected = port.map(|port| format!("127.0.0.1:{port}"));
            assert_eq!(
                admin_address_of(&line.replace(' ', "\0")),
                expected,
                "{line}"
            );
        }
    }
}
