//! `replSetInitiate` and `replSetReconfig` on real processes that were started as mongod. The error
//! codes are those of MongoDB 8.0.

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use bson::{Bson, Document, bson, doc};
use end_to_end::{Cluster, PATIENCE, credential, cstore};
use mongodb::Client;
use mongodb::error::ErrorKind;
use mongodb::options::{ClientOptions, Credential, ServerAddress, Tls, TlsOptions};
use tempfile::TempDir;
use test_certificates::Authority;

const SET: &[&str] = &["--replSet", "rs"];

/// One `cstore mongod`, which is killed when this is dropped.
struct Mongod {
    directory: TempDir,
    port: u16,
    process: Option<Child>,
    login: Option<Credential>,
    tls: Option<Tls>,
}

impl Mongod {
    fn start(arguments: &[&str]) -> Mongod {
        let mut mongod = Mongod {
            directory: tempfile::tempdir().expect("a temporary directory"),
            port: loopback_ports::reserve_with_offsets(&[0, 10_000]),
            process: None,
            login: None,
            tls: None,
        };
        std::fs::create_dir(mongod.directory.path().join("db")).expect("writable");
        mongod.restart(arguments);
        mongod
    }

    fn restart(&mut self, arguments: &[&str]) {
        self.kill();
        let log = File::create(self.directory.path().join("log")).expect("writable");
        let mut command = Command::new(cstore());
        command.args([
            "mongod",
            "--nounixsocket",
            "--bind_ip",
            "127.0.0.1",
            "--port",
        ]);
        command.arg(self.port.to_string()).args(arguments);
        command
            .arg("--dbpath")
            .arg(self.directory.path().join("db"));
        command
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log);
        self.process = Some(command.spawn().expect("cstore starts"));
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // It may have exited by itself.
            process.kill().ok();
            process.wait().expect("it can be waited for");
        }
    }

    fn host(&self) -> String {
        format!("localhost:{}", self.port)
    }

    fn member(&self, id: i32) -> Document {
        doc! { "_id": id, "host": self.host() }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }

    fn has(&self, name: &str) -> bool {
        self.directory.path().join("db").join(name).exists()
    }

    /// The reply, or `code` and `errmsg` of the error.
    async fn run(&self, database: &str, command: Document) -> Document {
        let address = ServerAddress::parse(self.host()).expect("an address");
        let options = ClientOptions::builder().hosts(vec![address]);
        let mut options = options.direct_connection(true).build();
        options.heartbeat_freq = Some(Duration::from_millis(500));
        (options.credential, options.tls) = (self.login.clone(), self.tls.clone());
        let client = Client::with_options(options).expect("valid options");
        match client.database(database).run_command(command).await {
            Ok(reply) => reply,
            Err(error) => match *error.kind {
                ErrorKind::Command(error) => doc! { "code": error.code, "errmsg": error.message },
                other => doc! { "code": -1, "errmsg": other.to_string() },
            },
        }
    }

    async fn ok(&self, command: Document) -> Document {
        let reply = self.run("admin", command.clone()).await;
        assert!(
            !reply.contains_key("code"),
            "{command}: {reply}\n{}",
            self.log()
        );
        reply
    }

    async fn fails(&self, command: Document, code: i32, words: &str) {
        let reply = self.run("admin", command.clone()).await;
        assert_eq!(reply.get_i32("code").ok(), Some(code), "{command}: {reply}");
        assert!(reply.to_string().contains(words), "{command}: {reply}");
    }

    /// Waits until `hello` has these fields.
    async fn says(&self, expected: Document) -> Document {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let hello = self.run("admin", doc! { "hello": 1 }).await;
            if expected
                .iter()
                .all(|(key, value)| hello.get(key) == Some(value))
            {
                return hello;
            }
            assert!(
                Instant::now() < deadline,
                "{expected}: {hello}\n{}",
                self.log()
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn config(&self) -> Document {
        let reply = self.ok(doc! { "replSetGetConfig": 1 }).await;
        reply
            .get_document("config")
            .expect("a configuration")
            .clone()
    }

    async fn insert(&self, id: i32, w: impl Into<Bson>) {
        let concern = doc! { "w": w.into(), "wtimeout": 60_000 };
        let insert = doc! { "insert": "c", "documents": [{ "_id": id }], "writeConcern": concern };
        let reply = self.run("shop", insert).await;
        assert_eq!(reply.get_i32("n").ok(), Some(1), "{reply}");
        assert!(!reply.contains_key("writeConcernError"), "{reply}");
    }

    async fn count(&self) -> Option<i32> {
        let reply = self.run("shop", doc! { "count": "c" }).await;
        reply.get_i32("n").ok()
    }
}

impl Drop for Mongod {
    fn drop(&mut self) {
        self.kill();
    }
}

fn initiate(members: &[Document]) -> Document {
    doc! { "replSetInitiate": { "_id": "rs", "members": members } }
}

fn reconfig(version: i32, members: &[Document]) -> Document {
    doc! { "replSetReconfig": { "_id": "rs", "version": version, "members": members } }
}

fn with(mut member: Document, fields: Document) -> Document {
    member.extend(fields);
    member
}

/// One field of each of the `members`.
fn column(document: &Document, field: &str) -> Bson {
    let members = document.get_array("members").expect("members").iter();
    Bson::Array(
        members
            .filter_map(|it| it.as_document()?.get(field).cloned())
            .collect(),
    )
}

fn private_file(directory: &Path, name: &str, text: &str) -> String {
    let path = directory.join(name);
    std::fs::write(&path, text).expect("writable");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).expect("owned");
    path.display().to_string()
}

fn primary() -> Document {
    doc! { "isWritablePrimary": true }
}

fn secondary() -> Document {
    doc! { "secondary": true }
}

fn no_config() -> Document {
    doc! { "isreplicaset": true, "isWritablePrimary": false, "secondary": false }
}

async fn uninitiated<const N: usize>() -> [Mongod; N] {
    let members = std::array::from_fn(|_| Mongod::start(SET));
    for member in &members {
        member.says(no_config()).await;
    }
    members
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standalone_keeps_its_data_and_is_never_made_to_join() {
    let ([b], mut a) = (uninitiated().await, Mongod::start(&[]));
    let hello = a.says(primary()).await;
    assert!(!hello.contains_key("setName") && !hello.contains_key("hosts"));
    for command in ["replSetInitiate", "replSetGetStatus", "replSetGetConfig"] {
        a.fails(doc! { command: 1 }, 76, "--replSet").await;
    }
    a.insert(1, 1).await;
    let both = [a.member(0), b.member(1)];
    b.fails(initiate(&both), 74, "not running with --replSet")
        .await;

    a.restart(SET);
    a.says(no_config()).await;
    a.fails(doc! { "replSetGetStatus": 1 }, 94, "no replset config")
        .await;
    a.fails(doc! { "find": "c" }, 13436, "rs.initiate()").await;
    a.fails(doc! { "insert": "c", "documents": [{}] }, 10107, "")
        .await;
    let stored = a.run("local", doc! { "count": "system.replset" }).await;
    assert_eq!(stored.get_i32("n").ok(), Some(0), "{stored}");
    b.fails(initiate(&both), 74, "data of its own (shop.c)")
        .await;
    let down = doc! { "_id": 2, "host": loopback_ports::reserve_address() };
    a.fails(initiate(&[a.member(0), b.member(1), down]), 74, "refused")
        .await;
    a.fails(initiate(&[b.member(1)]), 93, "maps to this node")
        .await;
    for member in [&a, &b] {
        member.says(no_config()).await;
        assert!(!member.has("former-1"));
    }

    a.ok(initiate(&both)).await;
    a.fails(initiate(&both), 23, "already initialized").await;
    b.says(secondary()).await;
    a.insert(2, 2).await;
    assert_eq!(b.count().await, Some(2));
    assert!(b.has("former-1/identity") && !a.has("former-1"));

    a.restart(&[]);
    let exit = a.process.as_mut().expect("started").wait().expect("exits");
    assert!(
        !exit.success() && a.log().contains("cannot run standalone"),
        "{}",
        a.log()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_configuration_survives_failovers_restarts_and_removals() {
    let [mut a, mut b, mut c] = uninitiated().await;
    let seat = |member: &Mongod, id, priority: f64, dc: &str| {
        with(
            member.member(id),
            doc! { "priority": priority, "tags": { "dc": dc } },
        )
    };
    let members = [
        seat(&c, 7, 0.5, "x"),
        seat(&a, 0, 2.0, "x"),
        seat(&b, 3, 1.0, "y"),
    ];
    let settings = doc! { "getLastErrorModes": { "both": { "dc": 2 } } };
    a.ok(
        doc! { "replSetInitiate": { "_id": "rs", "members": &members[..], "settings": settings } },
    )
    .await;
    let hosts = doc! { "hosts": [a.host(), c.host(), b.host()], "setVersion": 1 };
    c.says(with(hosts, doc! { "me": c.host(), "tags": { "dc": "x" } }))
        .await;
    a.insert(1, "both").await;
    let status = a.ok(doc! { "replSetGetStatus": 1 }).await;
    assert_eq!(column(&status, "_id"), bson!([7, 0, 3]));
    assert_eq!(
        column(&status, "name"),
        bson!([c.host(), a.host(), b.host()])
    );

    a.kill();
    b.says(primary()).await;
    for member in [&mut a, &mut b, &mut c] {
        member.restart(SET);
    }
    c.says(doc! { "primary": a.host() }).await;
    a.says(primary()).await;
    let config = c.config().await;
    assert_eq!(column(&config, "priority"), bson!([0.5, 2.0, 1.0]));
    c.ok(doc! { "replSetReconfig": &config, "force": true })
        .await;
    a.fails(doc! { "replSetReconfig": &config }, 103, "greater than 1")
        .await;
    c.fails(reconfig(2, &members), 10107, "").await;
    c.fails(
        with(reconfig(2, &members), doc! { "force": true }),
        10107,
        "cstore recover",
    )
    .await;
    a.fails(
        reconfig(2, &[b.member(3), c.member(7)]),
        74,
        "rs.stepDown()",
    )
    .await;
    let unelectable = with(a.member(0), doc! { "priority": 0 });
    a.fails(
        reconfig(2, &[unelectable, b.member(3)]),
        104,
        "not electable",
    )
    .await;

    let hidden = with(
        c.member(7),
        doc! { "priority": 0, "votes": 0, "hidden": true },
    );
    a.ok(reconfig(5, &[members[1].clone(), b.member(3), hidden]))
        .await;
    let hosts = doc! { "hosts": [a.host(), b.host()], "setVersion": 5 };
    c.says(with(hosts, doc! { "hidden": true, "secondary": true }))
        .await;
    assert_eq!(column(&c.config().await, "votes"), bson!([1, 1, 0]));

    a.ok(reconfig(6, &[members[1].clone(), c.member(7)])).await;
    b.says(no_config()).await;
    b.fails(doc! { "replSetGetStatus": 1 }, 93, "removed").await;
    b.restart(SET);
    b.says(no_config()).await;
    a.insert(2, 2).await;
    a.ok(reconfig(7, &members)).await;
    a.insert(3, 3).await;
    b.says(secondary()).await;
    assert_eq!(b.count().await, Some(3));
    assert!(b.has("former-2/engine"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_join_and_an_emptied_member_are_completed() {
    let [a, b, mut c] = uninitiated().await;
    let members = [
        with(a.member(0), doc! { "priority": 2 }),
        b.member(1),
        c.member(2),
    ];
    let killing = async {
        let deadline = Instant::now() + PATIENCE;
        while !c.has("invited") && !c.has("former-1") {
            assert!(Instant::now() < deadline, "{}", c.log());
            tokio::task::yield_now().await;
        }
        c.kill();
    };
    tokio::join!(a.ok(initiate(&members)), killing);
    a.insert(1, 2).await;
    c.restart(SET);
    c.says(secondary()).await;
    assert!(c.has("former-1/identity") && !c.has("invited"));

    c.kill();
    let directory = c.directory.path().join("db");
    std::fs::remove_dir_all(&directory).expect("removable");
    std::fs::create_dir(&directory).expect("writable");
    c.restart(SET);
    c.says(doc! { "secondary": true, "me": c.host() }).await;
    a.insert(2, 3).await;
    assert_eq!(c.count().await, Some(2));
    assert_eq!(column(&a.config().await, "_id"), bson!([0, 1, 2]));
}

/// Health checks run the same script on every member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn simultaneous_initiations_form_one_set() {
    let [a, b, c] = uninitiated().await;
    let command = initiate(&[a.member(0), b.member(1), c.member(2)]);
    let replies = [&a, &b, &c].map(|member| member.run("admin", command.clone()));
    let replies = futures_util::future::join_all(replies).await;
    let mut winners = [&a, &b, &c]
        .into_iter()
        .zip(&replies)
        .filter(|(_, it)| it.contains_key("ok"));
    let (winner, _) = winners.next().unwrap_or_else(|| panic!("{replies:?}"));
    assert!(winners.next().is_none(), "{replies:?}");
    winner.insert(1, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_member_with_the_key_can_invite() {
    let files = tempfile::tempdir().expect("a temporary directory");
    let file = |name, text: &str| private_file(files.path(), name, text);
    let authority = Authority::new("ca");
    let ca = file("ca.pem", &authority.pem());
    let pem = file(
        "member.pem",
        &authority.issue("CN=m,O=members", &["localhost"]),
    );
    let (key, other_key) = (file("key", &"k".repeat(40)), file("other", &"o".repeat(40)));
    let start = |key: &[&str]| {
        let tls = [
            "--tlsMode",
            "requireTLS",
            "--tlsCertificateKeyFile",
            &pem,
            "--tlsCAFile",
            &ca,
        ];
        let mut mongod = Mongod::start(&[SET, &tls, key].concat());
        let options = TlsOptions::builder().ca_file_path(Path::new(&ca).to_owned());
        let options = options.cert_key_file_path(Path::new(&pem).to_owned());
        mongod.tls = Some(Tls::Enabled(options.build()));
        mongod
    };
    let (mut a, mut b) = (start(&["--keyFile", &key]), start(&["--keyFile", &key]));
    let strangers = [start(&["--keyFile", &other_key]), start(&[])];
    a.says(no_config()).await;
    b.says(no_config()).await;
    for stranger in &strangers {
        stranger.says(no_config()).await;
        let both = initiate(&[stranger.member(0), b.member(1)]);
        stranger.fails(both, 74, "keyfile authentication").await;
    }

    a.fails(doc! { "replSetGetStatus": 1 }, 94, "").await;
    a.ok(initiate(&[a.member(0), b.member(1)])).await;
    a.fails(doc! { "replSetGetConfig": 1 }, 13, "").await;
    a.ok(doc! { "createUser": "root", "pwd": "secret", "roles": ["root"] })
        .await;
    for command in ["replSetGetStatus", "replSetInitiate", "replSetReconfig"] {
        a.fails(doc! { command: 1 }, 13, "requires authentication")
            .await;
    }
    a.login = Some(credential("root", "secret"));
    a.insert(1, 2).await;
    b.login = a.login.clone();
    assert_eq!(b.count().await, Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_from_cstore_serve_can_be_reconfigured() {
    let mut cluster = Cluster::start_with(2, &["--tag", "dc=old"]).await;
    let leader = cluster.leader().await;
    let follower = 1 - leader;
    let get = doc! { "replSetGetConfig": 1 };
    let reply = cluster.command(leader, get.clone()).await.expect("answers");
    let mut config = reply.get_document("config").expect("present").clone();
    config.insert("version", 10);
    let members = config.get_array_mut("members").expect("present");
    let changed = members[follower].as_document_mut().expect("a member");
    changed.extend(doc! { "priority": 0.0, "tags": { "dc": "new" } });
    let reconfig = doc! { "replSetReconfig": &config };
    cluster.command(leader, reconfig).await.expect("accepted");

    assert!(cluster.stop(follower));
    cluster.start_member(follower);
    cluster.add_member();
    cluster.wait_for_voters(3).await;
    let reply = cluster.command(leader, get).await.expect("answers");
    let after = reply.get_document("config").expect("present");
    assert_eq!(after.get_i32("version").ok(), Some(11));
    let members = after.get_array("members").expect("present");
    assert_eq!(
        members[..2],
        config.get_array("members").expect("present")[..]
    );
    assert!(cluster.log(follower).contains("overrides --priority"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_that_is_down_joins_when_it_starts_unless_it_has_data() {
    let ([a, mut b], mut c) = (uninitiated().await, Mongod::start(&[]));
    c.says(primary()).await;
    c.insert(7, 1).await;
    b.kill();
    c.kill();
    a.ok(initiate(&[a.member(0)])).await;
    a.ok(reconfig(2, &[a.member(0), b.member(1), c.member(2)]))
        .await;
    let status = a.ok(doc! { "replSetGetStatus": 1 }).await;
    assert_eq!(column(&status, "state"), bson!([1, 8, 8]));
    assert_eq!(a.config().await.get_i32("version").ok(), Some(2));
    a.insert(1, "majority").await;

    b.restart(SET);
    c.restart(SET);
    b.says(secondary()).await;
    a.insert(2, 2).await;
    let deadline = Instant::now() + PATIENCE;
    while !a.log().contains("data of its own (shop.c)") {
        assert!(Instant::now() < deadline, "{}", a.log());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(!c.has("invited") && !c.has("former-1"));
    let mistyped = doc! { "_id": 1, "host": loopback_ports::reserve_address() };
    a.fails(reconfig(9, &[a.member(0), mistyped]), 74, "refused")
        .await;
    a.ok(reconfig(9, &[a.member(0), b.member(1)])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_or_unsafe_reconfiguration_changes_nothing() {
    let [a, b, mut c, d] = uninitiated().await;
    let first = with(a.member(0), doc! { "priority": 2 });
    let all = [first.clone(), b.member(1), c.member(2), d.member(3)];
    a.ok(initiate(&all)).await;
    for member in [&b, &c, &d] {
        member.says(secondary()).await;
    }
    a.ok(doc! { "cstoreDemoteMember": 1, "member": 4 }).await;
    a.fails(reconfig(2, &all), 103, "greater than 2").await;

    c.kill();
    a.insert(1, 3).await;
    let non_voting = |member| with(member, doc! { "votes": 0, "priority": 0 });
    let members = [first.clone(), non_voting(b.member(1)), c.member(2)];
    a.fails(reconfig(3, &members), 103, "quorum").await;
    assert_eq!(column(&a.config().await, "votes"), bson!([1, 1, 1, 0]));

    a.ok(doc! { "cstoreRemoveMembers": 1, "members": [4] })
        .await;
    let members = [first, non_voting(b.member(1)), non_voting(c.member(2))];
    a.fails(reconfig(3, &members), 103, "greater than 3").await;
    a.ok(reconfig(4, &members)).await;
    assert_eq!(column(&a.config().await, "votes"), bson!([1, 0, 0]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_of_a_new_directory_form_a_set_and_either_can_be_recovered() {
    let [mut a, mut b] = uninitiated().await;
    a.kill();
    b.kill();
    let [from, to] = [&a, &b].map(|it| it.directory.path().join("db"));
    std::fs::remove_dir_all(&to).expect("removable");
    let copied = Command::new("cp").arg("-R").args([from, to]).status();
    assert!(copied.expect("cp runs").success());
    for member in [&mut a, &mut b] {
        member.restart(SET);
        member.says(no_config()).await;
    }
    let hidden = with(b.member(1), doc! { "priority": 0, "hidden": true });
    a.ok(initiate(&[a.member(0), hidden])).await;
    a.insert(1, 2).await;

    for member in [&mut b, &mut a] {
        // A clean stop flushes the configuration to the storage engine.
        let stop = doc! { "shutdown": 1, "force": true };
        member.run("admin", stop).await;
        let exit = member.process.take().expect("started").wait();
        assert!(exit.expect("exits").success());
        let mut recover = Command::new(cstore());
        recover.args(["recover", "--force-new-cluster", "--yes", "--data-dir"]);
        let output = recover.arg(member.directory.path().join("db")).output();
        assert!(output.expect("cstore runs").status.success());
        member.restart(SET);
        member.says(primary()).await;
        assert_eq!(member.count().await, Some(1));
        assert_eq!(column(&member.config().await, "hidden"), bson!([false]));
    }
}
