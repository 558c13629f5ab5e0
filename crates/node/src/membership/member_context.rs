//! A member's record in the membership: `key=value` lines that are opaque to consensus.
//!
//! A member announces its own record, and the leader stores it verbatim, so that keys of newer
//! versions survive. Announcements do not change the keys that the leader sets: `non_voting`, at
//! admission or on demotion, and those of [`Configured`].

use std::fmt::Write as _;

use consensus::{DEFAULT_PRIORITY, Member, Membership, NodeId, Payload};
use state_machine::FEATURE_LEVEL_FIRST;

use super::configured::{self, Configured};
use crate::config::tags::{Tags, WriteConcernModes};
use crate::config::{Addresses, NodeConfig};
use crate::hex::{hex, unhex};

const NON_VOTING_LINE: &str = "non_voting=yes";
/// The last line of a non-voting member's join request. An older leader would ignore `non_voting`
/// and promote the member; this line makes it reject the member as too old instead. This release
/// ignores the line.
const OLDER_LEADER_GUARD_LINE: &str = "feature_level=0";
/// The same guard for a witness, which an older leader would admit as a data member. It is spelled
/// differently, because the releases of levels 8 to 10 ignore the line above.
const WITNESS_GUARD_LINE: &str = "feature_level=00";
const GUARD_LINES: [&str; 2] = [OLDER_LEADER_GUARD_LINE, WITNESS_GUARD_LINE];

/// A member's record: its addresses, the identity of its data directory, and its settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberContext {
    /// Random identity of the member's data directory, which makes joining idempotent.
    pub directory: [u8; 16],
    /// The member's advertised addresses.
    pub addresses: Addresses,
    /// The feature level that the member supports.
    pub feature_level: u32,
    /// The election priority that the member requests.
    pub priority: u32,
    /// Whether the member has a key file for peer authentication.
    pub has_key_file: bool,
    /// Whether the member is hidden from drivers.
    pub hidden: bool,
    /// Labels for read preferences and write concerns.
    pub tags: Tags,
    /// The named write concerns that the member defines.
    pub write_concern_modes: WriteConcernModes,
    /// Whether the member is excluded from automatic promotion to voter. The flag stays set if an
    /// operator promotes the member; see `is_non_voting`.
    pub non_voting: bool,
    /// Whether the member is a witness. This is fixed for the life of its id.
    pub witness: bool,
    /// The member's part of the replica set configuration. `decode` has already applied its
    /// overrides to the fields above.
    pub configured: Option<Configured>,
}

impl Default for MemberContext {
    fn default() -> Self {
        MemberContext {
            directory: [0; 16],
            addresses: Addresses::default(),
            feature_level: FEATURE_LEVEL_FIRST,
            priority: DEFAULT_PRIORITY,
            has_key_file: false,
            hidden: false,
            tags: Tags::default(),
            write_concern_modes: WriteConcernModes::default(),
            non_voting: false,
            witness: false,
            configured: None,
        }
    }
}

impl MemberContext {
    /// The record that a member with these settings announces.
    pub fn of(config: &NodeConfig, directory: [u8; 16]) -> Self {
        MemberContext {
            directory,
            addresses: config.advertise.clone(),
            feature_level: config.feature_level,
            priority: config.priority,
            has_key_file: config.security.has_key_file(),
            hidden: config.hidden,
            tags: config.tags.clone(),
            write_concern_modes: config.write_concern_modes.clone(),
            non_voting: false,
            witness: config.witness,
            configured: None,
        }
    }

    /// Encodes the record for a new member's join request.
    pub(crate) fn encode_for_admission(&self, non_voting: bool) -> Vec<u8> {
        let mut record = with_non_voting(&self.encode(), non_voting).to_vec();
        let guard = non_voting.then_some(OLDER_LEADER_GUARD_LINE);
        if let Some(guard) = self.witness.then_some(WITNESS_GUARD_LINE).or(guard) {
            record.extend_from_slice(guard.as_bytes());
            record.push(b'\n');
        }
        record
    }

    /// Encodes the record as `key=value` lines. Decoding ignores the keys of newer releases.
    pub fn encode(&self) -> Payload {
        let mut text = format!(
            "directory={}\nclient={}\npeer={}\nadmin={}\n",
            hex(&self.directory),
            self.addresses.client,
            self.addresses.peer,
            self.addresses.admin
        );
        let mut line = |line: std::fmt::Arguments<'_>| {
            writeln!(text, "{line}").expect("writing to a string cannot fail");
        };
        if self.feature_level != FEATURE_LEVEL_FIRST {
            line(format_args!("feature_level={}", self.feature_level));
        }
        if self.priority != DEFAULT_PRIORITY {
            line(format_args!("priority={}", self.priority));
        }
        if self.has_key_file {
            line(format_args!("key_file=yes"));
        }
        if self.hidden {
            line(format_args!("hidden=yes"));
        }
        for (name, value) in self.tags.iter() {
            line(format_args!("tag={name}={value}"));
        }
        for (name, counts) in self.write_concern_modes.iter() {
            line(format_args!("write_concern_mode={name}={counts}"));
        }
        if self.witness {
            line(format_args!("witness=yes"));
        }
        text.extend(self.configured.as_ref().map(Configured::encode));
        if self.non_voting {
            text.extend([NON_VOTING_LINE, "\n"]);
        }
        text.into_bytes().into()
    }

    /// Reads what [`MemberContext::encode`] wrote. Missing and invalid keys keep their defaults.
    pub fn decode(bytes: &[u8]) -> Self {
        let text = String::from_utf8_lossy(bytes);
        let mut context = MemberContext::default();
        let lines = text.lines().filter(|line| !GUARD_LINES.contains(line));
        for (key, value) in lines.filter_map(|line| line.split_once('=')) {
            match key {
                "directory" => context.directory = unhex(value).unwrap_or_default(),
                "client" => context.addresses.client = value.to_owned(),
                "peer" => context.addresses.peer = value.to_owned(),
                "admin" => context.addresses.admin = value.to_owned(),
                "feature_level" => {
                    context.feature_level = value.parse().unwrap_or(FEATURE_LEVEL_FIRST)
                }
                "key_file" => context.has_key_file = value == "yes",
                "priority" => context.priority = value.parse().unwrap_or(DEFAULT_PRIORITY),
                "hidden" => context.hidden = value == "yes",
                "tag" => drop(context.tags.add(value)),
                "write_concern_mode" => drop(context.write_concern_modes.add(value)),
                "non_voting" => context.non_voting = value == "yes",
                "witness" => context.witness = value == "yes",
                _ => {}
            }
        }
        if let Some(configured) = Configured::decode(&text) {
            context.apply(configured);
        }
        if context.witness {
            context.priority = 0;
        }
        context
    }

    fn apply(&mut self, configured: Configured) {
        if let Some(host) = &configured.host {
            self.addresses.client = host.clone();
        }
        self.addresses.peer = configured.peer_address(&self.addresses.peer);
        self.priority = configured.election_priority;
        self.hidden = configured.hidden;
        self.tags = configured.tags.clone();
        self.write_concern_modes = configured.write_concern_modes.clone();
        self.configured = Some(configured);
    }
}

/// Builds a membership entry from the encoded `record`, with its replica set configuration replaced
/// by `configured`.
pub fn configured_record(record: &[u8], configured: &Configured, non_voting: bool) -> Member {
    let witness = MemberContext::decode(record).witness;
    Member {
        context: reannounced(record, configured.encode().as_bytes(), non_voting),
        priority: if witness {
            0
        } else {
            configured.election_priority
        },
        witness,
    }
}

/// The encoded `record` of a process that is about to be invited as a witness.
pub fn witness_record(record: &[u8]) -> Vec<u8> {
    let context = MemberContext {
        witness: true,
        priority: 0,
        ..MemberContext::decode(record)
    };
    context.encode().to_vec()
}

/// The record that the leader stores for an announcement: the `announced` lines, the replica set
/// configuration from `stored`, and the given `non_voting` flag.
pub fn reannounced(announced: &[u8], stored: &[u8], non_voting: bool) -> Payload {
    with_non_voting(&configured::splice(announced, stored), non_voting)
}

/// The encoded `record` as the leader stores it, with `non_voting` set as given.
pub(crate) fn with_non_voting(record: &[u8], non_voting: bool) -> Payload {
    let text = String::from_utf8_lossy(record);
    let announced = text
        .lines()
        .filter(|line| *line != NON_VOTING_LINE && !GUARD_LINES.contains(line));
    let lines = announced.chain(non_voting.then_some(NON_VOTING_LINE));
    let stored: String = lines.flat_map(|line| [line, "\n"]).collect();
    stored.into_bytes().into()
}

/// Whether `id` is a permanent non-voting member, as opposed to a voter or a learner that is
/// waiting for promotion.
pub(crate) fn is_non_voting(membership: &Membership, id: NodeId) -> bool {
    membership.is_learner(id) && MemberContext::decode(&membership.members[&id].context).non_voting
}

/// The lowest feature level of the members; 0 if there are none.
pub(crate) fn feature_level_of(membership: &Membership) -> u32 {
    let members = membership.members.values();
    let levels = members.map(|member| MemberContext::decode(&member.context).feature_level);
    levels.min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tagged() -> MemberContext {
        let mut context = MemberContext {
            feature_level: 8,
            hidden: true,
            ..MemberContext::default()
        };
        context.tags.add("site=São Paulo").expect("valid");
        let modes = &mut context.write_concern_modes;
        modes.add("safe=region:2,rack:3").expect("valid");
        context
    }

    #[test]
    fn a_record_round_trips_with_and_without_the_non_voting_flag() {
        let marked = MemberContext {
            non_voting: true,
            ..tagged()
        };
        assert_eq!(MemberContext::decode(&marked.encode()), marked);
        assert_eq!(with_non_voting(&tagged().encode(), true), marked.encode());
        assert_eq!(with_non_voting(&marked.encode(), false), tagged().encode());
        assert_eq!(&*with_non_voting(b"newer=key\n", false), b"newer=key\n");
    }

    /// Releases of levels 8 to 10 skip the line `feature_level=0`, and use the last other one.
    #[test]
    fn a_witness_looks_too_old_to_a_leader_that_would_give_it_data() {
        let witness = MemberContext::decode(&witness_record(&tagged().encode()));
        assert_eq!((witness.witness, witness.priority), (true, 0));
        let request = witness.encode_for_admission(false);
        let text = String::from_utf8_lossy(&request);
        let lines = text.lines().filter(|line| *line != "feature_level=0");
        let mut levels = lines.filter_map(|it| it.strip_prefix("feature_level="));
        assert_eq!(levels.next_back().map(str::parse), Some(Ok(0_u32)));
        assert_eq!(MemberContext::decode(&request), witness);
        assert_eq!(with_non_voting(&request, false), witness.encode());
    }

    /// Releases up to feature level 7 use the last `feature_level` line of a record.
    #[test]
    fn a_non_voter_looks_too_old_to_a_leader_that_would_promote_it() {
        let request = tagged().encode_for_admission(true);
        let text = String::from_utf8_lossy(&request);
        let mut levels = text
            .lines()
            .filter_map(|it| it.strip_prefix("feature_level="));
        assert_eq!(levels.next_back(), Some("0"));
        let decoded = MemberContext::decode(&request);
        assert_eq!((decoded.feature_level, decoded.non_voting), (8, true));
        assert_eq!(with_non_voting(&request, true), decoded.encode());
        assert_eq!(tagged().encode_for_admission(false), &*tagged().encode());
    }
}
