//! A cluster of real `cstore` processes on this machine, to be killed, paused and started again by tests.
//!
//! Every member has its own directory, ports and process. What they print goes into a file beside their data, whose path a
//! failing test names.
#![forbid(unsafe_code)]

pub mod load;
pub mod network;
pub mod program;
pub mod regions;
mod versions;
mod waits;

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use bson::Document;
use mongodb::Client;
use mongodb::options::{ClientOptions, Credential, ServerAddress, Tls, TlsOptions};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
pub use test_support::cstore;

use network::Network;

/// How long anything that should happen soon may take on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Ports of members that have a machine to themselves.
const CLIENT_PORT: u16 = 27017;
const PEER_PORT: u16 = 37017;
const ADMIN_PORT: u16 = 28017;
const ELECTION_TIMEOUT_FLAG: &str = "--election-timeout-ms";

/// The election timeout of members whose arguments set none.
#[derive(Clone, Copy, PartialEq)]
enum ElectionTimeout {
    /// The server's default. A busy machine can stall a leader for longer, so the test must
    /// tolerate an election at any time.
    Automatic,
    /// At least one second, for tests that expect only the elections that they cause.
    Long,
}

/// One member's process and how to start it again.
struct Member {
    /// The network namespace it runs in; none: the test's own.
    namespace: Option<String>,
    listen: String,
    peer_listen: String,
    admin_listen: String,
    data_dir: PathBuf,
    join: Option<String>,
    /// Further arguments of this member alone.
    arguments: Vec<String>,
    process: Option<Child>,
}

/// Members of one cluster; all are killed when it is dropped.
pub struct Cluster {
    /// The `cstore` binary that the members run.
    program: PathBuf,
    members: Vec<Member>,
    arguments: Vec<String>,
    election_timeout: ElectionTimeout,
    /// Who the cluster's own clients are; none: nobody.
    login: Option<Credential>,
    /// Whom drivers trust, where they encrypt.
    ca_file: Option<PathBuf>,
    directory: TempDir,
}

/// A user of `admin`, as a driver wants him.
pub fn credential(user: &str, password: &str) -> Credential {
    let named = Credential::builder().username(user.to_owned());
    let named = named.password(password.to_owned());
    named.source("admin".to_owned()).build()
}

/// Whether every thread of a process is in the state "stopped" (`man 5 proc`, `stat`).
fn all_threads_stopped(process: u32) -> bool {
    if cfg!(target_os = "macos") {
        let mut ps = Command::new("ps");
        let state = ps
            .args(["-o", "state=", "-p", &process.to_string()])
            .output();
        return state.expect("ps runs").stdout.starts_with(b"T");
    }
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).expect("it runs");
    threads.flatten().all(|thread| {
        // A thread that ended meanwhile does nothing any more either.
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        stat.rsplit(')')
            .next()
            .is_none_or(|rest| rest.trim_start().starts_with('T') || rest.is_empty())
    })
}

impl Cluster {
    /// Starts `count` members with a minimum election timeout of one second, and waits until all
    /// of them vote.
    pub async fn start(count: usize) -> Cluster {
        Self::start_with(count, &[]).await
    }

    /// Starts `count` members with further arguments to `cstore serve`.
    pub async fn start_with(count: usize, arguments: &[&str]) -> Cluster {
        Self::start_prepared(count, arguments, |_, _| {}).await
    }

    /// The same; `prepare` is told each member's number and its data directory, which is not there yet.
    pub async fn start_prepared(
        count: usize,
        arguments: &[&str],
        prepare: impl Fn(usize, &Path),
    ) -> Cluster {
        let mut cluster = Self::on_loopback(count, arguments);
        for member in 0..count {
            prepare(member, cluster.data_dir(member));
        }
        cluster.start_all().await;
        cluster
    }

    /// As [`Cluster::start_with`], with the server's default election timeout.
    pub async fn start_for_failover(count: usize, arguments: &[&str]) -> Cluster {
        let mut cluster = Self::on_loopback(count, arguments);
        cluster.election_timeout = ElectionTimeout::Automatic;
        cluster.start_all().await;
        cluster
    }

    /// Members that are not started yet, on ports of this machine.
    fn on_loopback(count: usize, arguments: &[&str]) -> Cluster {
        let first = loopback_ports::reserve_address();
        let members = (0..count).map(|k| Member {
            namespace: None,
            listen: loopback_ports::reserve_address(),
            peer_listen: match k {
                0 => first.clone(),
                _ => loopback_ports::reserve_address(),
            },
            admin_listen: loopback_ports::reserve_address(),
            data_dir: PathBuf::new(),
            join: (k > 0).then(|| first.clone()),
            arguments: Vec::new(),
            process: None,
        });
        Self::new(cstore(), members.collect(), arguments)
    }

    /// Starts one member on each of the first `count` machines of `network`. The calling thread
    /// must be on one of the machines.
    pub async fn start_on(network: &Network, count: usize) -> Cluster {
        let mut cluster = Self::on_machines(network, cstore(), vec![Vec::new(); count]);
        cluster.start_all().await;
        cluster
    }

    /// Members that are not started yet: member `k` runs on machine `k` with `arguments[k]`.
    fn on_machines(network: &Network, program: &Path, arguments: Vec<Vec<String>>) -> Cluster {
        let at = |machine: usize, port: u16| format!("{}:{port}", network.address(machine));
        let members = arguments
            .into_iter()
            .enumerate()
            .map(|(k, arguments)| Member {
                namespace: Some(network.namespace(k)),
                listen: at(k, CLIENT_PORT),
                peer_listen: at(k, PEER_PORT),
                admin_listen: at(k, ADMIN_PORT),
                data_dir: PathBuf::new(),
                join: (k > 0).then(|| at(0, PEER_PORT)),
                arguments,
                process: None,
            });
        let mut cluster = Self::new(program, members.collect(), &["--insecure"]);
        // Partition and region tests check how members detect a cut or slow link.
        cluster.election_timeout = ElectionTimeout::Automatic;
        cluster
    }

    fn new(program: &Path, mut members: Vec<Member>, arguments: &[&str]) -> Cluster {
        let parent = program.parent().expect("the program is in a directory");
        let directory = tempfile::Builder::new()
            .prefix("cluster-")
            .tempdir_in(parent)
            .expect("writable target directory");
        for (number, member) in members.iter_mut().enumerate() {
            member.data_dir = directory.path().join(format!("node-{number}"));
        }
        let mut cluster = Cluster {
            program: program.to_owned(),
            members,
            arguments: Vec::new(),
            election_timeout: ElectionTimeout::Long,
            login: None,
            ca_file: None,
            directory,
        };
        cluster.set_arguments(arguments);
        cluster
    }

    /// What members are given from their next start on.
    pub fn set_arguments(&mut self, arguments: &[&str]) {
        let arguments = arguments.iter().map(|argument| (*argument).to_owned());
        self.arguments = arguments.collect();
    }

    /// Lets [`Cluster::client`], [`Cluster::direct`] and what asks members log in from now on.
    pub fn log_in_as(&mut self, user: &str, password: &str) {
        self.login = Some(credential(user, password));
    }

    async fn start_all(&mut self) {
        for member in 0..self.size() {
            self.start_member(member);
        }
        self.wait_for_voters(self.size()).await;
    }

    /// Starts one more process, on an empty directory, that asks the running members to admit it. Returns its number.
    pub fn add_member(&mut self) -> usize {
        self.add_member_through(&self.running())
    }

    /// The same, with further arguments of its own.
    pub fn add_member_with(&mut self, arguments: &[&str]) -> usize {
        let number = self.plan_member(&self.running());
        self.set_member_arguments(number, arguments);
        self.start_member(number);
        number
    }

    /// The same; it asks these members, dead or alive.
    pub fn add_member_through(&mut self, asked: &[usize]) -> usize {
        let number = self.plan_member(asked);
        self.start_member(number);
        number
    }

    fn plan_member(&mut self, asked: &[usize]) -> usize {
        let number = self.size();
        let contacts: Vec<&str> = asked.iter().map(|it| self.peer_listen(*it)).collect();
        let join = Some(contacts.join(","));
        self.members.push(Member {
            namespace: None,
            listen: loopback_ports::reserve_address(),
            peer_listen: loopback_ports::reserve_address(),
            admin_listen: loopback_ports::reserve_address(),
            data_dir: self.directory.path().join(format!("node-{number}")),
            join,
            arguments: Vec::new(),
            process: None,
        });
        number
    }

    /// Further arguments of one member from its next start on, in place of those it had.
    pub fn set_member_arguments(&mut self, member: usize, arguments: &[&str]) {
        let arguments = arguments.iter().map(|argument| (*argument).to_owned());
        self.members[member].arguments = arguments.collect();
    }

    /// From now on drivers encrypt, and check the members' certificates with this file.
    pub fn encrypt(&mut self, ca_file: &Path) {
        self.ca_file = Some(ca_file.to_owned());
    }

    /// Whether a member's process, once started, has not ended by itself.
    pub fn is_running(&mut self, member: usize) -> bool {
        let Some(process) = self.members[member].process.as_mut() else {
            return false;
        };
        let running = process.try_wait().expect("it can be waited for").is_none();
        if !running {
            self.members[member].process = None;
        }
        running
    }

    /// Waits until a member's process ends by itself.
    pub async fn wait_for_end(&mut self, member: usize) -> ExitStatus {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let process = self.members[member].process.as_mut();
            let process = process.expect("the member runs");
            if let Some(status) = process.try_wait().expect("it can be waited for") {
                self.members[member].process = None;
                return status;
            }
            self.pause_before_asking_again(deadline, "a process does not end")
                .await;
        }
    }

    /// Runs `cstore` with these arguments and the cluster's connection string.
    pub async fn run_cstore(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(&self.program);
        command.args(arguments).arg("--uri").arg(self.uri());
        command.stdin(Stdio::null());
        let running = tokio::task::spawn_blocking(move || command.output());
        let output = running.await.expect("nothing panics there");
        output.expect("cstore runs")
    }

    /// Runs `cstore`, which must succeed, and returns what it prints.
    pub async fn cstore(&self, arguments: &[&str]) -> String {
        let output = self.run_cstore(arguments).await;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {text}{errors}");
        text
    }

    /// Runs `cstore`, which must fail, and returns what it says.
    pub async fn cstore_refuses(&self, arguments: &[&str]) -> String {
        let output = self.run_cstore(arguments).await;
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(!output.status.success(), "{arguments:?}: {text}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// Members, running or not.
    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// Where `member` takes drivers.
    pub fn listen(&self, member: usize) -> &str {
        &self.members[member].listen
    }

    /// Where `member` takes other members.
    pub fn peer_listen(&self, member: usize) -> &str {
        &self.members[member].peer_listen
    }

    /// The address of a member's admin port.
    pub fn admin_listen(&self, member: usize) -> &str {
        &self.members[member].admin_listen
    }

    /// The response of a member's admin port, including the status line.
    pub fn http_get(&self, member: usize, path: &str) -> std::io::Result<String> {
        let mut stream = TcpStream::connect(self.admin_listen(member))?;
        stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    }

    /// Members whose process was started and not ended.
    pub fn running(&self) -> Vec<usize> {
        (0..self.size())
            .filter(|member| self.members[*member].process.is_some())
            .collect()
    }

    /// Where `member` keeps its data.
    pub fn data_dir(&self, member: usize) -> &Path {
        &self.members[member].data_dir
    }

    /// What a user would give a driver.
    pub fn uri(&self) -> String {
        let hosts: Vec<&str> = self
            .members
            .iter()
            .map(|member| member.listen.as_str())
            .collect();
        let tls = match &self.ca_file {
            None => String::new(),
            Some(path) => format!("&tls=true&tlsCAFile={}", path.display()),
        };
        format!("mongodb://{}/?replicaSet=cstore{tls}", hosts.join(","))
    }

    /// A driver on the whole cluster, with its default settings.
    pub async fn client(&self) -> Client {
        self.client_as(self.login.clone()).await
    }

    /// The same, as this user or as nobody.
    pub async fn client_as(&self, login: Option<Credential>) -> Client {
        let options = ClientOptions::parse(self.uri()).await;
        let mut options = options.expect("the connection string is right");
        options.credential = login;
        Client::with_options(options).expect("the options are right")
    }

    /// A driver on one member alone.
    pub async fn direct(&self, member: usize) -> Client {
        self.direct_as(member, self.login.clone()).await
    }

    /// The same, as this user or as nobody.
    pub async fn direct_as(&self, member: usize, login: Option<Credential>) -> Client {
        let address = ServerAddress::parse(&self.members[member].listen).expect("an address");
        let mut options = ClientOptions::builder()
            .hosts(vec![address])
            .direct_connection(true)
            .build();
        options.server_selection_timeout = Some(Duration::from_secs(5));
        options.credential = login;
        options.tls = self.ca_file.clone().map(|path| {
            let trusted = TlsOptions::builder().ca_file_path(path).build();
            Tls::Enabled(trusted)
        });
        Client::with_options(options).expect("the options are right")
    }

    /// Starts a member's process, which must not run.
    pub fn start_member(&mut self, member: usize) {
        let log = self.directory.path().join(format!("node-{member}.log"));
        let log = File::options()
            .create(true)
            .append(true)
            .open(log)
            .expect("writable");
        let member = &mut self.members[member];
        assert!(member.process.is_none(), "it runs already");
        let mut command = match &member.namespace {
            None => Command::new(&self.program),
            Some(namespace) => network::command_in(namespace, &self.program),
        };
        command.arg("serve").arg("--data-dir").arg(&member.data_dir);
        command.args([
            "--listen",
            &member.listen,
            "--peer-listen",
            &member.peer_listen,
        ]);
        command.args(["--admin-listen", &member.admin_listen]);
        if let Some(address) = &member.join {
            command.args(["--join", address]);
        }
        command.args(&member.arguments).args(&self.arguments);
        let mut arguments = member.arguments.iter().chain(&self.arguments);
        if self.election_timeout == ElectionTimeout::Long
            && !arguments.any(|argument| argument.starts_with(ELECTION_TIMEOUT_FLAG))
        {
            command.args([ELECTION_TIMEOUT_FLAG, "1000"]);
        }
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log);
        member.process = Some(command.spawn().expect("cstore starts"));
    }

    fn pid(&self, member: usize) -> Pid {
        Pid::from_child(
            self.members[member]
                .process
                .as_ref()
                .expect("the member runs"),
        )
    }

    /// The process id of a running member.
    pub fn process_id(&self, member: usize) -> u32 {
        self.members[member]
            .process
            .as_ref()
            .expect("the member runs")
            .id()
    }

    fn signal(&self, member: usize, signal: Signal) {
        kill_process(self.pid(member), signal).expect("it can be signalled");
    }

    /// SIGKILL, without waiting for the end ([`Cluster::wait_for_exit`]).
    pub fn signal_kill(&self, member: usize) {
        self.signal(member, Signal::KILL);
    }

    /// SIGTERM, without waiting for the end ([`Cluster::wait_for_exit`]).
    pub fn signal_terminate(&self, member: usize) {
        self.signal(member, Signal::TERM);
    }

    /// Waits for the end of a process and returns whether it was a success.
    pub fn wait_for_exit(&mut self, member: usize) -> bool {
        let mut process = self.members[member]
            .process
            .take()
            .expect("the member runs");
        process.wait().expect("it can be waited for").success()
    }

    /// SIGKILL; waits for the end.
    pub fn kill(&mut self, member: usize) {
        self.signal_kill(member);
        self.wait_for_exit(member);
    }

    /// SIGTERM; waits for the end and returns whether it was a success.
    pub fn stop(&mut self, member: usize) -> bool {
        self.signal_terminate(member);
        self.wait_for_exit(member)
    }

    /// SIGSTOP; returns once every thread stands still. The signal is taken by one thread, when it is next scheduled, and
    /// only then stops the others: until then they go on answering.
    pub fn pause(&self, member: usize) {
        self.signal(member, Signal::STOP);
        let deadline = Instant::now() + PATIENCE;
        while !all_threads_stopped(self.process_id(member)) {
            assert!(Instant::now() < deadline, "the process does not stop");
            std::thread::yield_now();
        }
    }

    /// SIGCONT.
    pub fn resume(&self, member: usize) {
        self.signal(member, Signal::CONT);
    }

    /// What a member printed.
    pub fn log(&self, member: usize) -> String {
        let path = self.directory.path().join(format!("node-{member}.log"));
        std::fs::read_to_string(path).unwrap_or_default()
    }

    /// Runs a command on one member's `admin` database.
    pub async fn command(
        &self,
        member: usize,
        command: Document,
    ) -> mongodb::error::Result<Document> {
        self.direct(member)
            .await
            .database("admin")
            .run_command(command)
            .await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        const LOG_LINES_SHOWN: usize = 40;
        if std::thread::panicking() {
            for member in 0..self.size() {
                let log = self.log(member);
                let lines: Vec<&str> = log.lines().collect();
                let last = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
                eprintln!("--- end of the log of node {member}:\n{}", last.join("\n"));
            }
        }
        for member in &mut self.members {
            if let Some(mut process) = member.process.take() {
                // It may have ended by itself.
                process.kill().ok();
                process.wait().ok();
            }
        }
    }
}
