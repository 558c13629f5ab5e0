//! The background work that mongod does through its heartbeats, and the mongod log lines that tools
//! wait for.
//!
//! A configuration names members by their client addresses. While a member is disconnected, a task
//! looks for it at that address: its peer port may have changed, its join may have been
//! interrupted, or it may have started with an empty directory. In the last two cases the leader
//! invites it.

use std::collections::BTreeMap;
use std::sync::{Arc, Once};
use std::time::Duration;

use database::topology::Kind;
use node::{
    Configured, DEFAULT_PRIORITY, MemberContext, MembershipChange, NodeId, Notice, Part, Severity,
    configured_record,
};

use super::changes::{change_members, settled};
use super::config::is_placeholder;
use super::discovery::{discover, host_name};
use super::has_repl_set_option;
use super::invitation::{Candidate, Standing};
use crate::mongo_wire::server::Server;

const SEARCH_PERIOD: Duration = Duration::from_secs(1);
/// The ids of mongod's log messages for state transitions.
const STATE_TRANSITION: i32 = 21358;
const PRIMARY_COMPLETE: i32 = 21331;
const NO_CONFIG: i32 = 21313;
const CONFIG_IN_USE: i32 = 21392;

/// Warns once if a replica set configuration overrides flags that this member was started with.
pub(crate) fn warn_of_overridden_flags(server: &Server) {
    let node = server.database.node();
    let has_flags = has_overridable_flags(node.announced_record());
    let (notices, warned) = (server.diagnostics.notices.clone(), Once::new());
    node.on_change(Box::new(move |status| {
        let own = || status.member(status.id);
        if has_flags && own().is_some_and(|own| own.configured.is_some()) {
            let sentence = "the replica set configuration overrides --priority, --hidden, --tag and \
                            --write-concern-mode; change them with rs.reconfig()";
            warned.call_once(|| notices.warn(Part::Replication, sentence));
        }
    }));
}

/// A witness has priority 0 without any flag.
fn has_overridable_flags(flags: &MemberContext) -> bool {
    (flags.priority != DEFAULT_PRIORITY && !flags.witness)
        || !flags.tags.is_empty()
        || flags.write_concern_modes.iter().next().is_some()
}

/// Looks for disconnected members until the task is dropped.
pub(crate) async fn find_members(server: Arc<Server>) {
    let mut reported = BTreeMap::new();
    loop {
        tokio::time::sleep(SEARCH_PERIOD).await;
        let status = server.database.status();
        let health = server.database.node().peer_health();
        let is_disconnected = |id: &NodeId| {
            is_placeholder(&status, *id) || health.get(id).is_some_and(|peer| !peer.connected)
        };
        reported.retain(|id, _| is_disconnected(id));
        let is_mongod = has_repl_set_option(&server);
        for (id, member) in status.members().filter(|(id, _)| is_disconnected(id)) {
            let has_host = member.configured.is_some_and(|it| it.host.is_some());
            if status.removed || !(is_mongod || has_host) {
                continue;
            }
            let host = &member.addresses.client;
            if let Err(reason) = find_member(&server, id, host).await
                && reported.insert(id, reason.clone()).as_ref() != Some(&reason)
            {
                let sentence = format!("{host} cannot join the replica set: {reason}");
                server.diagnostics.notices.warn(Part::Replication, sentence);
            }
        }
    }
}

/// Looks for member `id` at `host`, and reconnects or invites it. A member that is down is not an
/// error here, because the node already reports it.
async fn find_member(server: &Server, id: NodeId, host: &str) -> Result<(), String> {
    let Ok(found) = discover(server, host).await else {
        return Ok(());
    };
    // Lock before querying the candidate, so that its answer cannot predate an invitation that a
    // concurrent command sends.
    let _turn = server.reconfiguring.lock().await;
    let candidate = Candidate::find(server, &found).await?;
    let status = settled(server).await;
    let standing = candidate.standing(server, status.as_ref().unwrap_or(&server.database.status()));
    let status = match (standing, status) {
        (Standing::Member(member), Ok(status)) if is_placeholder(&status, id) => {
            return Err(format!("it is member {member} under another name"));
        }
        (Standing::Member(member), _) => {
            server.database.node().introduce(member, candidate.peer);
            return Ok(());
        }
        (Standing::Refused(reason), Ok(_)) => return Err(reason),
        (Standing::Joinable, Ok(status)) => status,
        _ => return Ok(()),
    };
    let health = server.database.node().peer_health();
    let is_connected = health.get(&id).is_some_and(|it| it.connected);
    let member = status.member(id).filter(|it| it.addresses.client == host);
    let Some(configured) = member
        .and_then(|it| it.configured)
        .filter(|_| !is_connected)
    else {
        return Ok(());
    };
    let own = status.member(status.id).unwrap_or_default();
    candidate.reaches(server, &own.addresses.peer).await?;
    let configured = Configured {
        host: Some(host.to_owned()),
        peer_host: Some(host_name(&candidate.peer).to_owned()),
        ..configured
    };
    let non_voting = status.is_non_voting(id);
    let witness = status.is_witness(id);
    let record = configured_record(&candidate.record(witness), &configured, non_voting);
    let successor = NodeId(status.membership.next_node_id);
    let change = MembershipChange::Replace {
        id: successor,
        context: record.context,
        priority: record.priority,
        witness,
        removes: id,
    };
    let replaced = change_members(server, change).await;
    replaced.map_err(|failure| failure.message)?;
    candidate.invite(server, successor, witness).await
}

/// Logs changes of the member state with mongod's ids and texts, until the task is dropped.
pub(crate) async fn log_transitions(server: Arc<Server>) {
    if !has_repl_set_option(&server) {
        return;
    }
    let log = &server.diagnostics.log;
    let line = |text| Notice::new(Severity::Info, Part::Replication, text);
    let mut views = server.database.topology().subscribe();
    if server.database.topology().is_uninitiated() {
        // Meteor initiates the set only after this line.
        let text = "Did not find local replica set configuration document at startup";
        log.write_event(NO_CONFIG, &line(text));
    }
    let mut old = "STARTUP";
    loop {
        let kind = views.borrow_and_update().kind;
        let new = match kind {
            Kind::Primary => "PRIMARY",
            Kind::Secondary => "SECONDARY",
            Kind::Witness => "ARBITER",
            Kind::Recovering | Kind::Maintenance => "RECOVERING",
            Kind::Learner => "STARTUP2",
            Kind::Outside | Kind::Uninitiated => "STARTUP",
            Kind::Removed => "REMOVED",
        };
        if new != old {
            if old == "STARTUP" {
                log.write_event(CONFIG_IN_USE, &line("New replica set config in use"));
            }
            let transition = line("Replica set state transition");
            log.write_event(
                STATE_TRANSITION,
                &transition.with("newState", new).with("oldState", old),
            );
            if kind == Kind::Primary {
                let text = "Transition to primary complete; database writes are now permitted";
                log.write_event(PRIMARY_COMPLETE, &line(text));
            }
            old = new;
        }
        if views.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_priority_of_a_witness_is_not_a_flag() {
        let passive = MemberContext {
            priority: 0,
            ..MemberContext::default()
        };
        assert!(has_overridable_flags(&passive));
        let witness = MemberContext::decode(&node::witness_record(&passive.encode()));
        assert!(!has_overridable_flags(&witness));
    }
}
