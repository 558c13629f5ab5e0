//! Membership changes for `cstore member`: `cstoreRemoveMembers {members}`,
//! `cstorePromoteMember {member}`, `cstoreDemoteMember {member}`,
//! `cstoreTransferLeadership {from, to}`.
//!
//! Only the leader runs these commands; other members return a not-primary error. They are
//! idempotent, so a client may retry after a lost reply, and should retry after
//! `ExceededTimeLimit`. A leader that is to be removed or demoted first transfers leadership, and
//! leaves the change to its successor. A repeated change increments the configuration's version
//! again, because the first attempt may have failed just before that step.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::raw::RawBsonRef;
use database::{Acknowledgement, values};
use document::raw::DocumentWriter;
use node::{
    FEATURE_LEVEL_NON_VOTING, MemberContext, MembershipChange, MembershipRefusal, NodeId,
    NodeStatus, RoleName,
};
use tokio::time::timeout;

use super::{Command, CommandFuture};
use crate::diagnostics::cluster_status;
use crate::failure::Failure;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::replica_set::changes::{
    ANSWER_TIMEOUT, WITNESS_MAJORITY, change_members, confirm, explain, increment_config_version,
    leading, refused, require_member, settled, under_way,
};
use crate::mongo_wire::replica_set::has_successor;
use crate::mongo_wire::server::Server;
use crate::request::Fields;
use crate::security::{Needs, actions};

/// Maximum number of members in one command.
const NAMED_MAX: usize = 64;
const NO_SUCCESSOR: &str =
    "no member has taken over yet: one must be reachable and caught up with the leader";

pub(super) static REMOVE: Command = Command {
    fields: Some(Fields {
        known: &["members"],
        refused: &[],
    }),
    admin_only: true,
    is_audited: true,
    ..Command::new(
        "cstoreRemoveMembers",
        "remove members from the cluster",
        Needs::Cluster(actions!("replSetConfigure")),
        run_remove,
    )
};

pub(super) static PROMOTE: Command = Command {
    fields: Some(Fields {
        known: &["member"],
        refused: &[],
    }),
    admin_only: true,
    is_audited: true,
    ..Command::new(
        "cstorePromoteMember",
        "promote a learner to voter",
        Needs::Cluster(actions!("replSetConfigure")),
        run_promote,
    )
};

pub(super) static DEMOTE: Command = Command {
    fields: Some(Fields {
        known: &["member"],
        refused: &[],
    }),
    admin_only: true,
    is_audited: true,
    ..Command::new(
        "cstoreDemoteMember",
        "make a member permanently non-voting",
        Needs::Cluster(actions!("replSetConfigure")),
        run_demote,
    )
};

pub(super) static TRANSFER: Command = Command {
    fields: Some(Fields {
        known: &["from", "to"],
        refused: &[],
    }),
    admin_only: true,
    is_audited: true,
    ..Command::new(
        "cstoreTransferLeadership",
        "transfer leadership to another member",
        Needs::Cluster(actions!("replSetStateChange")),
        run_transfer,
    )
};

fn run_remove<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let server = invocation.server;
        let named = named(invocation)?;
        let _turn = server.reconfiguring.lock().await;
        let status = settled(server).await?;
        let (remove, gone): (BTreeSet<NodeId>, BTreeSet<NodeId>) = named
            .into_iter()
            .partition(|id| status.membership.members.contains_key(id));
        require_assigned_ids(&status, &gone)?;
        require_default_mode(server, &status, &remove)?;
        let mut fields = DocumentWriter::new();
        if let Some(first) = remove.first() {
            if remove.contains(&status.id) {
                transfer_to_remaining_voter(server, &status, &remove).await?;
                // The client retries on the successor, which removes this member.
                return Err(database::ErrorKind::NotLeader.into());
            }
            let change = match remove.len() {
                1 => MembershipChange::Remove(*first),
                _ => MembershipChange::Reconfigure {
                    promote: BTreeSet::new(),
                    remove: remove.clone(),
                },
            };
            fields.i64("index", number(change_members(server, change).await?));
        }
        increment_config_version(server).await?;
        put_ids(&mut fields, "removed", &remove);
        put_ids(&mut fields, "gone", &gone);
        Ok(fields.into())
    })
}

fn run_promote<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let server = invocation.server;
        let id = one(invocation, "member")?.ok_or_else(|| invocation.request.missing("member"))?;
        let _turn = server.reconfiguring.lock().await;
        let status = settled(server).await?;
        require_member(&status, id)?;
        let already = status.membership.voters.contains(&id);
        let mut fields = DocumentWriter::new();
        if already {
            confirm(server, &status).await?;
        } else {
            let change = MembershipChange::Promote(id);
            fields.i64("index", number(change_members(server, change).await?));
        }
        increment_config_version(server).await?;
        fields.bool("already", already);
        Ok(fields.into())
    })
}

fn run_demote<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let server = invocation.server;
        let id = one(invocation, "member")?.ok_or_else(|| invocation.request.missing("member"))?;
        let _turn = server.reconfiguring.lock().await;
        let status = settled(server).await?;
        let unknown = || explain(server, MembershipRefusal::UnknownMember(id));
        let change = status.demotion(id).ok_or_else(unknown)?;
        if status.is_witness(id) {
            return Err(refused(format!(
                "member {0} is a witness, which always votes; run `cstore member remove {0}`",
                id.0
            )));
        }
        // Checked early, so that leadership does not move for a demotion that would be rejected.
        let too_old = |(_, it): &(_, MemberContext)| it.feature_level < FEATURE_LEVEL_NON_VOTING;
        if let Some((NodeId(old), member)) = status.members().find(too_old) {
            return Err(refused(format!(
                "non-voting members require feature level {FEATURE_LEVEL_NON_VOTING}, and member \
                 {old} is at level {}; upgrade it, or restart it without --hold-feature-level",
                member.feature_level
            )));
        }
        if id == status.id {
            if status.membership.voters.len() == 1 {
                return Err(refused(format!(
                    "member {} is the only voter and cannot be demoted; add another voter first",
                    id.0
                )));
            }
            transfer_to_remaining_voter(server, &status, &BTreeSet::from([id])).await?;
            // The client retries on the successor, which demotes this member.
            return Err(database::ErrorKind::NotLeader.into());
        }
        let already = status.is_non_voting(id);
        let mut fields = DocumentWriter::new();
        if already {
            confirm(server, &status).await?;
        } else {
            fields.i64("index", number(change_members(server, change).await?));
        }
        increment_config_version(server).await?;
        fields.bool("already", already);
        Ok(fields.into())
    })
}

fn run_transfer<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let server = invocation.server;
        let (from, to) = (one(invocation, "from")?, one(invocation, "to")?);
        let status = leading(server)?;
        let moved_already = to.is_none() && from.is_some_and(|from| from != status.id);
        if to == Some(status.id) || moved_already {
            confirm(server, &status).await?;
            return Ok(DocumentWriter::new().into());
        }
        match to {
            Some(to) => require_successor(&status, to)?,
            None if status.membership.data_voters().len() < 2 => {
                return Err(refused(
                    "there is no other voter with data to transfer leadership to; add one with `cstore member add`",
                ));
            }
            // The attempts would interrupt the writes that the witness keeps going.
            None if status.membership.has_witness() && !has_successor(server) => {
                return Err(under_way(NO_SUCCESSOR));
            }
            None => {}
        }
        hand_over(server, to).await?;
        Ok(DocumentWriter::new().into())
    })
}

/// The members named in the request.
fn named(invocation: &Invocation<'_>) -> Result<BTreeSet<NodeId>, Failure> {
    let missing = || invocation.request.missing("members");
    let value = invocation.request.field("members")?.ok_or_else(missing)?;
    let mut named = BTreeSet::new();
    for element in values::array("members", value)? {
        named.insert(id_of("members", element?)?);
    }
    if named.is_empty() || named.len() > NAMED_MAX {
        return Err(Failure::bad_value(format!(
            "members must name between 1 and {NAMED_MAX} members"
        )));
    }
    Ok(named)
}

fn one(invocation: &Invocation<'_>, field: &str) -> Result<Option<NodeId>, Failure> {
    let value = invocation.request.field(field)?;
    value.map(|value| id_of(field, value)).transpose()
}

fn id_of(field: &str, value: RawBsonRef<'_>) -> Result<NodeId, Failure> {
    Ok(NodeId(values::count(field, value)?))
}

/// Rejects ids that were never assigned. Removing a former member again is not an error.
fn require_assigned_ids(status: &NodeStatus, gone: &BTreeSet<NodeId>) -> Result<(), Failure> {
    let never = |id: &&NodeId| id.0 >= status.membership.next_node_id || id.0 == 0;
    match gone.iter().find(never) {
        Some(id) => require_member(status, *id),
        None => Ok(()),
    }
}

/// Rejects removing the last members that define the mode named by the default write concern,
/// because every write would then report an error.
fn require_default_mode(
    server: &Server,
    status: &NodeStatus,
    remove: &BTreeSet<NodeId>,
) -> Result<(), Failure> {
    let (defaults, _) = server.concern_defaults.current(&server.database)?;
    let Some(Acknowledgement::Tagged(name)) = defaults.write.as_ref().map(|it| &it.meant.w) else {
        return Ok(());
    };
    let definers = status
        .members()
        .filter(|(_, it)| it.write_concern_modes.get(name).is_some());
    let definers: BTreeSet<NodeId> = definers.map(|(id, _)| id).collect();
    if definers.is_empty() || !definers.is_subset(remove) {
        return Ok(());
    }
    Err(refused(format!(
        "no remaining member defines the default write concern {name:?}; restart one with \
         --write-concern-mode, or change the default with setDefaultRWConcern"
    )))
}

fn require_successor(status: &NodeStatus, to: NodeId) -> Result<(), Failure> {
    require_member(status, to)?;
    if status.is_witness(to) {
        return Err(refused(format!(
            "member {} is a witness, which has no data and cannot become leader",
            to.0
        )));
    }
    if status.is_non_voting(to) {
        return Err(refused(format!(
            "member {0} is non-voting and cannot become leader; run `cstore member promote {0}` first",
            to.0
        )));
    }
    if !status.membership.voters.contains(&to) {
        return Err(refused(format!(
            "member {} is not a voter yet: it is still catching up; see `cstore status`",
            to.0
        )));
    }
    if status.membership.members[&to].priority == 0 {
        return Err(refused(format!(
            "member {} has election priority 0 and cannot become leader; restart it with a higher --priority, and without --hidden",
            to.0
        )));
    }
    Ok(())
}

/// Transfers leadership to one of the remaining voters.
async fn transfer_to_remaining_voter(
    server: &Arc<Server>,
    status: &NodeStatus,
    remove: &BTreeSet<NodeId>,
) -> Result<(), Failure> {
    let membership = &status.membership;
    let remaining = membership.voters.difference(remove);
    if remaining
        .clone()
        .filter(|id| status.is_witness(**id))
        .count()
        > remaining.count() / 2
    {
        return Err(refused(WITNESS_MAJORITY));
    }
    let stays = |id: &u64| {
        let id = NodeId(*id);
        membership.voters.contains(&id)
            && !remove.contains(&id)
            && membership.members[&id].priority > 0
    };
    let reports = cluster_status::collect(&server.diagnostics).await;
    let successor = reports
        .iter()
        .filter(|report| report.reachable && stays(&report.id))
        .max_by_key(|report| {
            let priority = membership.members[&NodeId(report.id)].priority;
            (priority, report.durable_index)
        });
    let remaining = reports
        .iter()
        .filter(|it| it.voter && !remove.contains(&NodeId(it.id)));
    let needed = remaining.clone().count() / 2 + 1;
    let reachable = remaining.filter(|report| report.reachable).count();
    match successor {
        // The successor would reject the change, so the transfer would be pointless.
        Some(_) if reachable < needed => Err(explain(
            server,
            MembershipRefusal::WouldLoseQuorum { reachable, needed },
        )),
        Some(successor) => hand_over(server, Some(NodeId(successor.id))).await,
        None if membership.voters.iter().all(|id| remove.contains(id)) => {
            Err(explain(server, MembershipRefusal::LastVoter(status.id)))
        }
        None if reachable > 0 && !membership.voters.iter().any(|id| stays(&id.0)) => {
            Err(explain(server, MembershipRefusal::NobodyCampaigns))
        }
        None => Err(refused(format!(
            "member {} is the leader and no remaining voter is reachable to take over; start one of them first",
            status.id.0
        ))),
    }
}

async fn hand_over(server: &Server, to: Option<NodeId>) -> Result<(), Failure> {
    let mut views = server.database.topology().subscribe();
    views.borrow_and_update();
    server.database.node().transfer_leadership_to(to);
    let moved = async {
        loop {
            let status = server.database.status();
            if status.role != RoleName::Leader && status.leader.is_some() {
                return;
            }
            // The channel closes only with the server, which outlives its commands.
            if views.changed().await.is_err() {
                return;
            }
            if views.borrow_and_update().is_primary() {
                // The transfer timed out, and this member is still the leader.
                server.database.node().transfer_leadership_to(to);
            }
        }
    };
    match (timeout(ANSWER_TIMEOUT, moved).await, to) {
        (Ok(()), _) => Ok(()),
        (Err(_), Some(to)) => Err(under_way(format!(
            "member {} has not taken over yet: it must be reachable and caught up with the leader",
            to.0
        ))),
        (Err(_), None) => Err(under_way(NO_SUCCESSOR)),
    }
}

fn put_ids(fields: &mut DocumentWriter, name: &str, ids: &BTreeSet<NodeId>) {
    fields.open_array(name);
    for id in ids {
        fields.push_i64(number(id.0));
    }
    fields.close();
}

fn number(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
