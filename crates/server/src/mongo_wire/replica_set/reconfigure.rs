//! Carries out `replSetInitiate` and `replSetReconfig` on the leader.
//!
//! Every new host and the remaining quorum are checked before anything changes. Then members are
//! removed and demoted, and one log entry stores the configuration and its version and adds the new
//! members as learners. A command that fails before that entry can be repeated; after it, `maintenance`
//! finishes the joins.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use database::Acknowledgement;
use database::topology::{membership_version, set_version};
use node::{
    Configured, FEATURE_LEVEL_CONFIGURATION, FEATURE_LEVEL_WITNESS, MemberContext,
    MembershipChange, MembershipRefusal, NodeId, NodeStatus, Part, configured_record,
};
use platform::{Entropy, OsEntropy};
use tokio::time::{Instant, sleep};

use super::changes::{WITNESS_MAJORITY, change_members, explain, refused, settled};
use super::config::{self, MemberConfig, SetConfig};
use super::discovery::{self, DiscoveryError, discover, host_name};
use super::has_repl_set_option;
use super::invitation::{Candidate, Standing};
use super::parse::{Proposal, invalid, validate};
use crate::failure::{Code, Failure};
use crate::mongo_wire::server::Server;
use crate::request::bounded_name;

/// How long a command waits for a host that is starting, or that is being initiated concurrently.
pub(super) const BUSY_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest pause between two attempts. Pauses are random, so that one of several concurrent
/// `replSetInitiate` commands wins.
pub(super) const BUSY_PAUSE_MS_MAX: u64 = 300;
/// How long the reply waits for new members to become voters, so that with little data a script
/// finds the set complete as soon as the command returns.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_PERIOD: Duration = Duration::from_millis(20);
pub(super) const NOT_LISTED: &str = "no host in the new configuration maps to this node";
const NOT_ELECTABLE: &str = "this node is not electable under the new configuration";

/// The command that proposes a configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// `pins_host` is false if the client gave no configuration. The only member's host is then not
    /// stored, and changes with its advertised address.
    Initiate { pins_host: bool },
    /// `force` waives the version check and allows new `_id`s. Without a majority, see `forced`.
    Reconfigure { force: bool },
}

/// One member of the new configuration.
pub(super) struct Seat<'a> {
    pub(super) config: &'a MemberConfig,
    occupant: Occupant,
    /// Overrides of the member's addresses; see [`Configured::host`] and [`Configured::peer_host`].
    host: Option<String>,
    peer_host: Option<String>,
}

enum Occupant {
    Member(NodeId),
    New(Candidate),
    /// A new host that is down; see [`config::is_placeholder`].
    Absent,
}

/// Makes `proposal` the set's configuration, retrying while a host is busy.
pub(crate) async fn run(
    server: &Server,
    action: Action,
    mut proposal: Proposal,
) -> Result<(), Failure> {
    action.prepare(server, &mut proposal)?;
    let give_up = Instant::now() + BUSY_TIMEOUT;
    loop {
        let outcome = attempt(server, action, &proposal).await;
        let is_busy = |failure: &Failure| failure.code == Code::ConflictingOperationInProgress;
        if !outcome.as_ref().is_err_and(is_busy) || Instant::now() >= give_up {
            return outcome;
        }
        let pause_ms = OsEntropy.next_u64() % BUSY_PAUSE_MS_MAX;
        sleep(Duration::from_millis(pause_ms)).await;
    }
}

/// Fails unless this member can be initiated.
pub(crate) fn require_uninitiated(server: &Server) -> Result<(), Failure> {
    if super::is_standalone(server) {
        return super::require_config(server);
    }
    if !server.database.topology().is_uninitiated() || *server.invited.borrow() {
        // Tools match this exact message, so it must not change.
        return Err(Failure::new(
            Code::AlreadyInitialized,
            "already initialized",
        ));
    }
    Ok(())
}

impl Action {
    /// mongod's error for a well-formed configuration that cannot be used.
    fn rejection(self, message: impl Into<String>) -> Failure {
        match self {
            Action::Initiate { .. } => invalid(message),
            Action::Reconfigure { .. } => refused(message),
        }
    }

    /// The error for a configuration under which this member could not be the primary.
    fn not_electable_error(self, code: Code, reason: &str) -> Failure {
        match self {
            Action::Initiate { .. } => invalid(format!("{reason}; initiate on another member")),
            Action::Reconfigure { .. } => {
                Failure::new(code, format!("{reason}; run rs.stepDown() first"))
            }
        }
    }

    /// Drops the settings that have their defaults, and checks that the proposal is for this set.
    pub(super) fn prepare(self, server: &Server, proposal: &mut Proposal) -> Result<(), Failure> {
        let defaults = config::default_settings(server);
        let settings = &mut proposal.config.settings;
        settings.retain(|name, value| !defaults.contains(&(name.as_str(), *value)));
        if proposal.name != server.settings.replica_set {
            return Err(invalid(format!(
                "the configuration is for the set {:?}, but this member was started for {:?}",
                bounded_name(&proposal.name),
                server.settings.replica_set
            )));
        }
        let own = config::replica_set_id(&server.database.status());
        if proposal.replica_set_id.is_some_and(|id| id != own) {
            return Err(self.rejection("replicaSetId cannot be set or changed; remove the field"));
        }
        Ok(())
    }

    /// The version of the new configuration.
    fn version(self, given: Option<i32>, current: i32) -> Result<i32, Failure> {
        match (self, given) {
            (Action::Initiate { .. }, None | Some(1)) => Ok(1),
            (Action::Initiate { .. }, Some(other)) => Err(invalid(format!(
                "the first configuration must have version 1, not {other}"
            ))),
            (Action::Reconfigure { .. }, Some(given)) if given > current => Ok(given),
            (Action::Reconfigure { force: true }, _) => Ok(current.saturating_add(1)),
            (Action::Reconfigure { .. }, Some(given)) => Err(refused(format!(
                "the new configuration's version, {given}, must be greater than {current}"
            ))),
            (Action::Reconfigure { .. }, None) => Err(invalid(
                "BSON field 'ReplSetConfig.version' is missing but a required field",
            )),
        }
    }
}

async fn attempt(server: &Server, action: Action, proposal: &Proposal) -> Result<(), Failure> {
    let config = &proposal.config;
    let turn = server.reconfiguring.lock().await;
    match action {
        Action::Initiate { .. } => require_uninitiated(server)?,
        Action::Reconfigure { force: false } => {}
        // A forced reconfiguration that changes nothing succeeds on any member, because
        // mongodb-memory-server sends one to an arbitrary member after a restart.
        Action::Reconfigure { .. }
            if *config == SetConfig::current(server, &server.database.status()) =>
        {
            return Ok(());
        }
        Action::Reconfigure { .. } => {}
    }
    let status = ready(server, action).await?;
    let version = action.version(proposal.version, set_version(&status))?;
    let current = SetConfig::current(server, &status);
    validate(config, &current).map_err(|reason| action.rejection(reason))?;
    require_default_mode(server, config, &current)?;
    let level = status.feature_level;
    if level < FEATURE_LEVEL_WITNESS && config.members.iter().any(|member| member.witness) {
        return Err(action.rejection(format!(
            "arbiters require feature level {FEATURE_LEVEL_WITNESS}, and the set is at level \
             {level}; upgrade every member, and restart any that has --hold-feature-level without it"
        )));
    }

    let mut seats = Vec::new();
    for member in &config.members {
        seats.push(Seat::find(server, action, &status, config, member).await?);
    }
    let own = check_seats(server, action, &status, &seats)?;
    seats[own].peer_host = own_peer_host(server, &status, &seats, own).await?;

    shrink(server, &status, &seats).await?;
    let joining = store(server, config, version, &seats).await?;
    drop(turn);
    warn_of_settings(server, config, &current);
    await_members(server, &joining, &seats).await;
    Ok(())
}

/// The leader's status once no membership change is in progress. Fails as "busy" on a member that
/// has just started, and has yet to elect itself and announce its feature level.
async fn ready(server: &Server, action: Action) -> Result<Arc<NodeStatus>, Failure> {
    let status = server.database.status();
    let is_announced = status
        .member(status.id)
        .is_some_and(|it| !it.addresses.peer.is_empty());
    let is_initiation = matches!(action, Action::Initiate { .. });
    if (status.writable && !is_announced) || (is_initiation && !status.writable) {
        return Err(busy("this member"));
    }
    let status = settled(server).await?;
    if status.feature_level < FEATURE_LEVEL_CONFIGURATION {
        return Err(action.rejection(format!(
            "a replica set configuration requires feature level {FEATURE_LEVEL_CONFIGURATION} on \
             every member; finish the upgrade, and restart without --hold-feature-level"
        )));
    }
    Ok(status)
}

/// Rejects a configuration that removes the mode named by the default write concern, because every
/// write would then report an error.
pub(super) fn require_default_mode(
    server: &Server,
    new: &SetConfig,
    old: &SetConfig,
) -> Result<(), Failure> {
    let (defaults, _) = server.concern_defaults.current(&server.database)?;
    if let Some(Acknowledgement::Tagged(name)) = defaults.write.as_ref().map(|it| &it.meant.w)
        && old.modes.get(name).is_some()
        && new.modes.get(name).is_none()
    {
        return Err(refused(format!(
            "the mode {name:?} is the default write concern; change that with setDefaultRWConcern"
        )));
    }
    Ok(())
}

impl<'a> Seat<'a> {
    /// Identifies the process at a member's host. Unchanged hosts are not contacted: they may be down.
    pub(super) async fn find(
        server: &Server,
        action: Action,
        status: &NodeStatus,
        set: &SetConfig,
        config: &'a MemberConfig,
    ) -> Result<Seat<'a>, Failure> {
        let host = &config.host;
        let configured = |id| status.member(id).and_then(|it| it.configured);
        let members = config::members(server, status);
        if let Some((id, _)) = members.iter().find(|(_, old)| old.host == *host) {
            let old = configured(*id).unwrap_or_default();
            let is_pinned = old.host.is_some() || action == Action::Initiate { pins_host: true };
            return Ok(Seat {
                config,
                occupant: Occupant::Member(*id),
                host: is_pinned.then(|| host.clone()),
                peer_host: old.peer_host,
            });
        }
        let seat = |occupant, peer: Option<&str>| Seat {
            config,
            occupant,
            host: Some(host.clone()),
            peer_host: peer.map(|peer| host_name(peer).to_owned()),
        };
        // Only a host with a new `_id` may be down. Otherwise a typo in the new host name of an
        // existing member would remove that member.
        let may_be_down = matches!(action, Action::Reconfigure { .. })
            && has_repl_set_option(server)
            && members.iter().all(|(_, old)| old.id != config.id);
        let found = match discover(server, host).await {
            Ok(found) => found,
            Err(_) if set.members.len() == 1 && discovery::is_local(server, host).await => {
                return Ok(seat(Occupant::Member(status.id), None));
            }
            Err(reason) if set.members.len() == 1 && matches!(action, Action::Initiate { .. }) => {
                return Err(invalid(format!(
                    "{NOT_LISTED}: {host} failed with: {reason}"
                )));
            }
            Err(DiscoveryError::Down(_)) if may_be_down => return Ok(seat(Occupant::Absent, None)),
            Err(reason) => return Err(not_found(host, &reason.to_string())),
        };
        let has_peer_host = |id| configured(id).is_some_and(|it| it.peer_host.is_some());
        if found.process == server.process_id.to_hex() && !has_peer_host(status.id) {
            return Ok(seat(Occupant::Member(status.id), None));
        }
        let candidate = Candidate::find(server, &found).await;
        let candidate = candidate.map_err(|reason| not_found(host, &reason))?;
        let peer = candidate.peer.clone();
        match candidate.standing(server, status) {
            Standing::Member(id) => Ok(seat(
                Occupant::Member(id),
                has_peer_host(id).then_some(&*peer),
            )),
            Standing::Joinable => Ok(seat(Occupant::New(candidate), Some(&peer))),
            Standing::Busy => Err(busy(host)),
            Standing::Refused(reason) => Err(not_found(host, &reason)),
        }
    }

    /// This seat's part of the configuration `set`, as its member record stores it.
    pub(super) fn configured(
        &self,
        set: &SetConfig,
        position: u32,
        version_offset: i64,
    ) -> Configured {
        Configured {
            id: self.config.id,
            position,
            host: self.host.clone(),
            peer_host: self.peer_host.clone(),
            priority: self.config.priority.to_string(),
            election_priority: set.election_priority(self.config.priority),
            hidden: self.config.hidden,
            tags: self.config.tags.clone(),
            write_concern_modes: set.modes.clone(),
            settings: set.settings.clone(),
            version_offset,
        }
    }

    pub(super) fn member(&self) -> Option<NodeId> {
        match self.occupant {
            Occupant::Member(id) => Some(id),
            Occupant::New(_) | Occupant::Absent => None,
        }
    }

    pub(super) fn candidate(&self) -> Option<&Candidate> {
        match &self.occupant {
            Occupant::Member(_) | Occupant::Absent => None,
            Occupant::New(candidate) => Some(candidate),
        }
    }
}

/// Rejects hosts that map to the same node, a changed `arbiterOnly`, and changed `_id`s without
/// `force`. Returns this member's position in `seats`; as in mongod, it must stay electable.
pub(super) fn check_seats(
    server: &Server,
    action: Action,
    status: &NodeStatus,
    seats: &[Seat<'_>],
) -> Result<usize, Failure> {
    let members = config::members(server, status);
    for (at, seat) in seats.iter().enumerate() {
        let is_same = |other: &&Seat<'_>| match (seat.candidate(), other.candidate()) {
            (Some(one), Some(other)) => one.description.process == other.description.process,
            _ => seat.member().is_some() && seat.member() == other.member(),
        };
        if let Some(other) = seats[..at].iter().find(is_same) {
            let (one, other) = (&seat.config.host, &other.config.host);
            return Err(action.rejection(format!("{other} and {one} map to the same node")));
        }
        let old = members.iter().find(|(id, _)| Some(*id) == seat.member());
        // An uninitiated member that lists itself as an arbiter is reported as not electable below.
        if old.is_some_and(|(_, old)| old.witness != seat.config.witness)
            && matches!(action, Action::Reconfigure { .. })
        {
            return Err(refused(format!(
                "arbiterOnly of {} cannot be changed; remove the member, then add it again",
                seat.config.host
            )));
        }
        if let Some((_, old)) = old
            && old.id != seat.config.id
            && action == (Action::Reconfigure { force: false })
        {
            return Err(refused(format!(
                "{} is the member with _id {}, which cannot be changed",
                seat.config.host, old.id
            )));
        }
    }
    match seats.iter().position(|it| it.member() == Some(status.id)) {
        Some(own) if seats[own].config.priority > 0.0 => Ok(own),
        Some(_) => Err(action.not_electable_error(Code::NodeNotElectable, NOT_ELECTABLE)),
        None => Err(action.not_electable_error(Code::NodeNotFound, NOT_LISTED)),
    }
}

/// Chooses this member's [`Configured::peer_host`]: a host name at which every new member can reach
/// its peer port.
async fn own_peer_host(
    server: &Server,
    status: &NodeStatus,
    seats: &[Seat<'_>],
    own: usize,
) -> Result<Option<String>, Failure> {
    let (own, advertised) = (&seats[own], &server.settings.peer_advertise);
    let mut choices = vec![own.peer_host.clone()];
    // The host may change only while this member is alone, because existing members rely on its
    // current address.
    let mut members = seats.iter().filter_map(Seat::member);
    let is_alone = members.all(|id| id == status.id || config::is_placeholder(status, id));
    if is_alone && seats.len() > 1 && has_repl_set_option(server) {
        let hosts = [&own.config.host, advertised];
        choices = hosts.map(|it| Some(host_name(it).to_owned())).to_vec();
    }
    let mut failures = Vec::new();
    'choices: for peer_host in choices {
        let choice = Configured {
            peer_host,
            ..Configured::default()
        };
        let peer = choice.peer_address(advertised);
        for seat in seats {
            if let Some(candidate) = seat.candidate()
                && let Err(reason) = candidate.reaches(server, &peer).await
            {
                failures.push(not_found(&seat.config.host, &reason));
                continue 'choices;
            }
        }
        return Ok(choice.peer_host);
    }
    Err(failures.remove(0))
}

/// Removes and demotes members. Consensus refuses any step that would lose the quorum, so the final
/// quorum is checked first, and unreachable voters leave no later than reachable voters.
async fn shrink(server: &Server, status: &NodeStatus, seats: &[Seat<'_>]) -> Result<(), Failure> {
    let mut remove: BTreeSet<NodeId> = status.membership.members.keys().copied().collect();
    remove.retain(|id| seats.iter().all(|seat| seat.member() != Some(*id)));
    let non_voters = seats.iter().filter(|seat| !seat.config.votes);
    let mut demote: Vec<NodeId> = non_voters.filter_map(Seat::member).collect();
    demote.retain(|id| !status.is_non_voting(*id));

    let health = server.database.node().peer_health();
    let is_up = |id: &NodeId| *id == status.id || health.get(id).is_some_and(|it| it.connected);
    let mut voters = status.membership.voters.clone();
    voters.retain(|id| !remove.contains(id) && !demote.contains(id));
    let needed = voters.len() / 2 + 1;
    let reachable = voters.iter().filter(|id| is_up(id)).count();
    if voters != status.membership.voters && reachable < needed {
        let refusal = MembershipRefusal::WouldLoseQuorum { reachable, needed };
        return Err(explain(server, refusal));
    }

    // New data members vote only later, so they do not count here.
    if voters.iter().filter(|id| status.is_witness(**id)).count() >= needed {
        return Err(refused(WITNESS_MAJORITY));
    }

    let (up, down): (Vec<NodeId>, Vec<NodeId>) = demote.into_iter().partition(is_up);
    let demotions = |ids: Vec<NodeId>| ids.into_iter().filter_map(|id| status.demotion(id));
    let mut steps: Vec<MembershipChange> = demotions(down).collect();
    if !remove.is_empty() {
        let promote = BTreeSet::new();
        steps.push(MembershipChange::Reconfigure { promote, remove });
    }
    steps.extend(demotions(up));
    for step in steps {
        change_members(server, step).await?;
    }
    Ok(())
}

/// Commits the configuration, and invites the new members that are running. Returns their ids.
async fn store(
    server: &Server,
    config: &SetConfig,
    version: i32,
    seats: &[Seat<'_>],
) -> Result<Vec<NodeId>, Failure> {
    let status = settled(server).await?;
    let added = seats.iter().filter(|it| it.member().is_none()).count() as i64;
    let (mut members, mut learners) = (BTreeMap::new(), BTreeMap::new());
    let mut joining = Vec::new();
    for (position, seat) in (0..).zip(seats) {
        let version_offset = i64::from(version) - membership_version(&status) - added;
        let configured = seat.configured(config, position, version_offset);
        let record = |old: &[u8]| configured_record(old, &configured, !seat.config.votes);
        let next = NodeId(status.membership.next_node_id + learners.len() as u64);
        match &seat.occupant {
            Occupant::Member(id) => {
                let old = status.membership.members.get(id);
                let old = old.ok_or_else(|| busy(&seat.config.host))?;
                members.insert(*id, record(&old.context));
            }
            Occupant::New(candidate) => {
                learners.insert(next, record(&candidate.record(seat.config.witness)));
                joining.push((next, candidate, seat.config.witness));
            }
            Occupant::Absent => {
                let mut placeholder = MemberContext {
                    feature_level: status.feature_level,
                    witness: seat.config.witness,
                    ..MemberContext::default()
                };
                OsEntropy.fill(&mut placeholder.directory);
                learners.insert(next, record(&placeholder.encode()));
            }
        }
    }
    change_members(server, MembershipChange::Update { members, learners }).await?;
    for (id, candidate, witness) in &joining {
        if let Err(reason) = candidate.invite(server, *id, *witness).await {
            let sentence = format!("member {id} has not confirmed its invitation: {reason}");
            server.diagnostics.notices.warn(Part::Replication, sentence);
        }
    }
    Ok(joining.into_iter().map(|(id, ..)| id).collect())
}

fn warn_of_settings(server: &Server, new: &SetConfig, old: &SetConfig) {
    let changed = new.settings.iter();
    let changed = changed.filter(|(name, value)| old.settings.get(*name) != Some(value));
    let names: Vec<&str> = changed.map(|(name, _)| name.as_str()).collect();
    if !names.is_empty() {
        let names = names.join(", ");
        let sentence = format!("replica set settings stored without effect: {names}");
        server.diagnostics.notices.warn(Part::Replication, sentence);
    }
}

/// Waits briefly until the new members are connected, and every connected learner that is meant to
/// vote has been promoted.
async fn await_members(server: &Server, joining: &[NodeId], seats: &[Seat<'_>]) {
    let ids = seats
        .iter()
        .filter_map(Seat::member)
        .chain(joining.iter().copied());
    let ids: Vec<NodeId> = ids.collect();
    let give_up = Instant::now() + CATCH_UP_TIMEOUT;
    while Instant::now() < give_up {
        let status = server.database.status();
        let health = server.database.node().peer_health();
        let is_done = |id: &NodeId| {
            if health.get(id).is_some_and(|peer| peer.connected) {
                status.membership.is_voter(*id) || status.is_non_voting(*id)
            } else {
                !joining.contains(id)
            }
        };
        if !status.writable || (status.settled && ids.iter().all(is_done)) {
            return;
        }
        sleep(POLL_PERIOD).await;
    }
}

fn busy(host: &str) -> Failure {
    Failure::new(
        Code::ConflictingOperationInProgress,
        format!("{host} is starting, or is being initiated or reconfigured; try again"),
    )
}

pub(super) fn not_found(host: &str, reason: &str) -> Failure {
    Failure::new(
        Code::NodeNotFound,
        format!("quorum check failed, and nothing was changed: {host} failed with: {reason}"),
    )
}
