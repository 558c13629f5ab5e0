//! A running cluster that trusts everybody becomes one that encrypts everything and hears nobody without its secret, as
//! `docs/operations/security.md` describes it: one member after the other, and no operation of a
//! driver fails.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bson::doc;
use end_to_end::load::{Load, verify};
use end_to_end::program::text;
use end_to_end::{Cluster, PATIENCE};
use test_certificates::Authority;

/// Files that only their owner reads.
struct Files(tempfile::TempDir);

impl Files {
    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.path().join(name);
        std::fs::write(&path, text).expect("written");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).expect("set");
        path
    }
}

/// Stops each member and starts it with other arguments, while drivers write.
async fn restart_all(cluster: &mut Cluster, load: &Load, arguments: &[Vec<&str>]) {
    for (member, arguments) in arguments.iter().enumerate() {
        assert!(cluster.stop(member), "{}", cluster.log(member));
        cluster.set_member_arguments(member, arguments);
        cluster.start_member(member);
        cluster.wait_until_whole().await;
        load.progress(20).await;
    }
}

async fn wait_for_log(cluster: &Cluster, member: usize, words: &str) {
    let deadline = Instant::now() + PATIENCE;
    while !cluster.log(member).contains(words) {
        let log = cluster.log(member);
        assert!(Instant::now() < deadline, "{words:?} is not in: {log}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_cluster_is_closed_while_it_works() {
    let files = Files(tempfile::tempdir().expect("a temporary directory"));
    let authority = Authority::new("ca");
    let ca_file = files.write("ca.pem", &authority.pem());
    let secret = files.write("secret", &"s".repeat(64));
    let certificates = [0, 1, 2].map(|member| {
        let owner = format!("CN=node{member},O=members");
        let certificate = authority.issue(&owner, &["127.0.0.1", "localhost"]);
        files.write(&format!("node{member}.pem"), &certificate)
    });
    let protected = |mode: &'static str| -> Vec<Vec<&str>> {
        let arguments = certificates.iter().map(|certificate| {
            vec![
                "--key-file",
                text(&secret),
                "--tls-mode",
                mode,
                "--tls-certificate-key-file",
                text(certificate),
                "--tls-ca-file",
                text(&ca_file),
            ]
        });
        arguments.collect()
    };

    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let load = Load::start(&client, 4);
    restart_all(&mut cluster, &load, &protected("allow")).await;
    for member in 0..3 {
        wait_for_log(&cluster, member, "all members have a key file").await;
    }
    let written = load.finish().await;
    verify(&cluster, &client, written).await;

    // Drivers encrypt from now on; the last step asks it of everybody.
    cluster.encrypt(&ca_file);
    let client = cluster.client().await;
    client.database("load").drop().await.expect("dropped");
    let load = Load::start(&client, 4);
    restart_all(&mut cluster, &load, &protected("require")).await;

    let health = |ca_file: &Path| {
        let mut command = std::process::Command::new(end_to_end::cstore());
        command.args([
            "health",
            "--live",
            "--admin",
            cluster.admin_listen(0),
            "--tls-ca-file",
            text(ca_file),
        ]);
        command.output().expect("it runs").status.success()
    };
    assert!(health(&ca_file));
    assert!(!health(
        &files.write("other.pem", &Authority::new("other").pem())
    ));

    // Neither somebody who has nothing gets in, nor who has a certificate like the members' but not their secret.
    let stranger = cluster.add_member_through(&[0, 1, 2]);
    wait_for_log(&cluster, stranger, "this cluster requires TLS").await;
    cluster.kill(stranger);
    let mut arguments = protected("require").swap_remove(0);
    arguments.drain(..2);
    cluster.set_member_arguments(stranger, &arguments);
    cluster.start_member(stranger);
    wait_for_log(&cluster, stranger, "requires keyfile authentication").await;
    cluster.kill(stranger);
    let status = cluster.command(0, doc! { "cstoreStatus": 1 }).await;
    let status = status.expect("it is served");
    assert_eq!(status.get_array("members").expect("a list").len(), 3);

    let written = load.finish().await;
    verify(&cluster, &client, written).await;
}
