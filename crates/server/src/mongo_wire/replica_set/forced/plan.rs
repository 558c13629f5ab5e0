//! Checks a forced configuration against the survivors, and derives the new cluster from it.

use std::collections::{BTreeMap, BTreeSet};

use database::topology::{membership_version, set_version};
use node::recovery::new_history::first_term;
use node::{MemberContext, Membership, NodeId, NodeStatus, Term, configured_record};
use platform::{Entropy, OsEntropy};
use server_messages::forced;
use server_messages::invitation::State;

use super::survey::{Survey, Survivor};
use crate::failure::{Code, Failure};
use crate::mongo_wire::replica_set::changes::refused;
use crate::mongo_wire::replica_set::config::SetConfig;
use crate::mongo_wire::replica_set::parse::{Proposal, validate};
use crate::mongo_wire::replica_set::reconfigure::{
    Action, NOT_LISTED, Seat, check_seats, not_found, require_default_mode,
};
use crate::mongo_wire::server::Server;

pub(super) const ACTION: Action = Action::Reconfigure { force: true };
/// The lost members may have shown drivers later versions. mongod adds at least as much.
const VERSIONS_SKIPPED: i32 = 10_000;

/// The new cluster, as its founder writes it.
pub(super) struct Plan {
    pub cluster_id: [u8; 16],
    pub term: Term,
    /// The founder is the only voter. The other hosts are learners until they have caught up.
    pub membership: Membership,
    /// The new identities of the other listed survivors, by their old ids.
    pub seats: BTreeMap<NodeId, forced::Seat>,
}

/// Identifies the configuration's hosts, and checks that a majority of its voters is running.
pub(super) async fn seats<'a>(
    server: &Server,
    survey: &Survey,
    config: &'a SetConfig,
) -> Result<Vec<Seat<'a>>, Failure> {
    let status = &survey.status;
    let current = SetConfig::current(server, status);
    validate(config, &current).map_err(refused)?;
    require_default_mode(server, config, &current)?;
    let mut seats = Vec::new();
    for member in &config.members {
        let seat = Seat::find(server, ACTION, status, config, member).await?;
        if seat
            .candidate()
            .is_some_and(|it| it.description.state != State::Empty)
        {
            let reason = "it was removed from the set; restart it with an empty data directory";
            return Err(not_found(&member.host, reason));
        }
        seats.push(seat);
    }
    if seats.iter().all(|seat| seat.member() != Some(status.id)) {
        return Err(Failure::new(Code::NodeNotFound, NOT_LISTED));
    }
    // mongod would store such a configuration and elect no primary. Here it would give up the
    // absent members, which the client has not asked for.
    let voters = seats.iter().filter(|seat| seat.config.votes);
    let is_absent =
        |seat: &&Seat<'_>| survivor(survey, seat).is_none() && seat.candidate().is_none();
    let absent: Vec<&str> = voters
        .clone()
        .filter(is_absent)
        .map(|it| &*it.config.host)
        .collect();
    if absent.len() * 2 >= voters.count() {
        return Err(refused(format!(
            "the new configuration would have no majority either; remove the lost members from it \
             ({})",
            absent.join(", ")
        )));
    }
    Ok(seats)
}

/// The survivor that continues on its own directory: this member if it can be the primary and the
/// best log reaches back to its state, and otherwise the electable one with the best log.
pub(super) fn founder<'a>(survey: &'a Survey, seats: &[Seat<'_>]) -> Result<&'a Survivor, Failure> {
    let electable = seats.iter().filter(|seat| seat.config.priority > 0.0);
    let electable = electable.filter_map(|seat| survivor(survey, seat));
    let best = survey.best();
    let founder = electable.max_by_key(|it| {
        let can_copy = best.log.start.index <= it.log.applied.index;
        let is_own = it.peer.is_none();
        (is_own && can_copy, it.id == best.id, it.log_rank(), is_own)
    });
    founder.ok_or_else(|| {
        refused(
            "the new configuration must give a surviving data-bearing member a priority above 0",
        )
    })
}

impl Plan {
    /// The plan with this member as the founder.
    pub fn new(
        server: &Server,
        survey: &Survey,
        proposal: &Proposal,
        seats: &[Seat<'_>],
    ) -> Result<Plan, Failure> {
        let old = &survey.status;
        check_seats(server, ACTION, old, seats)?;
        let version = proposal.version.unwrap_or(0).max(set_version(old));
        let version = version.checked_add(VERSIONS_SKIPPED).ok_or_else(|| {
            let most = i32::MAX - VERSIONS_SKIPPED;
            Failure::new(Code::BadValue, format!("version must be at most {most}"))
        })?;
        let mut unused_ids = (survey.next_node_id()..).map(NodeId);
        let mut new = NodeStatus {
            term: first_term(old.term, database::wall_ms()),
            membership: Membership {
                members: BTreeMap::new(),
                voters: BTreeSet::from([old.id]),
                outgoing: None,
                next_node_id: survey.next_node_id() + seats.len() as u64 - 1,
            },
            ..old.clone()
        };
        let version_offset = i64::from(version) - membership_version(&new);
        let mut joining = BTreeMap::new();
        for (position, seat) in (0..).zip(seats) {
            let (mut id, mut record) = (old.id, record_of(survey, seat));
            if seat.member() != Some(old.id) {
                id = unused_ids.next().expect("the range is endless");
                OsEntropy.fill(&mut record.directory);
                let (member, directory) = (id.0, record.directory);
                let identity = forced::Seat { member, directory };
                joining.extend(survivor(survey, seat).map(|it| (it.id, identity)));
            }
            let configured = seat.configured(&proposal.config, position, version_offset);
            let member = configured_record(&record.encode(), &configured, !seat.config.votes);
            new.membership.members.insert(id, member);
        }
        Ok(Plan {
            cluster_id: successor_id(old.cluster_id),
            term: new.term,
            membership: new.membership,
            seats: joining,
        })
    }
}

fn survivor<'a>(survey: &'a Survey, seat: &Seat<'_>) -> Option<&'a Survivor> {
    survey.survivors.get(&seat.member()?)
}

/// A lost member's record keeps its addresses, so that an emptied directory there replaces it. A
/// new host gets a placeholder, which `maintenance` replaces.
fn record_of(survey: &Survey, seat: &Seat<'_>) -> MemberContext {
    let announced = survivor(survey, seat).map(|it| it.record.clone());
    let stored = || survey.status.member(seat.member()?);
    announced.or_else(stored).unwrap_or_else(|| MemberContext {
        feature_level: survey.status.feature_level,
        witness: seat.config.witness,
        ..MemberContext::default()
    })
}

/// Another cluster id with the same `replicaSetId`, which is its first 12 bytes. As in mongod, a
/// configuration that a client has read before then stays valid.
fn successor_id(old: [u8; 16]) -> [u8; 16] {
    let mut new = old;
    while new == old {
        OsEntropy.fill(&mut new[12..]);
    }
    new
}
