//! A MongoDB replica set of three members with default settings.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use bson::raw::{RawArrayBuf, RawDocumentBuf, cstr};
use bson::rawdoc;

use super::{ANSWER_TIMEOUT, Cluster, ClusterError, MEMBERS, Process, free_addresses, wait_until};
use crate::load::LoadError;
use crate::mongo::{Control, Exchange};

const SYSTEM: &str = "mongod";

/// Starts the members in `directory`, as `mongod-0` and so on, and waits until one is primary and
/// the others are secondaries.
pub(crate) fn start(
    program: &Path,
    directory: &Path,
    arguments: &[String],
    election_timeout_ms: Option<i32>,
) -> Result<Cluster, ClusterError> {
    let clients = free_addresses(MEMBERS);
    let mut members = Vec::new();
    for (member, address) in clients.iter().enumerate() {
        let name = format!("{SYSTEM}-{member}");
        let path = directory.join(&name);
        let mut command = Command::new(program);
        command
            .args(["--replSet", "compare", "--nounixsocket"])
            .args(["--bind_ip", &address.ip().to_string()])
            .args(["--port", &address.port().to_string()])
            .arg("--dbpath")
            .arg(&path)
            .args(arguments);
        std::fs::create_dir_all(&path).map_err(|source| ClusterError::Prepare { path, source })?;
        members.push(Process::start(command, name, directory)?);
    }
    for address in &clients {
        wait_until(SYSTEM, &mut members, || leads(*address).map(|_| true))?;
    }
    let configuration = configuration(&clients, election_timeout_ms);
    let initiate = rawdoc! { "replSetInitiate": configuration, "$db": "admin" };
    wait_until(SYSTEM, &mut members, || {
        Exchange::connect(clients[0])?.run(&initiate).map(|_| true)
    })?;
    for address in &clients {
        wait_until(SYSTEM, &mut members, || has_joined(*address))?;
    }
    // The first election would otherwise wait for the election timeout.
    wait_until(SYSTEM, &mut members, || {
        let step_up = rawdoc! { "replSetStepUp": 1, "$db": "admin" };
        Exchange::connect(clients[0])?.run(&step_up).map(|_| true)
    })?;
    let mut cluster = Cluster {
        system: SYSTEM,
        members,
        clients,
        leads,
        probe: |member| Control::connect(member)?.insert_probe(),
    };
    cluster.wait_ready()?;
    Ok(cluster)
}

fn configuration(clients: &[SocketAddr], election_timeout_ms: Option<i32>) -> RawDocumentBuf {
    let member = |(id, host): (i32, &SocketAddr)| rawdoc! { "_id": id, "host": host.to_string() };
    let members: RawArrayBuf = (0..).zip(clients).map(member).collect();
    let mut configuration = rawdoc! { "_id": "compare", "members": members };
    if let Some(timeout) = election_timeout_ms {
        // The defaults have the same proportion.
        let settings =
            rawdoc! { "electionTimeoutMillis": timeout, "heartbeatIntervalMillis": timeout / 5 };
        configuration.append(cstr!("settings"), settings);
    }
    configuration
}

fn leads(member: SocketAddr) -> Result<bool, LoadError> {
    Control::connect(member)?.is_primary()
}

fn has_joined(member: SocketAddr) -> Result<bool, LoadError> {
    let mut connection = Exchange::with_timeout(member, ANSWER_TIMEOUT)?;
    let (hello, _) = connection.run(&rawdoc! { "hello": 1, "$db": "admin" })?;
    let is = |role| hello.get_bool(role).unwrap_or(false);
    Ok(is("secondary") || is("isWritablePrimary"))
}
