//! The sending and receiving sides of the requests with which a leader makes another process a
//! member.
//!
//! The requests use the peer port, so the key file and TLS authenticate them like all traffic
//! between members. A process accepts an invitation only if it is uninitiated and has no
//! collections of its own, or if the inviting cluster has removed it. The process's old files are
//! kept ([`node::Invitation`]).

use std::time::Duration;

use database::containment::blocking;
use node::{Invitation, MemberContext, NodeId, NodeStatus, hex};
use platform::{Entropy, OsDisk, OsEntropy};
use server_messages::invitation::{Description, Invite, Reach, State};
use server_messages::{decode, encode};

use super::discovery::Discovered;
use super::has_repl_set_option;
use crate::mongo_wire::server::Server;
use crate::security::{DATABASE, ROLES, USERS};

/// Peer request kinds. [`crate::diagnostics::Diagnostics::answer_member`] handles the lower
/// numbers.
const DESCRIBE: u8 = 5;
const REACH: u8 = 6;
const INVITE: u8 = 7;
/// The timeout for each step of a `DESCRIBE` request.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for requests whose handler opens a connection or syncs a file.
const WORK_TIMEOUT: Duration = Duration::from_secs(15);

/// A process that responded on its peer port.
#[derive(Debug)]
pub(super) struct Candidate {
    pub description: Description,
    /// The peer address at which the process responded.
    pub peer: String,
}

/// The relation of a [`Candidate`] to this cluster.
pub(super) enum Standing {
    Member(NodeId),
    Joinable,
    /// The candidate is starting, initiating or joining; retry shortly.
    Busy,
    Refused(String),
}

impl Candidate {
    /// Tries each possible peer address of a discovered process.
    pub(super) async fn find(server: &Server, found: &Discovered) -> Result<Candidate, String> {
        let mut reasons = Vec::new();
        for peer in &found.peers {
            let answer = ask(server, peer, DESCRIBE, Vec::new(), DESCRIBE_TIMEOUT).await;
            match answer.and_then(|answer| decode::<Description>(&answer)) {
                Ok(description) if description.process == found.process => {
                    let peer = peer.clone();
                    return Ok(Candidate { description, peer });
                }
                Ok(_) => reasons.push(format!("another process answers at {peer}")),
                Err(reason) => reasons.push(reason),
            }
        }
        Err(format!(
            "its peer port cannot be used: {}",
            reasons.join("; ")
        ))
    }

    /// Classifies the candidate. [`Standing::Joinable`] is reliable only if `status` is the
    /// leader's, taken while no membership change was in progress.
    pub(super) fn standing(&self, server: &Server, status: &NodeStatus) -> Standing {
        let (id, membership) = (NodeId(self.description.member), &status.membership);
        let is_ours = self.description.cluster == hex(&status.cluster_id);
        let level = MemberContext::decode(self.description.record.as_bytes()).feature_level;
        Standing::Refused(match &self.description.state {
            // Matching ids identify a member only in these states: copies of one uninitiated data
            // directory share their ids, but are separate servers.
            State::Initiated | State::Unavailable
                if is_ours && membership.members.contains_key(&id) =>
            {
                return Standing::Member(id);
            }
            _ if self.description.replica_set != server.settings.replica_set => {
                format!("its replica set name is {:?}", self.description.replica_set)
            }
            _ if level < status.feature_level => format!(
                "it is at feature level {level}, and the set at {}; upgrade it",
                status.feature_level
            ),
            State::Empty => return Standing::Joinable,
            State::Initiated if is_ours && id.0 < membership.next_node_id => {
                return Standing::Joinable;
            }
            State::Busy => return Standing::Busy,
            State::HasData(namespace) => format!(
                "it has data of its own ({namespace}), which joining would replace; initiate the \
                 set on that member, or restart it with an empty data directory"
            ),
            State::Initiated => "it is already initiated, in another replica set".to_owned(),
            State::Unavailable => {
                "it was started by `cstore serve`; add such a node with --join".to_owned()
            }
        })
    }

    /// Checks that the candidate reaches this process at the peer address `peer`.
    pub(super) async fn reaches(&self, server: &Server, peer: &str) -> Result<(), String> {
        let request = encode(&Reach {
            peer: peer.to_owned(),
            process: server.process_id.to_hex(),
        })?;
        let answer = ask(server, &self.peer, REACH, request, WORK_TIMEOUT).await;
        let explain = |reason| format!("it cannot reach the peer port of this member: {reason}");
        answer.map(drop).map_err(explain)
    }

    /// The record of the candidate as a new member. The leader chooses the role, so the one that
    /// the process had in an earlier membership does not count.
    pub(super) fn record(&self, witness: bool) -> Vec<u8> {
        let announced = self.description.record.as_bytes();
        if witness {
            node::witness_record(announced).to_vec()
        } else {
            announced.to_vec()
        }
    }

    /// Invites the candidate to join as `member`, whose membership record must already be
    /// committed.
    pub(super) async fn invite(
        &self,
        server: &Server,
        member: NodeId,
        witness: bool,
    ) -> Result<(), String> {
        let request = encode(&Invite {
            process: self.description.process.clone(),
            cluster: server.database.status().cluster_id,
            member: member.0,
            directory: MemberContext::decode(self.description.record.as_bytes()).directory,
            witness,
        })?;
        let answer = ask(server, &self.peer, INVITE, request, WORK_TIMEOUT).await;
        answer.map(drop)
    }
}

/// Answers a peer request; `None` if its kind is not one of this module.
pub(super) fn answer(server: &Server, kind: u8, body: &[u8]) -> Option<Result<Vec<u8>, String>> {
    let done = match kind {
        DESCRIBE => return Some(encode(&describe(server))),
        REACH => decode(body).and_then(|request| reach(server, &request)),
        INVITE => decode(body).and_then(|request| accept(server, &request)),
        _ => return None,
    };
    Some(done.map(|()| Vec::new()))
}

fn describe(server: &Server) -> Description {
    let status = server.database.status();
    let mut record = server.database.node().announced_record().clone();
    OsEntropy.fill(&mut record.directory);
    record.witness = false;
    let is_initiating =
        server.database.topology().is_uninitiated() && server.reconfiguring.try_lock().is_err();
    Description {
        process: server.process_id.to_hex(),
        replica_set: server.settings.replica_set.clone(),
        cluster: hex(&status.cluster_id),
        member: status.id.0,
        state: if is_initiating {
            State::Busy
        } else {
            state(server)
        },
        record: String::from_utf8_lossy(&record.encode()).into_owned(),
    }
}

/// Whether this process can be invited.
pub(in crate::mongo_wire) fn state(server: &Server) -> State {
    if !has_repl_set_option(server) {
        return State::Unavailable;
    }
    if *server.invited.borrow() {
        return State::Busy;
    }
    if !server.database.topology().is_uninitiated() {
        return State::Initiated;
    }
    // The catalog is incomplete until the WAL is replayed. Later entries, such as the announcement
    // of this member's record, must not make it busy again between a check and the invitation.
    let status = server.database.status();
    if !status.writable || !status.caught_up {
        return State::Busy;
    }
    let snapshot = server.database.local_snapshot();
    let mut namespaces = snapshot.catalog().collections().map(|it| &it.namespace);
    // Containers create the same root user on every member before the set is initiated.
    let own = namespaces.find(|it| match (&*it.database, &*it.collection) {
        (DATABASE, USERS | ROLES) => false,
        _ => **it != state_machine::Namespace::settings(),
    });
    own.map_or(State::Empty, |it| {
        State::HasData(format!("{}.{}", it.database, it.collection))
    })
}

fn reach(server: &Server, request: &Reach) -> Result<(), String> {
    let node = server.database.node();
    let answer = node.ask_peer(&request.peer, DESCRIBE, &[], DESCRIBE_TIMEOUT)?;
    if decode::<Description>(&answer)?.process != request.process {
        return Err(format!("another process answers at {}", request.peer));
    }
    Ok(())
}

fn accept(server: &Server, request: &Invite) -> Result<(), String> {
    let _turn = server.reconfiguring.blocking_lock();
    let status = server.database.status();
    let is_readmitted = request.cluster == status.cluster_id && request.member > status.id.0;
    let may_join = match state(server) {
        State::Empty => true,
        State::Initiated => is_readmitted,
        State::HasData(_) | State::Busy | State::Unavailable => false,
    };
    if !may_join || request.process != server.process_id.to_hex() {
        return Err("its state has changed since it was checked".to_owned());
    }
    let invitation = Invitation {
        cluster_id: request.cluster,
        node_id: NodeId(request.member),
        directory: request.directory,
        witness: request.witness,
    };
    let accepted = invitation.accept(&OsDisk, &server.settings.data_dir);
    accepted.map_err(|error| error.to_string())?;
    server.invited.send_replace(true);
    Ok(())
}

async fn ask(
    server: &Server,
    peer: &str,
    kind: u8,
    body: Vec<u8>,
    timeout: Duration,
) -> Result<Vec<u8>, String> {
    let (node, peer) = (server.database.node().clone(), peer.to_owned());
    let asking = move || node.ask_peer(&peer, kind, &body, timeout);
    let answer = blocking(&server.database, "a replica set request", asking).await;
    answer.map_err(|error| error.to_string())?
}
