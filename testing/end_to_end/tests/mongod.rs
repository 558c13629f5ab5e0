//! Processes started as mongod, through a link with that name, the way tools and scripts do.

mod launchers;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Output};
use std::time::{Duration, Instant};

use bson::{Document, doc};
use end_to_end::{PATIENCE, cstore};
use mongodb::Client;
use test_certificates::Authority;

/// A working directory with the link and an empty `db`.
struct Machine(tempfile::TempDir);

/// A server that has logged its readiness; killed when dropped.
struct Server {
    process: Child,
    log: String,
    port: u16,
}

impl Machine {
    fn new() -> Machine {
        let machine = Machine(tempfile::tempdir().expect("a directory"));
        fs::create_dir(machine.path("db")).expect("created");
        std::os::unix::fs::symlink(cstore(), machine.path("mongod-x64-debian-8.0.0"))
            .expect("linked");
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("written");
        fs::set_permissions(self.path(name), PermissionsExt::from_mode(0o600)).expect("set");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(self.path("mongod-x64-debian-8.0.0"));
        command
            .current_dir(&self.0)
            .args(["--unixSocketPrefix", "."])
            .args(line.split_whitespace());
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().expect("it runs")
    }

    fn start(&self, line: &str) -> Server {
        self.start_command(&mut self.command(&format!("--dbpath db {line}")))
    }

    fn start_command(&self, command: &mut Command) -> Server {
        let output = File::create(self.path("stdout")).expect("created");
        let process = command.stdout(output).spawn().expect("it starts");
        let mut server = Server {
            process,
            log: String::new(),
            port: 0,
        };
        let deadline = Instant::now() + PATIENCE;
        loop {
            server.log = self.read("stdout");
            if let Some(port) = ready_port(&server.log) {
                server.port = port;
                return server;
            }
            let is_running = server.process.try_wait().expect("a status").is_none();
            assert!(is_running && Instant::now() < deadline, "{}", server.log);
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Machine {
    /// Stops a forked server that a failed test has left.
    fn drop(&mut self) {
        let _ = self.command("--dbpath db --shutdown").output();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

fn ready_port(log: &str) -> Option<u16> {
    let mut lines = log
        .lines()
        .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let line =
        lines.find(|line| line["id"] == 23016 && line["msg"] == "Waiting for connections")?;
    line["attr"]["port"].as_u64()?.try_into().ok()
}

async fn connect(host: &str, options: &str) -> Client {
    let uri = format!("mongodb://{host}/?directConnection=true&retryWrites=false{options}");
    Client::with_uri_str(uri)
        .await
        .expect("a connection string")
}

async fn admin(port: u16, options: &str, command: Document) -> mongodb::error::Result<Document> {
    let client = connect(&format!("127.0.0.1:{port}"), options).await;
    client.database("admin").run_command(command).await
}

fn assert_fails(output: &Output, code: i32, words: &str) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(code) && errors.contains(words),
        "{output:?}"
    );
}

#[tokio::test]
async fn a_standalone_serves_on_every_address_as_soon_as_it_says_so() {
    let machine = Machine::new();
    fs::create_dir(machine.path("db/lost+found")).expect("created");
    machine.write(
        "db/mongod.conf",
        "net.bindIp: localhost,/does/not/matter\nstorage.syncPeriodSecs: 1\n",
    );
    let socket = machine.path("a.sock").display().to_string();
    let server = machine.start(&format!(
        "-f db/mongod.conf --port 0 --smallfiles --bind_ip 127.0.0.1,{socket}"
    ));
    for host in [
        format!("127.0.0.1:{}", server.port),
        socket.replace('/', "%2F"),
    ] {
        let items = connect(&host, "")
            .await
            .database("shop")
            .collection("items");
        items.insert_one(doc! { "host": &host }).await.expect(&host);
    }
    let mode = fs::metadata(machine.path(&format!("mongodb-{}.sock", server.port)));
    assert_eq!(
        mode.expect("the default socket").permissions().mode() & 0o777,
        0o700
    );
    let warnings: Vec<&str> = server
        .log
        .lines()
        .filter(|it| it.contains("ignoring"))
        .collect();
    assert!(
        matches!(warnings[..], [one] if one.contains("--smallfiles, storage.syncPeriodSecs")),
        "{warnings:?}"
    );
    assert!(
        !server.log.contains("members on") && !server.log.contains("dashboard"),
        "{}",
        server.log
    );

    let options = admin(server.port, "", doc! { "getCmdLineOpts": 1 })
        .await
        .expect("a reply");
    let storage = options
        .get_document("parsed")
        .and_then(|it| it.get_document("storage"));
    assert_eq!(storage.and_then(|it| it.get_str("dbPath")).ok(), Some("db"));
    let build = admin(server.port, "", doc! { "buildInfo": 1 })
        .await
        .expect("a reply");
    let version = String::from_utf8(machine.run("--version").stdout).expect("text");
    assert!(version.starts_with(&format!(
        "db version v{}\n",
        build.get_str("version").expect("a version")
    )));

    drop(server);
    let server = machine.start("--port 0 --setParameter ttlMonitorEnabled=false");
    let client = connect(&format!("127.0.0.1:{}", server.port), "").await;
    let items = client.database("shop").collection::<Document>("items");
    assert_eq!(items.count_documents(doc! {}).await.expect("counted"), 2);
    let ttl = admin(
        server.port,
        "",
        doc! { "getParameter": 1, "ttlMonitorEnabled": 1 },
    )
    .await;
    assert_eq!(
        ttl.expect("a reply").get_bool("ttlMonitorEnabled").ok(),
        Some(false)
    );
}

#[tokio::test]
async fn fork_returns_once_the_server_is_ready_and_shutdown_once_it_is_gone() {
    let machine = Machine::new();
    let port = loopback_ports::reserve();
    machine.write(
        "conf",
        &format!("dbpath=db\nport={port}\nfork=true\nlogpath=db/log\npidfilepath=db/pid\n"),
    );
    for _ in 0..2 {
        let output = machine.run("-f conf");
        assert!(output.status.success(), "{output:?}");
        assert_eq!(ready_port(&machine.read("db/log")), Some(port));
        let forked = format!("forked process: {}", machine.read("db/pid"));
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(&forked),
            "{output:?}"
        );
        assert_eq!(machine.read("db/mongod.lock"), machine.read("db/pid"));
        admin(port, "", doc! { "ping": 1 }).await.expect("a reply");

        let pid = machine.read("db/pid");
        assert_fails(&machine.run("-f conf"), 100, "already running");
        assert_eq!(
            (ready_port(&machine.read("db/log")), machine.read("db/pid")),
            (Some(port), pid)
        );
        assert!(machine.run("-f conf --shutdown").status.success());
        assert_eq!(machine.read("db/mongod.lock"), "");
    }
    assert_fails(
        &machine.run("-f conf --shutdown"),
        1,
        "no server is running",
    );
}

#[test]
fn failures_have_the_exit_codes_of_mongod() {
    let machine = Machine::new();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("bound").port();
    for (line, code, words) in [
        (
            "--dbpath db --port 0 --bogus",
            2,
            "unrecognized option '--bogus'",
        ),
        (
            "--dbpath db --port 0 --fork",
            2,
            "--fork requires --logpath",
        ),
        (
            "--dbpath db --port 0 --keyFile none",
            1,
            "--keyFile: cannot read",
        ),
        (
            "--dbpath none --port 0",
            100,
            "data directory none not found",
        ),
        (
            &format!("--dbpath db --port {port}"),
            48,
            "Address already in use",
        ),
        (
            &format!("--dbpath db --port {port} --fork --logpath log"),
            48,
            "Address already in use",
        ),
    ] {
        let output = machine.run(line);
        assert_fails(&output, code, words);
        let logged = String::from_utf8_lossy(&output.stdout).contains(words);
        assert!(logged || line.contains("--logpath"), "{output:?}");
    }
    assert!(
        machine
            .read("log")
            .contains("exception in initAndListen: SocketException")
    );
    assert!(!machine.path("none").exists());
}

#[test]
fn directories_of_other_programs_are_left_untouched() {
    for (names, words) in [
        (
            &["WiredTiger", "mongod.lock", "log"][..],
            "cstore migrate --from",
        ),
        (&["local.ns", "local.0"], "cstore migrate --from"),
        (&["notes.txt", "spill"], "contains spill"),
    ] {
        let machine = Machine::new();
        names
            .iter()
            .for_each(|name| machine.write(&format!("db/{name}"), name));
        let contents = || -> BTreeMap<PathBuf, Vec<u8>> {
            let paths = fs::read_dir(machine.path("db"))
                .expect("listed")
                .map(|it| it.expect("an entry").path());
            paths
                .map(|path| (path.clone(), fs::read(path).expect("a file")))
                .collect()
        };
        let before = contents();
        assert_fails(
            &machine.run("--dbpath db --port 0 --logpath db/log --pidfilepath db/pid"),
            100,
            words,
        );
        let mut serve = Command::new(cstore());
        serve
            .current_dir(&machine.0)
            .args(["serve", "--data-dir", "db", "--log-dir", "wal"]);
        for flag in ["--listen", "--peer-listen", "--admin-listen"] {
            serve.args([flag, "127.0.0.1:0"]);
        }
        if words.contains("migrate") {
            serve.args(["--log-file", "db/server.log"]);
            // The port is taken, so that `dev` exits in any case.
            let port = loopback_ports::reserve_with_offsets(&[0, 10_000]);
            let _taken = TcpListener::bind(("127.0.0.1", port)).expect("reserved");
            let mut dev = Command::new(cstore());
            dev.current_dir(&machine.0).args([
                "dev",
                "--data-dir",
                "db",
                "--base-port",
                &port.to_string(),
            ]);
            assert_fails(&dev.output().expect("it runs"), 1, words);
        }
        let words = words.replace("contains spill", "not a Collection Store directory");
        assert_fails(&serve.output().expect("it runs"), 1, &words);
        assert_eq!(contents(), before);
    }
}

#[test]
fn a_taken_peer_port_is_replaced_by_one_that_stays() {
    let machine = Machine::new();
    let port = loopback_ports::reserve_with_offsets(&[0, 9_899, 10_000]);
    let taken = TcpListener::bind(("127.0.0.1", port + 10_000)).expect("reserved");
    let line = format!("--port {port} --replSet rs0");
    let expected = format!("members on 127.0.0.1:{}", port + 9_899);
    let log = machine.start(&line).log.clone();
    assert!(
        log.contains(&expected) && log.contains("was taken"),
        "{log}"
    );
    drop(taken);
    let log = machine.start(&line).log.clone();
    assert!(log.contains(&expected), "{log}");
}

#[tokio::test]
async fn tls_clients_need_a_certificate_unless_that_is_waived() {
    let machine = Machine::new();
    let (servers, clients) = (Authority::new("servers"), Authority::new("clients"));
    machine.write("servers.pem", &servers.pem());
    machine.write("clients.pem", &clients.pem());
    machine.write("server.pem", &servers.issue("CN=server", &["127.0.0.1"]));
    machine.write("client.pem", &clients.issue("CN=client", &["127.0.0.1"]));
    let anonymous = format!(
        "&tls=true&tlsCAFile={}",
        machine.path("servers.pem").display()
    );
    let known = format!(
        "{anonymous}&tlsCertificateKeyFile={}",
        machine.path("client.pem").display()
    );
    let line =
        "--port 0 --tlsMode requireTLS --tlsCertificateKeyFile server.pem --tlsCAFile clients.pem";

    let server = machine.start(line);
    admin(server.port, &known, doc! { "ping": 1 })
        .await
        .expect("accepted");
    let impatient = format!("{anonymous}&serverSelectionTimeoutMS=500");
    let deadline = Instant::now() + PATIENCE;
    while !machine.read("stdout").contains("presented no certificate") {
        admin(server.port, &impatient, doc! { "ping": 1 })
            .await
            .expect_err("rejected");
        assert!(Instant::now() < deadline);
    }
    drop(server);
    let server = machine.start(&format!("{line} --tlsAllowConnectionsWithoutCertificates"));
    admin(server.port, &anonymous, doc! { "ping": 1 })
        .await
        .expect("accepted");
}

#[tokio::test]
async fn a_file_with_one_mechanism_and_the_system_trust_store_is_enforced() {
    let (machine, root) = (Machine::new(), Authority::new("root"));
    let intermediate = root.intermediate("intermediate");
    machine.write("root.pem", &root.pem());
    machine.write("system.pem", &(root.pem() + &intermediate.pem()));
    machine.write(
        "server.pem",
        &intermediate.issue("CN=server", &["127.0.0.1"]),
    );
    machine.write("client.pem", &root.issue("CN=client", &[]));
    machine.write(
        "foreign.pem",
        &Authority::new("foreign").issue("CN=client", &[]),
    );
    machine.write(
        "mongod.conf",
        "net.tls: {mode: requireTLS, certificateKeyFile: server.pem}\nreplication:\n  replSetName:\n\
         setParameter: {tlsUseSystemCA: true, authenticationMechanisms: SCRAM-SHA-256}\n",
    );
    let mut command = machine.command("--dbpath db --port 0 -f mongod.conf");
    let server = machine.start_command(command.env_remove("SSL_CERT_DIR").envs([
        ("SSL_CERT_FILE", "system.pem"),
        ("MONGO_INITDB_ROOT_USERNAME", "admin"),
        ("MONGO_INITDB_ROOT_PASSWORD", "secret"),
    ]));
    let users = async |certificate: &str, options: &str| {
        let (ca, own) = (machine.path("root.pem"), machine.path(certificate));
        let (ca, own) = (ca.display(), own.display());
        let options = format!("&tls=true&tlsCAFile={ca}&tlsCertificateKeyFile={own}{options}");
        let client = connect(&format!("admin:secret@127.0.0.1:{}", server.port), &options).await;
        let command = doc! { "usersInfo": 1, "filter": { "mechanisms": ["SCRAM-SHA-256"] } };
        client.database("admin").run_command(command).await
    };
    let reply = users("client.pem", "").await.expect("accepted");
    assert_eq!(reply.get_array("users").expect("a list").len(), 1);
    let disabled = users("client.pem", "&authMechanism=SCRAM-SHA-1").await;
    disabled.expect_err("not enabled");
    let deadline = Instant::now() + PATIENCE;
    while !machine
        .read("stdout")
        .contains("not signed by a trusted CA")
    {
        let foreign = users("foreign.pem", "&serverSelectionTimeoutMS=200").await;
        foreign.expect_err("rejected");
        assert!(Instant::now() < deadline);
    }
}

#[tokio::test]
async fn a_restricted_user_cannot_log_in_through_the_unix_socket() {
    let machine = Machine::new();
    let server = machine.start("--port 0");
    let list = [doc! { "clientSource": ["127.0.0.1"] }].to_vec();
    let create =
        doc! { "createUser": "a", "pwd": "p", "roles": [], "authenticationRestrictions": list };
    admin(server.port, "", create).await.expect("created");
    let socket = machine.path(&format!("mongodb-{}.sock", server.port));
    let socket = socket.display().to_string().replace('/', "%2F");
    for (host, expected) in [
        (format!("127.0.0.1:{}", server.port), true),
        (socket, false),
    ] {
        let admin = connect(&format!("a:p@{host}"), "").await.database("admin");
        let reply = admin.run_command(doc! { "ping": 1 }).await;
        assert_eq!(reply.is_ok(), expected, "{reply:?}");
    }
}

#[tokio::test]
async fn a_key_file_enables_authentication() {
    let machine = Machine::new();
    machine.write("key", "0123456789");
    let first_user = || doc! { "createUser": "root", "pwd": "secret", "roles": ["root"] };
    let is_denied = |reply: mongodb::error::Result<Document>| {
        reply.is_err_and(|it| it.to_string().contains("Unauthorized"))
    };

    let server = machine.start("--port 0 --keyFile key --setParameter enableLocalhostAuthBypass=0");
    assert!(is_denied(admin(server.port, "", first_user()).await));
    drop(server);
    let server = machine.start("--port 0 --keyFile key");
    admin(server.port, "", first_user()).await.expect("created");
    assert!(is_denied(
        admin(server.port, "", doc! { "getCmdLineOpts": 1 }).await
    ));
}

/// Test tools pass on the environment of a project whose `.env` file configures its container.
#[tokio::test]
async fn root_user_variables_are_ignored_without_authentication() {
    let machine = Machine::new();
    let user = ("MONGO_INITDB_ROOT_USERNAME", "admin");
    let password = ("MONGO_INITDB_ROOT_PASSWORD", "secret");
    for variables in [&[user, password][..], &[user]] {
        let mut command = machine.command("--dbpath db --port 0 --noauth");
        let server = machine.start_command(command.envs(variables.iter().copied()));
        let reply = admin(server.port, "", doc! { "usersInfo": 1 }).await;
        assert!(
            reply
                .expect("allowed")
                .get_array("users")
                .is_ok_and(Vec::is_empty)
        );
        assert!(server.log.contains("ignoring MONGO_INITDB_ROOT"));
    }
}

/// `init` checks the same options as `serve`, and opens no socket.
#[test]
fn serve_takes_the_opt_in_and_its_address_from_the_environment() {
    let machine = Machine::new();
    let init = |variables: &[(&str, &str)]| {
        let mut command = Command::new(cstore());
        command
            .current_dir(&machine.0)
            .envs(variables.iter().copied());
        command
            .args(["init", "--data-dir", "db", "--listen", "0.0.0.0:1"])
            .output()
            .expect("it runs")
    };
    assert_fails(&init(&[("CSTORE_INSECURE", "0")]), 1, "CSTORE_INSECURE=1");
    // Outside a container, this variable does not enable authentication.
    assert_fails(
        &init(&[("MONGO_INITDB_ROOT_USERNAME", "a")]),
        1,
        "set --auth",
    );
    assert_fails(
        &init(&[("CSTORE_INSECURE", "maybe")]),
        1,
        "expects true or false",
    );
    assert_fails(&init(&[("CSTORE_INSECURE", "1")]), 1, "cannot advertise");
    let output = init(&[("CSTORE_INSECURE", "1"), ("CSTORE_ADVERTISE", "db.example")]);
    assert!(output.status.success(), "{output:?}");
}
