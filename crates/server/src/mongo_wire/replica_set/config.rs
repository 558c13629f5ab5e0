//! The replica set configuration, and its derivation from the current membership.
//!
//! A member that is not yet in any configuration is shown with its node id as `_id`, and with the
//! values of its command-line flags.

use std::collections::{BTreeMap, BTreeSet};

use bson::RawDocumentBuf;
use bson::oid::ObjectId;
use cold_sort::ColdSort;
use database::topology::set_version;
use document::raw::DocumentWriter;
use node::{NodeId, NodeStatus, Tags, WriteConcernModes};

use crate::mongo_wire::server::Server;
use crate::request::write_tag_counts;

/// A top-level field of the configuration, stored among `SetConfig::settings`. It has no effect,
/// because every acknowledged write is synced anyway.
pub(super) const JOURNAL_DEFAULT: &str = "writeConcernMajorityJournalDefault";
pub(super) const CHAINING: &str = "chainingAllowed";

/// A configuration without its version.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct SetConfig {
    pub members: Vec<MemberConfig>,
    pub modes: WriteConcernModes,
    /// The mongod settings that are stored but have no effect, where they differ from
    /// [`default_settings`]. Booleans are 0 or 1.
    pub settings: BTreeMap<String, i64>,
}

/// One element of `members`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct MemberConfig {
    pub id: i32,
    /// The member's client address, as `HOST:PORT`.
    pub host: String,
    pub priority: f64,
    /// Whether the member is a voter, or a learner that will be promoted when it has caught up.
    pub votes: bool,
    /// `arbiterOnly`.
    pub witness: bool,
    pub hidden: bool,
    pub tags: Tags,
}

impl SetConfig {
    pub(crate) fn current(server: &Server, status: &NodeStatus) -> SetConfig {
        let configured = status.members().find_map(|(_, member)| member.configured);
        let members = members(server, status).into_iter();
        SetConfig {
            members: members.map(|(_, member)| member).collect(),
            modes: status.write_concern_modes(),
            settings: configured.map(|it| it.settings).unwrap_or_default(),
        }
    }

    /// Maps a configured `priority` to the integer that consensus uses: the same value if all
    /// members' priorities are integers, and otherwise its rank among them.
    pub(super) fn election_priority(&self, priority: f64) -> u32 {
        let all = self.members.iter().map(|member| member.priority);
        if all.clone().all(|it| it.fract() == 0.0) {
            return priority as u32;
        }
        let not_above = all.filter(|it| *it > 0.0 && *it <= priority);
        not_above.map(f64::to_bits).collect::<BTreeSet<_>>().len() as u32
    }
}

/// The members with their node ids, in the configured order.
pub(crate) fn members(server: &Server, status: &NodeStatus) -> Vec<(NodeId, MemberConfig)> {
    let mut records: Vec<_> = status.members().collect();
    records.cold_sort_by_key(|(_, it)| it.configured.as_ref().map_or(u32::MAX, |it| it.position));
    let mut members: Vec<(NodeId, MemberConfig)> = Vec::new();
    for (node, record) in records {
        let configured = record.configured.as_ref();
        let id = configured.map(|it| it.id).unwrap_or_else(|| {
            let mut from_node = i32::try_from(node.0).unwrap_or(0)..=i32::MAX;
            let is_free = |id: &i32| members.iter().all(|(_, other)| other.id != *id);
            from_node.find(is_free).unwrap_or(i32::MAX)
        });
        let is_own_choice = node == status.id && configured.is_none_or(|it| it.host.is_none());
        let votes = !status.is_non_voting(node);
        let priority = configured.and_then(|it| it.priority.parse().ok());
        let priority = priority.unwrap_or(f64::from(status.membership.priority(node)));
        let member = MemberConfig {
            id,
            host: if is_own_choice {
                server.settings.advertise.clone()
            } else {
                record.addresses.client
            },
            priority: if votes && !record.witness {
                priority
            } else {
                0.0
            },
            votes,
            witness: record.witness,
            hidden: record.hidden,
            tags: record.tags,
        };
        members.push((node, member));
    }
    members
}

/// Whether `id` is a placeholder for a host that was down when it was added. A placeholder is a
/// learner without a peer address, which `maintenance` replaces when the host comes up.
pub(super) fn is_placeholder(status: &NodeStatus, id: NodeId) -> bool {
    let member = status.member(id);
    member.is_some_and(|it| it.configured.is_some() && it.addresses.peer.is_empty())
}

/// The settings that the configuration shows by default, with their default values.
pub(super) fn default_settings(server: &Server) -> [(&'static str, i64); 3] {
    let settings = &server.settings;
    [
        ("electionTimeoutMillis", settings.election_timeout_ms as i64),
        ("heartbeatIntervalMillis", settings.heartbeat_ms as i64),
        (JOURNAL_DEFAULT, 1),
    ]
}

/// The value of `settings.replicaSetId`: the first 12 bytes of the cluster id.
pub(super) fn replica_set_id(status: &NodeStatus) -> ObjectId {
    ObjectId::from_bytes(std::array::from_fn(|at| status.cluster_id[at]))
}

/// The current configuration as `replSetGetConfig` and `local.system.replset` show it.
pub(crate) fn document(server: &Server) -> RawDocumentBuf {
    let status = server.database.status();
    let config = SetConfig::current(server, &status);
    let defaults = default_settings(server).map(|(name, value)| (name.to_owned(), value));
    let mut settings = BTreeMap::from(defaults);
    settings.extend(config.settings);

    let mut fields = DocumentWriter::new();
    fields.string("_id", &server.settings.replica_set);
    fields.i32("version", set_version(&status));
    fields.i64("term", i64::try_from(status.term.0).unwrap_or(i64::MAX));
    fields.open_array("members");
    for member in &config.members {
        fields.push_open_document();
        fields.i32("_id", member.id);
        fields.string("host", &member.host);
        fields.bool("arbiterOnly", member.witness);
        fields.bool("buildIndexes", true);
        fields.bool("hidden", member.hidden);
        fields.double("priority", member.priority);
        write_tags(&member.tags, &mut fields);
        fields.i64("secondaryDelaySecs", 0);
        fields.i32("votes", i32::from(member.votes));
        fields.close();
    }
    fields.close();
    fields.i64("protocolVersion", 1);
    fields.bool(JOURNAL_DEFAULT, settings.remove(JOURNAL_DEFAULT) != Some(0));
    fields.open_document("settings");
    for (name, value) in &settings {
        match i32::try_from(*value) {
            _ if name == CHAINING => fields.bool(name, *value != 0),
            Ok(value) => fields.i32(name, value),
            Err(_) => fields.i64(name, *value),
        }
    }
    fields.open_document("getLastErrorModes");
    for (name, counts) in config.modes.iter() {
        write_tag_counts(name, counts, &mut fields);
    }
    fields.close();
    fields.object_id("replicaSetId", replica_set_id(&status));
    fields.close();
    fields.finish()
}

/// Writes a member's `tags`.
pub(crate) fn write_tags(tags: &Tags, fields: &mut DocumentWriter) {
    fields.open_document("tags");
    for (name, value) in tags.iter() {
        fields.string(name, value);
    }
    fields.close();
}
