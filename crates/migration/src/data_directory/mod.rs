//! Opens MongoDB's data directory as a source, by running the user's own mongod on a copy of it.
//!
//! The original is only read. The server has no authentication, so it listens only on a socket in a
//! directory of this user's. It deletes no expired documents, which would fail the comparison.

mod copy;
mod janitor;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use bson::{RawDocumentBuf, rawdoc};

use crate::progress::{Phase, Progress};
use crate::source::driver::Driver;
use crate::{Error, Result};
use janitor::Janitor;

/// A replica set member's files lack its latest writes, even after a clean shutdown. Only its oplog
/// has them, which a standalone mongod replays only with this parameter.
const REPLAY_OPLOG: &str = "recoverFromOplogAsStandalone";
/// The length of a socket's path that Linux and macOS both accept.
const SOCKET_PATH_BYTES_MAX: usize = 103;
const LOG: &str = "mongod.log";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The flags that name a data directory as the source.
#[derive(Clone, Copy)]
pub struct DataDirectory<'a> {
    /// The directory.
    pub path: &'a Path,
    /// A mongod of the version that last wrote it.
    pub mongod: &'a Path,
    /// Where its copy is made.
    pub work_dir: &'a Path,
}

/// A running mongod on a copy. Dropping it kills the server and removes the copy.
pub(crate) struct PrivateServer {
    process: Option<Child>,
    janitor: Janitor,
    work: PathBuf,
    socket: PathBuf,
    pub findings: Findings,
}

/// What the user should know about the directory.
#[derive(Clone, Default)]
pub(crate) struct Findings {
    /// The writes that the directory of a replica set member may lack.
    pub note: Option<String>,
    pub is_shard: bool,
}

/// What became of the directory's oplog.
enum Replay {
    Done,
    /// mongod exited with these errors, as it does if there is nothing to replay.
    Refused(String),
    /// The member last ran as a standalone server. Its oplog would undo the writes of that time.
    Outdated,
}

impl PrivateServer {
    pub fn start(directory: DataDirectory<'_>, progress: &Progress<'_>) -> Result<PrivateServer> {
        check_program(directory.mongod)?;
        let mut server = PrivateServer::on_copy(directory, progress)?;
        // Only a server can tell what the directory holds.
        let replay = match server.launch(directory.mongod, true)? {
            Err(errors) => Replay::Refused(errors),
            Ok(()) if server.was_member().map_err(|it| server.explain(it))? => Replay::Done,
            Ok(()) => {
                drop(server);
                server = PrivateServer::on_copy(directory, progress)?;
                Replay::Outdated
            }
        };
        if !matches!(replay, Replay::Done) {
            server.launch(directory.mongod, false)?.map_err(|errors| {
                Error::Failed(format!(
                    "{} cannot open a copy of {}; use the mongod version that last ran on it:\n{errors}",
                    directory.mongod.display(),
                    directory.path.display()
                ))
            })?;
        }
        server.findings = server.examine(&replay).map_err(|it| server.explain(it))?;
        Ok(server)
    }

    fn on_copy(directory: DataDirectory<'_>, progress: &Progress<'_>) -> Result<PrivateServer> {
        let original = copy::Original::open(directory.path, directory.work_dir)?;
        let work = private_directory(directory.work_dir)?;
        let mut socket = work.join("mongod.sock");
        let mut owned = vec![work.clone()];
        // A comma would separate two addresses in `--bind_ip`.
        let path = socket.as_os_str().as_encoded_bytes();
        if path.len() > SOCKET_PATH_BYTES_MAX || path.contains(&b',') {
            owned.push(private_directory(Path::new("/tmp"))?);
            socket = owned[1].join("mongod.sock");
        }
        let server = PrivateServer {
            process: None,
            janitor: Janitor::start(&owned).map_err(|error| failed(Path::new("sh"), error))?,
            work,
            socket,
            findings: Findings::default(),
        };
        original.copy_to(&server.work.join("data"), progress)?;
        progress.enter(Phase::StartingMongod);
        Ok(server)
    }

    /// Adds the server's last words to an error, if it has exited.
    pub fn explain(&mut self, error: Error) -> Error {
        let has_stopped = UnixStream::connect(&self.socket).is_err();
        match self
            .process
            .as_mut()
            .filter(|_| has_stopped)
            .and_then(|it| it.try_wait().ok()?)
        {
            Some(status) => Error::Failed(format!("{error}\n{}", self.last_words(status))),
            None => error,
        }
    }

    fn last_words(&mut self, status: ExitStatus) -> String {
        self.janitor.watch(None);
        let log = fs::read(self.work.join(LOG)).unwrap_or_default();
        format!("{}\n({status})", errors_of(&String::from_utf8_lossy(&log)))
    }

    pub fn driver(&self) -> Result<Driver> {
        Driver::to_socket(&self.socket)
    }

    /// Starts mongod and waits for its recovery. The inner error is what it logged before it exited.
    fn launch(&mut self, program: &Path, replays_oplog: bool) -> Result<Result<(), String>> {
        let (data, log) = (self.work.join("data"), self.work.join(LOG));
        let output = File::create(&log).map_err(|error| failed(&log, error))?;
        let mut command = Command::new(program);
        command
            .arg("--dbpath")
            .arg(&data)
            .arg("--bind_ip")
            .arg(&self.socket)
            .args(["--nounixsocket", "--wiredTigerCacheSizeGB=1"])
            .arg("--setParameter=ttlMonitorEnabled=false")
            .arg("--setParameter=diagnosticDataCollectionEnabled=false")
            .args(replays_oplog.then(|| format!("--setParameter={REPLAY_OPLOG}=true")))
            .args(layout_flags(&data))
            .stdin(Stdio::null())
            .stdout(output.try_clone().map_err(|error| failed(&log, error))?)
            .stderr(output)
            .process_group(0);
        let spawned = command.spawn().map_err(|error| failed(program, error))?;
        let process = self.process.insert(spawned);
        self.janitor.watch(Some(process.id()));
        loop {
            if let Some(status) = process.try_wait().map_err(|error| failed(program, error))? {
                return Ok(Err(self.last_words(status)));
            }
            // The socket can exist before the recovery ends, or fails.
            if UnixStream::connect(&self.socket).is_ok()
                && Driver::to_socket(&self.socket)?
                    .run("admin", rawdoc! { "ping": 1 })
                    .is_ok()
            {
                return Ok(Ok(()));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Whether the last server on the original was started as a member of a replica set.
    fn was_member(&self) -> Result<bool> {
        let ours = self.work.join("data").display().to_string();
        let last = rawdoc! {
            "find": "startup_log",
            "filter": { "cmdLine.storage.dbPath": { "$ne": ours } },
            "sort": { "$natural": -1 },
            "limit": 1,
        };
        let is_member = |start: RawDocumentBuf| {
            let flags = start
                .get_document("cmdLine")
                .and_then(|it| it.get_document("replication"));
            flags.is_ok_and(|it| {
                ["replSet", "replSetName"]
                    .iter()
                    .any(|name| it.get_str(name).is_ok())
            })
        };
        Ok(self
            .driver()?
            .all("local", last)?
            .pop()
            .is_none_or(is_member))
    }

    /// Fails if the server may lack writes that the directory has.
    fn examine(&self, replay: &Replay) -> Result<Findings> {
        let driver = self.driver()?;
        let identity = rawdoc! { "find": "system.version", "filter": { "_id": "shardIdentity" } };
        let mut findings = Findings {
            note: None,
            is_shard: !driver.all("admin", identity)?.is_empty(),
        };
        let set = driver.all("local", rawdoc! { "find": "system.replset" })?;
        let Some(name) = set.first().and_then(|it| it.get_str("_id").ok()) else {
            return Ok(findings);
        };
        const STANDALONE: &str = "last ran as a standalone server, so its oplog is not replayed, \
                                  and writes that the standalone server did not show are not copied";
        let outcome = match replay {
            Replay::Done => "its oplog was replayed",
            Replay::Outdated => STANDALONE,
            // The collections have all writes then: the last server was a standalone or had no
            // majority reads, or is so old that it lacks the parameter.
            Replay::Refused(errors) if errors.contains(REPLAY_OPLOG) => {
                "mongod found no oplog to replay"
            }
            Replay::Refused(_) if !self.was_member()? => STANDALONE,
            Replay::Refused(errors) => {
                return Err(Error::Failed(format!(
                    "mongod cannot replay the oplog of the replica set {name}, without which the \
                     latest writes would be missing:\n{errors}"
                )));
            }
        };
        findings.note = Some(format!(
            "the directory belongs to a member of the replica set {name}, and {outcome}; it may lack \
             acknowledged writes unless that member was the last primary"
        ));
        Ok(findings)
    }
}

impl Drop for PrivateServer {
    fn drop(&mut self) {
        // The janitor kills the process group, which also covers a wrapper script's children.
        self.janitor.finish();
        if let Some(process) = &mut self.process {
            process.wait().ok();
        }
    }
}

/// Rejects a program that cannot run here, before the copy is made.
fn check_program(program: &Path) -> Result<()> {
    let output = Command::new(program).arg("--version").output();
    let output = output.map_err(|error| failed(program, error))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let reason = if !output.status.success() {
        format!(
            "--version failed ({}); MongoDB 5.0 and later need a CPU with AVX. {:.500}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        )
    } else if text.contains("cstore") {
        "this is Collection Store under the name mongod; --mongod must name MongoDB's".to_owned()
    } else {
        return Ok(());
    };
    Err(failed(program, reason))
}

fn private_directory(parent: &Path) -> Result<PathBuf> {
    use std::os::unix::fs::PermissionsExt;
    let created = tempfile::Builder::new()
        .prefix("cstore-migrate-")
        .permissions(fs::Permissions::from_mode(0o700))
        .tempdir_in(parent);
    Ok(created.map_err(|error| failed(parent, error))?.keep())
}

/// The flags that mongod requires to match those with which the directory was created.
fn layout_flags(data: &Path) -> Vec<&'static str> {
    let stored = fs::read(data.join("storage.bson")).ok();
    let stored = stored.and_then(|bytes| RawDocumentBuf::from_bytes(bytes).ok());
    let is_set = |name: &str| {
        let storage = stored.as_ref()?.get_document("storage").ok()?;
        storage.get_document("options").ok()?.get_bool(name).ok()
    };
    let flags = [
        ("directoryPerDB", "--directoryperdb"),
        ("directoryForIndexes", "--wiredTigerDirectoryForIndexes"),
    ];
    let set = flags.iter().filter(|(name, _)| is_set(name) == Some(true));
    set.map(|(_, flag)| *flag).collect()
}

/// The first errors of a log in MongoDB's text or JSON format, or else its end.
fn errors_of(log: &str) -> String {
    const LINES_MAX: usize = 6;
    let is_error = |line: &&str| {
        let marks = ["\"s\":\"E\"", "\"s\":\"F\""];
        matches!(line.split(' ').nth(1), Some("E" | "F"))
            || marks.iter().any(|it| line.contains(it))
    };
    let mut lines: Vec<&str> = log.lines().filter(is_error).take(LINES_MAX).collect();
    if lines.is_empty() {
        // The line with the options names every parameter, whatever the cause of the exit.
        let others = log
            .lines()
            .rev()
            .filter(|it| !it.contains("setParameter\":") && !it.contains("setParameter: {"));
        lines = others.take(LINES_MAX).collect();
        lines.reverse();
    }
    let shortened: Vec<String> = lines.iter().map(|line| format!("  {line:.600}")).collect();
    shortened.join("\n")
}

fn failed(path: &Path, reason: impl std::fmt::Display) -> Error {
    Error::Failed(format!("{}: {reason}", path.display()))
}
