//! Both ends of the requests between survivors. A member asks itself in the same way, without a
//! connection.

use std::fmt::Display;
use std::time::Duration;

use bson::Binary;
use bson::spec::BinarySubtype;
use node::directory::entry_codec::encode_membership;
use node::succession::{Duty, LogIndex, LogPosition, Offer, Succession};
use node::{NodeId, Part, StartError, Term, hex};
use platform::OsDisk;
use server_messages::forced::{Answer, Position, Reply, Report, Request, Step};
use server_messages::{decode, encode};

use crate::failure::{Code, Failure};
use crate::mongo_wire::server::Server;

/// The peer request kind.
pub(crate) const REQUEST: u8 = 20;
/// How long an offer reserves a member, in case its founder fails before it decides.
pub(super) const RESERVATION: Duration = Duration::from_secs(60);
/// The most entry bytes in one answer, unless a single entry is larger.
pub(super) const ENTRIES_BYTES_MAX: u32 = 4 << 20;

/// Why an attempt has ended without a new cluster.
#[derive(Debug)]
pub(super) enum Setback {
    /// Nothing was changed, and another attempt may succeed. Holds the reason.
    Busy(String),
    Failed(Failure),
}

impl From<Failure> for Setback {
    fn from(failure: Failure) -> Self {
        Setback::Failed(failure)
    }
}

impl From<StartError> for Setback {
    fn from(error: StartError) -> Self {
        Setback::Failed(Failure::new(Code::InternalError, error.to_string()))
    }
}

/// Asks the member at `peer`, or this member. `None` if no member of this cluster answers there.
/// If the answer is that the cluster has been replaced, this member takes on its duty.
pub(super) fn ask(
    server: &Server,
    peer: Option<&str>,
    step: Step,
) -> Result<Option<Answer>, Setback> {
    let cluster = server.database.status().cluster_id;
    let request = Request { cluster, step };
    let answer = match peer {
        None => Some(answer(server, &request)?),
        // A member that is up but cannot take part may have the best log, so it is not passed over.
        Some(peer) => send(server, peer, &request).map_err(Setback::Busy)?,
    };
    match answer {
        Some(Answer::Replaced(successor)) => {
            accept_replacement(server, successor)?;
            let message = format!(
                "another forced reconfiguration has already replaced this cluster by cluster {}; \
                 reconnect, and see rs.conf()",
                hex(&successor)
            );
            Err(Failure::new(Code::ConflictingOperationInProgress, message).into())
        }
        Some(Answer::Stranger) => Ok(None),
        Some(Answer::Busy(reason)) => Err(Setback::Busy(reason)),
        Some(Answer::Failed { code, message }) => {
            Err(Failure::new(Code::from_number(code), message).into())
        }
        answer => Ok(answer),
    }
}

/// The setback for a survivor that has not given the answer that its step calls for.
pub(super) fn unexpected(survivor: &impl Display, answer: Option<&Answer>) -> Setback {
    Setback::Busy(match answer {
        Some(_) => format!("the state of {survivor} has changed"),
        None => format!("{survivor} has stopped answering"),
    })
}

/// Answers a request. For [`Step::Found`], it only checks that the member can take part.
pub(super) fn answer(server: &Server, request: &Request) -> Result<Answer, StartError> {
    let (node, data_dir) = (server.database.node(), &server.settings.data_dir);
    let status = node.status();
    let _files = server.succession.lock();
    if let Some(confirmed) = Succession::successor_of(&OsDisk, data_dir, request.cluster)? {
        return Ok(match request.step {
            Step::Confirm { successor } if successor == confirmed => Answer::Done,
            _ => Answer::Replaced(confirmed),
        });
    }
    if status.cluster_id != request.cluster {
        return Ok(Answer::Stranger);
    }
    if *server.invited.borrow() {
        return Ok(Answer::Busy(format!(
            "member {} is restarting",
            status.id.0
        )));
    }
    match request.step {
        Step::Greet | Step::Found { .. } => {}
        Step::Report => return report(server),
        Step::Entries { after, bytes_max } => {
            let bytes_max = bytes_max.min(ENTRIES_BYTES_MAX) as usize;
            let entries = node.log_after(position_of(after), bytes_max)?;
            let entries = entries.map(|all| all.into_iter().map(binary).collect());
            return Ok(Answer::Entries(entries));
        }
        Step::Offer {
            successor,
            founder,
            seat,
        } => {
            let duty = seat.map_or(Duty::Fenced, |seat| Duty::Join {
                node_id: NodeId(seat.member),
                directory: seat.directory,
            });
            return reserve(server, successor, NodeId(founder), duty);
        }
        Step::Withdraw { successor } => {
            if has_offer(server, successor)? {
                Offer::withdraw(&OsDisk, data_dir)?;
            }
        }
        Step::Confirm { successor } => {
            // A member that has a leader accepts no offer, so no request can fence it.
            if !has_offer(server, successor)? {
                let reason = format!("member {} is not reserved", status.id.0);
                return Ok(Answer::Busy(reason));
            }
            confirm(server, successor)?;
        }
    }
    Ok(Answer::Done)
}

fn has_offer(server: &Server, successor: [u8; 16]) -> Result<bool, StartError> {
    let offer = Offer::load(&OsDisk, &server.settings.data_dir)?;
    Ok(offer.is_some_and(|it| it.succession.new_cluster == successor))
}

/// Acts on the answer of a peer that `successor` has replaced this member's cluster.
fn accept_replacement(server: &Server, successor: [u8; 16]) -> Result<(), Failure> {
    let _files = server.succession.lock();
    if *server.invited.borrow() {
        return Ok(());
    }
    confirm(server, successor).map_err(|error| {
        let message = format!(
            "a forced reconfiguration has replaced this member's cluster by cluster {}, but the \
             member cannot record that, so stop it: {error}",
            hex(&successor)
        );
        Failure::new(Code::InternalError, message)
    })
}

/// Stores an offer, unless another founder holds this member. The caller holds
/// [`Server::succession`].
pub(super) fn reserve(
    server: &Server,
    new_cluster: [u8; 16],
    founder: NodeId,
    duty: Duty,
) -> Result<Answer, StartError> {
    let (status, data_dir) = (server.database.status(), &server.settings.data_dir);
    let now_ms = database::wall_ms();
    let is_rival = |offer: &Offer| {
        let age = Duration::from_millis(now_ms.abs_diff(offer.offered_ms));
        offer.succession.old_cluster == status.cluster_id
            && offer.founder != founder
            && age < RESERVATION
    };
    if let Some(rival) = Offer::load(&OsDisk, data_dir)?.filter(is_rival) {
        let reason = format!("member {} is forcing a configuration too", rival.founder.0);
        return Ok(Answer::Busy(reason));
    }
    // A founder does not come through `answer`, and may have been confirmed for a rival meanwhile.
    if *server.invited.borrow() || server.database.node().has_live_leader() {
        let reason = format!("the state of member {} has changed", status.id.0);
        return Ok(Answer::Busy(reason));
    }
    let succession = Succession {
        old_cluster: status.cluster_id,
        new_cluster,
        duty,
    };
    succession.offer(&OsDisk, data_dir, founder, now_ms)?;
    Ok(Answer::Done)
}

/// Makes this member's duty durable, and restarts its node.
fn confirm(server: &Server, successor: [u8; 16]) -> Result<(), StartError> {
    let cluster = server.database.status().cluster_id;
    Succession::confirm(&OsDisk, &server.settings.data_dir, cluster, successor)?;
    let sentence = format!(
        "a forced reconfiguration has replaced this member's cluster {} by cluster {}",
        hex(&cluster),
        hex(&successor)
    );
    server.diagnostics.notices.warn(Part::Replication, sentence);
    server.invited.send_replace(true);
    Ok(())
}

fn report(server: &Server) -> Result<Answer, StartError> {
    let node = server.database.node();
    let status = node.status();
    let Some(extent) = node.log_extent()? else {
        let reason = format!("member {} is installing a snapshot", status.id.0);
        return Ok(Answer::Busy(reason));
    };
    Ok(Answer::Report(Report {
        member: status.id.0,
        term: status.term.0,
        has_live_leader: node.has_live_leader(),
        start: message_of(extent.start),
        applied: message_of(extent.applied),
        last: message_of(extent.last),
        membership: binary(encode_membership(&status.membership)),
        record: String::from_utf8_lossy(&node.announced_record().encode()).into_owned(),
    }))
}

fn send(server: &Server, peer: &str, request: &Request) -> Result<Option<Answer>, String> {
    let timeout = Duration::from_secs(match request.step {
        Step::Greet => 2,
        // A member that takes longer is given up.
        Step::Report | Step::Offer { .. } | Step::Withdraw { .. } | Step::Confirm { .. } => 5,
        Step::Entries { .. } => 60,
        // The founder may have to copy a long log.
        Step::Found { .. } => 3_600,
    });
    let node = server.database.node();
    let reply = node.ask_peer_if_up(peer, REQUEST, &encode(request)?, timeout)?;
    let reply = reply.map(|reply| decode::<Reply>(&reply)).transpose()?;
    Ok(reply.map(|reply| reply.answer))
}

pub(super) fn position_of(position: Position) -> LogPosition {
    LogPosition {
        index: LogIndex(position.index),
        term: Term(position.term),
    }
}

pub(super) fn message_of(position: LogPosition) -> Position {
    Position {
        index: position.index.0,
        term: position.term.0,
    }
}

fn binary(bytes: Vec<u8>) -> Binary {
    let subtype = BinarySubtype::Generic;
    Binary { subtype, bytes }
}
