//! Membership changes on the leader, and the errors for rejected ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use database::read_point;
use node::{
    Configured, Member, MembershipChange, MembershipOutcome, MembershipRefusal, NodeId, NodeStatus,
    VOTERS_MAX, configured_record,
};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use crate::failure::{Code, Failure};
use crate::mongo_wire::server::Server;

/// How long a command waits for its change before it reports that the change is in progress and
/// should be retried. This lets the client detect a partitioned leader quickly.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The reason for rejecting a change after which witnesses could commit without a data member.
pub(crate) const WITNESS_MAJORITY: &str = "witnesses (arbiters) alone would form a majority of the \
    voters; add a data member or remove a witness first";
const RETRY_PERIOD: Duration = Duration::from_millis(20);

/// This member's status, if it is the leader and accepts writes.
pub(crate) fn leading(server: &Server) -> Result<Arc<NodeStatus>, Failure> {
    let status = server.database.status();
    match status.writable {
        true => Ok(status),
        false => Err(database::ErrorKind::NotLeader.into()),
    }
}

/// Waits until no membership change is in progress, and returns the leader's status. An earlier
/// status could include an uncommitted change, which may still be lost.
pub(crate) async fn settled(server: &Server) -> Result<Arc<NodeStatus>, Failure> {
    let give_up = Instant::now() + ANSWER_TIMEOUT;
    loop {
        let status = leading(server)?;
        if status.settled {
            return Ok(status);
        }
        if Instant::now() >= give_up {
            return Err(under_way(
                "a membership change is still in progress, probably because a majority is unreachable",
            ));
        }
        sleep(RETRY_PERIOD).await;
    }
}

/// Confirms with a majority that this member was still the leader when it took `status`. Needed by
/// a command that finds nothing to change, and so has no commit to prove its leadership.
pub(crate) async fn confirm(server: &Server, status: &NodeStatus) -> Result<(), Failure> {
    read_point::leader_snapshot(&server.database).await?;
    if server.database.status().term == status.term {
        Ok(())
    } else {
        Err(database::ErrorKind::NotLeader.into())
    }
}

pub(crate) fn under_way(text: impl Into<String>) -> Failure {
    Failure::new(Code::ExceededTimeLimit, text)
}

pub(crate) fn require_member(status: &NodeStatus, id: NodeId) -> Result<(), Failure> {
    if status.membership.members.contains_key(&id) {
        return Ok(());
    }
    let all = status.membership.members.keys();
    let all: Vec<String> = all.map(|id| id.0.to_string()).collect();
    Err(Failure::new(
        Code::NodeNotFound,
        format!(
            "there is no member {}; the members are {}",
            id.0,
            all.join(", ")
        ),
    ))
}

/// Makes a membership change, and returns the log index at which it was applied.
pub(crate) async fn change_members(
    server: &Server,
    change: MembershipChange,
) -> Result<u64, Failure> {
    let leaving = match &change {
        MembershipChange::Remove(id) => BTreeSet::from([*id]),
        MembershipChange::Reconfigure { remove, .. } => remove.clone(),
        _ => BTreeSet::new(),
    };
    if successors(server, &server.database.status(), &leaving).is_some()
        && let Some(members) = successors(server, &*settled(server).await?, &leaving)
    {
        let learners = BTreeMap::new();
        propose(server, MembershipChange::Update { members, learners }).await?;
    }
    propose(server, change).await
}

/// New member records that hand the replica set configuration, as `replSetGetConfig` shows it, to
/// the remaining members; `None` unless all members that store it are `leaving`. Members added with
/// `--join` store no configuration, so the set would otherwise lose its settings and its version
/// would decrease.
fn successors(
    server: &Server,
    status: &NodeStatus,
    leaving: &BTreeSet<NodeId>,
) -> Option<BTreeMap<NodeId, Member>> {
    let set = status.members().find_map(|(_, it)| it.configured)?;
    let mut records = BTreeMap::new();
    for (position, (id, shown)) in (0..).zip(super::config::members(server, status)) {
        if leaving.contains(&id) {
            continue;
        }
        let member = status.member(id).filter(|it| it.configured.is_none())?;
        let configured = Configured {
            id: shown.id,
            position,
            host: None,
            peer_host: None,
            priority: member.priority.to_string(),
            election_priority: member.priority,
            hidden: member.hidden,
            tags: member.tags,
            write_concern_modes: status.write_concern_modes(),
            settings: set.settings.clone(),
            version_offset: set.version_offset,
        };
        let old = &status.membership.members[&id];
        let mut new = configured_record(&old.context, &configured, member.non_voting);
        new.priority = old.priority;
        records.insert(id, new);
    }
    (!records.is_empty()).then_some(records)
}

async fn propose(server: &Server, change: MembershipChange) -> Result<u64, Failure> {
    let give_up = Instant::now() + ANSWER_TIMEOUT;
    loop {
        let (sender, receiver) = oneshot::channel();
        let asked_in = server.database.view();
        server.database.node().change_membership(
            change.clone(),
            Box::new(move |outcome| {
                // The caller may have timed out.
                let _ = sender.send(outcome);
            }),
        );
        let Ok(outcome) = timeout_at(give_up, receiver).await else {
            return Err(under_way(
                "the change is in the leader's log and a majority has not confirmed it yet",
            ));
        };
        match outcome.unwrap_or(MembershipOutcome::Stopping) {
            MembershipOutcome::Applied { index } => return Ok(index),
            MembershipOutcome::Refused(
                MembershipRefusal::ChangeInProgress | MembershipRefusal::LeaderNotReady,
            ) if Instant::now() < give_up => sleep(RETRY_PERIOD).await,
            MembershipOutcome::Refused(
                refusal @ (MembershipRefusal::ChangeInProgress | MembershipRefusal::LeaderNotReady),
            ) => return Err(under_way(refusal.to_string())),
            MembershipOutcome::Refused(refusal) => return Err(explain(server, refusal)),
            MembershipOutcome::NotLeader { .. } => {
                server.database.topology().settle(&asked_in).await;
                return Err(database::ErrorKind::NotLeader.into());
            }
            MembershipOutcome::Unknown => {
                server.database.topology().settle(&asked_in).await;
                return Err(database::ErrorKind::OutcomeUnknown.into());
            }
            MembershipOutcome::TooOld {
                member,
                level,
                needed,
            } => {
                return Err(refused(format!(
                    "member {} runs a version that cannot read this change (feature level {level}, {needed} is \
                     needed); upgrade every member first, or change one member at a time",
                    member.0
                )));
            }
            MembershipOutcome::Stopping => return Err(database::ErrorKind::ShuttingDown.into()),
        }
    }
}

/// Increments the version of the replica set configuration, if there is one, so that a
/// `replSetReconfig` based on the earlier configuration fails. The caller must hold
/// [`Server::reconfiguring`].
pub(crate) async fn increment_config_version(server: &Server) -> Result<(), Failure> {
    let is_configured = |status: &NodeStatus| status.members().any(|it| it.1.configured.is_some());
    if !is_configured(&server.database.status()) {
        return Ok(());
    }
    let status = settled(server).await?;
    let raised = status.members().filter_map(|(id, member)| {
        let mut configured = member.configured?;
        configured.version_offset += 1;
        let old = &status.membership.members[&id];
        let mut new = configured_record(&old.context, &configured, member.non_voting);
        new.priority = old.priority;
        Some((id, new))
    });
    let (members, learners) = (raised.collect(), BTreeMap::new());
    change_members(server, MembershipChange::Update { members, learners }).await?;
    Ok(())
}

/// An error that gives the reason for a rejected change, and the remedy.
pub(crate) fn explain(server: &Server, refusal: MembershipRefusal) -> Failure {
    let text = match refusal {
        MembershipRefusal::UnknownMember(id) => {
            return require_member(&server.database.status(), id)
                .err()
                .unwrap_or_else(|| refused(format!("there is no member {}", id.0)));
        }
        MembershipRefusal::LastVoter(id) => format!(
            "member {} is the last voter and cannot be removed. To discard the cluster, stop its \
             process and delete its data directory",
            id.0
        ),
        MembershipRefusal::TooManyVoters => format!(
            "the cluster already has the maximum of {VOTERS_MAX} voters; remove or demote one first (`cstore member remove`, `cstore member demote`)"
        ),
        MembershipRefusal::Unreachable(id) => format!(
            "member {} is unreachable and cannot be promoted; start it first",
            id.0
        ),
        MembershipRefusal::NotCaughtUp(id) if server.database.status().is_non_voting(id) => {
            format!(
                "member {} is too far behind to vote; retry when `cstore status` shows that it has \
                 caught up",
                id.0
            )
        }
        MembershipRefusal::NotCaughtUp(id) => format!(
            "member {} is still catching up and cannot vote yet; it will be promoted \
             automatically, and `cstore status` shows its progress",
            id.0
        ),
        MembershipRefusal::WouldLoseQuorum { reachable, needed } => format!(
            "the cluster would lose its quorum: {needed} of the remaining voters are required and \
             only {reachable} can be reached. Restart or remove the unreachable members first"
        ),
        MembershipRefusal::WitnessMajority => WITNESS_MAJORITY.to_owned(),
        MembershipRefusal::NobodyCampaigns => {
            "every remaining voter has election priority 0, so no leader could be elected; \
             restart one with a higher --priority first"
                .to_owned()
        }
        other => other.to_string(),
    };
    refused(text)
}

pub(crate) fn refused(text: impl Into<String>) -> Failure {
    Failure::new(Code::NewReplicaSetConfigurationIncompatible, text)
}
