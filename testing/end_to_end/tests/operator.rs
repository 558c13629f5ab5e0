//! What operators rely on in the command-line tools and the server log: `dev`, TLS diagnostics,
//! `restore --dry-run`, step-down and validation messages.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use bson::{Document, doc};
use end_to_end::program::text;
use end_to_end::{Cluster, PATIENCE, cstore};
use test_certificates::Authority;

fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(cstore());
    command.args(arguments);
    command
}

fn assert_fails_with(output: &Output, words: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains(words),
        "{words:?}: {output:?}"
    );
}

/// Waits for a line of the member's log that contains `words`.
async fn log_line(cluster: &Cluster, member: usize, words: &str) -> String {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let log = cluster.log(member);
        let mut complete = log
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        if let Some(line) = complete.rfind(|line| line.contains(words)) {
            return line.to_owned();
        }
        assert!(Instant::now() < deadline, "{words:?} is not in: {log}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Stops `cstore dev` and its nodes, even if the test fails.
struct Dev(Child);

impl Drop for Dev {
    fn drop(&mut self) {
        let pid = rustix::process::Pid::from_child(&self.0);
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
        let _ = self.0.wait();
    }
}

#[test]
fn dev_prints_a_working_uri_and_the_member_ids_of_status() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let offsets = [0, 1, 2, 1_000, 1_001, 1_002, 2_000, 10_000, 10_001, 10_002];
    let base = loopback_ports::reserve_with_offsets(&offsets).to_string();
    // The second run reuses the data directory.
    for (name, encoded) in [("rs0", "rs0"), ("a&b", "a%26b")] {
        let mut dev = command(&[
            "dev",
            "--base-port",
            &base,
            "--data-dir",
            text(directory.path()),
        ]);
        dev.args(["--", "--replica-set", name])
            .stdout(Stdio::piped());
        let mut dev = Dev(dev.spawn().expect("starts"));
        let lines = BufReader::new(dev.0.stdout.as_mut().expect("piped")).lines();
        let lines = lines.map_while(Result::ok);
        let lines: Vec<_> = lines
            .take_while(|line| !line.starts_with("ready"))
            .collect();
        let uri = lines.first().expect("a connection string");
        assert!(uri.ends_with(&format!("replicaSet={encoded}")), "{uri}");
        // Unlike `status`, this command verifies the replica set name.
        let users = command(&["user", "list", "--uri", uri])
            .output()
            .expect("runs");
        assert!(users.status.success(), "{users:?}");
        let status = command(&["status", "--json", "--uri", uri])
            .output()
            .expect("runs");
        let status: serde_json::Value = serde_json::from_slice(&status.stdout).expect("JSON");
        for (position, line) in lines[2..5].iter().enumerate() {
            let member = &status["members"][position];
            assert_eq!(member["id"], position + 1);
            let admin = member["admin_listen"].as_str().expect("an address");
            let label = format!("member {} ", member["id"]);
            assert!(
                line.starts_with(&label) && line.contains(admin),
                "{line}: {member}"
            );
        }
    }
}

/// Restarts a single member with `--tls-mode require`, and writes its CA to `ca.pem`.
async fn require_tls(cluster: &mut Cluster, directory: &Path) {
    let authority = Authority::new("ca");
    let (ca, own) = (directory.join("ca.pem"), directory.join("node.pem"));
    std::fs::write(&ca, authority.pem()).expect("written");
    std::fs::write(&own, authority.issue("CN=node,O=members", &["127.0.0.1"])).expect("written");
    assert!(cluster.stop(0));
    cluster.set_arguments(&[
        "--tls-mode=require",
        "--tls-ca-file",
        text(&ca),
        "--tls-certificate-key-file",
        text(&own),
    ]);
    cluster.encrypt(&ca);
    cluster.start_member(0);
    cluster.leader().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tls_mismatch_is_reported_instead_of_waiting_for_a_primary() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let password = directory.path().join("password");
    std::fs::write(&password, "secret").expect("written");
    let mut cluster = Cluster::start(1).await;
    // As with the default connection string, not every seed is running.
    let uri = format!(
        "mongodb://{},{}",
        cluster.listen(0),
        loopback_ports::reserve_address()
    );
    let check = |uri: &str, words: &str| {
        let add = [
            "user",
            "add",
            "a",
            "--role=root",
            "--new-password-file",
            text(&password),
        ];
        for arguments in [&add[..], &["status"]] {
            let output = command(arguments)
                .args(["--uri", uri])
                .output()
                .expect("runs");
            assert_fails_with(&output, words);
            assert!(!String::from_utf8_lossy(&output.stderr).contains("no primary"));
        }
    };
    check(
        &format!("{uri}/?tls=true&tlsAllowInvalidCertificates=true"),
        "does not accept TLS",
    );
    require_tls(&mut cluster, directory.path()).await;
    check(&uri, "requires TLS; add tls=true");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_uses_the_system_trust_store_unless_a_ca_file_is_given() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = Cluster::start(1).await;
    require_tls(&mut cluster, directory.path()).await;
    let other = directory.path().join("other.pem");
    std::fs::write(&other, Authority::new("other").pem()).expect("written");
    let status = |store: &str, options: &str| {
        let uri = format!("mongodb://{}/?tls=true{options}", cluster.listen(0));
        command(&["status", "--uri", &uri])
            .env("SSL_CERT_FILE", directory.path().join(store))
            .env_remove("SSL_CERT_DIR")
            .output()
            .expect("runs")
    };
    let trusted = status("ca.pem", "");
    assert!(trusted.status.success(), "{trusted:?}");
    let untrusted = "not signed by a trusted CA";
    assert_fails_with(&status("other.pem", ""), untrusted);
    assert_fails_with(
        &status("other.pem", "&tlsAllowInvalidHostnames=true"),
        untrusted,
    );
    assert_fails_with(
        &status("ca.pem", &format!("&tlsCAFile={}", text(&other))),
        untrusted,
    );
    assert_fails_with(&status("missing.pem", ""), "set tlsCAFile");
}

/// Metadata, a document, whether that dump can be restored, and a flag that makes it restorable.
fn dumps() -> Vec<(Document, Option<Document>, bool, Option<&'static str>)> {
    let options = |options: Document| doc! { "options": options };
    let index = |key: Document| doc! { "indexes": [{ "name": "i", "key": key }] };
    let view = |stage: Document| doc! { "type": "view", "options": { "viewOn": "a", "pipeline": [stage] } };
    let french = doc! { "locale": "fr", "version": "57.1" };
    let collated = doc! {
        "options": { "collation": &french },
        "indexes": [{ "name": "i", "key": { "a": 1 }, "collation": &french }],
    };
    let same_name = doc! { "indexes": [{ "name": "i", "key": { "a": 1 } }, { "name": "i", "key": { "b": 1 } }] };
    let validated = options(doc! { "validator": { "a": 1 } });
    let (skip, bypass) = (
        Some("--skip-unsupported"),
        Some("--bypass-document-validation"),
    );
    let no_index = Some("--no-index-restore");
    vec![
        (view(doc! { "$noSuchStage": {} }), None, false, skip),
        (view(doc! { "$match": {} }), None, true, None),
        (
            options(doc! { "collation": { "locale": "no such" } }),
            None,
            false,
            skip,
        ),
        (
            options(doc! { "validationAction": "noSuchAction" }),
            None,
            false,
            skip,
        ),
        (same_name, None, false, skip),
        (collated, Some(doc! { "a": "é" }), true, None),
        (
            validated.clone(),
            Some(doc! { "a": 1, "_id": 1 }),
            true,
            None,
        ),
        (validated, Some(doc! { "a": 2 }), false, bypass),
        (
            index(doc! { "a": 1 }),
            Some(doc! { "a": "x".repeat(70_000) }),
            true,
            None,
        ),
        (
            index(doc! { "a": 1, "b": 1 }),
            Some(doc! { "a": [1], "b": [2] }),
            false,
            no_index,
        ),
        (doc! {}, Some(doc! { "_id": [1] }), false, None),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_agrees_with_the_real_restore() {
    let cluster = Cluster::start(1).await;
    for (metadata, document, is_valid, remedy) in dumps() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let write = |name, bytes: &[u8]| {
            std::fs::write(directory.path().join(name), bytes).expect("written")
        };
        write("plain.bson", b"");
        write(
            "c.metadata.json",
            &serde_json::to_vec(&metadata).expect("JSON"),
        );
        if let Some(document) = document {
            write("c.bson", &document.to_vec().expect("BSON"));
        }
        let remedied = remedy.map(|flag| (Some(flag), true));
        for (flag, succeeds) in [(None, is_valid)].into_iter().chain(remedied) {
            for mode in [Some("--dry-run"), None] {
                let mut arguments = vec!["restore", text(directory.path()), "--db=shop", "--drop"];
                arguments.extend(flag.into_iter().chain(mode));
                let output = cluster.run_cstore(&arguments).await;
                assert_eq!(
                    output.status.success(),
                    succeeds,
                    "{metadata} {arguments:?}: {output:?}"
                );
                if !succeeds {
                    assert_fails_with(&output, "shop.c: ");
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_logs_a_step_down_as_a_leadership_transfer() {
    // A long timeout rules out unrelated elections on a busy machine.
    let cluster = Cluster::start_with(3, &["--election-timeout-ms=5000"]).await;
    cluster.wait_until_whole().await;
    // A member learns of the transfer from the vote request, which needs a connection to the candidate.
    cluster.wait_until_connected().await;
    cluster.cstore(&["member", "transfer-leader"]).await;
    for member in 0..3 {
        let line = log_line(&cluster, member, "previous leader").await;
        assert!(
            line.contains("leadership transfer") && !line.contains("lost contact"),
            "{line}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn validation_action_warn_logs_invalid_documents() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let shop = client.database("shop");
    let many: Vec<_> = (100..125).map(|id| doc! { "_id": id }).collect();
    for command in [
        doc! { "create": "c", "validator": { "n": 1 }, "validationAction": "warn" },
        doc! { "insert": "c", "documents": [{ "_id": 1, "n": 1 }, { "_id": 2, "n": 2 }] },
        doc! { "insert": "c", "documents": [{ "_id": 3 }], "bypassDocumentValidation": true },
        doc! { "update": "c", "updates": [{ "q": { "_id": 1 }, "u": { "$inc": { "n": 1 } } }] },
        doc! { "insert": "c", "documents": many },
    ] {
        shop.run_command(command).await.expect("accepted");
    }
    log_line(&cluster, 0, "{ _id: 109 }, 15 not listed").await;
    let collection = shop.collection::<Document>("c");
    let mut session = client.start_session().await.expect("a session");
    session.start_transaction().await.expect("started");
    collection
        .insert_one(doc! { "_id": 4 })
        .session(&mut session)
        .await
        .expect("accepted");
    session.commit_transaction().await.expect("committed");
    for id in [2, 1, 4] {
        log_line(
            &cluster,
            0,
            &format!("would fail validation in shop.c: {{ _id: {id} }}\n"),
        )
        .await;
    }
    assert_eq!(cluster.log(0).matches("would fail validation").count(), 4);
    assert_eq!(
        collection.count_documents(doc! {}).await.expect("counted"),
        29
    );
}
