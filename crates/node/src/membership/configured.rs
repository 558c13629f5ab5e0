//! One member's part of a replica set configuration.
//!
//! It is stored as `set.*` lines in the member's record, so it is replicated with the membership
//! and changes atomically with it. Only the leader writes these lines. They are kept when the
//! member announces new settings, override the announced ones, and are inherited by a node that
//! replaces the member. Set-wide values are repeated in every record, so that they survive the
//! removal of any member.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::config::tags::{Tags, WriteConcernModes};

const PREFIX: &str = "set.";

/// One member of a replica set configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Configured {
    /// The member's `_id` in the configuration, which is unrelated to its node id.
    pub id: i32,
    /// The member's position in the configuration's `members` array.
    pub position: u32,
    /// Overrides the client address that the member announces.
    pub host: Option<String>,
    /// Overrides the host of the peer address that the member announces. The port is not
    /// overridden, because it may change at a restart.
    pub peer_host: Option<String>,
    /// The member's `priority` in the configuration, as a decimal number.
    pub priority: String,
    /// The integer priority used by consensus. It ranks the members in the same order as
    /// `priority`.
    pub election_priority: u32,
    /// Whether the member is hidden from drivers.
    pub hidden: bool,
    /// Labels for read preferences and write concerns.
    pub tags: Tags,
    /// The set's named write concerns.
    pub write_concern_modes: WriteConcernModes,
    /// The replica set's `settings` that are stored but have no effect.
    pub settings: BTreeMap<String, i64>,
    /// The configuration's `version` minus the version derived from the membership. An offset is
    /// stored instead of the version itself, so that a later join still raises the version.
    pub version_offset: i64,
}

impl Configured {
    /// Applies `peer_host` to the peer address that the member announces.
    pub fn peer_address(&self, announced: &str) -> String {
        match (&self.peer_host, announced.rsplit_once(':')) {
            (Some(host), Some((_, port))) => format!("{host}:{port}"),
            _ => announced.to_owned(),
        }
    }

    pub(super) fn encode(&self) -> String {
        let mut text = String::new();
        let mut line = |key: &str, value: &dyn std::fmt::Display| {
            writeln!(text, "{PREFIX}{key}={value}").expect("writing to a string cannot fail");
        };
        line("id", &self.id);
        line("position", &self.position);
        line("priority", &self.priority);
        line("election_priority", &self.election_priority);
        line("version_offset", &self.version_offset);
        if let Some(host) = &self.host {
            line("host", host);
        }
        if let Some(host) = &self.peer_host {
            line("peer_host", host);
        }
        if self.hidden {
            line("hidden", &"yes");
        }
        for (name, value) in self.tags.iter() {
            line("tag", &format_args!("{name}={value}"));
        }
        for (name, counts) in self.write_concern_modes.iter() {
            line("write_concern_mode", &format_args!("{name}={counts}"));
        }
        for (name, value) in &self.settings {
            line("setting", &format_args!("{name}={value}"));
        }
        text
    }

    /// Parses the `set.*` lines of a record; `None` if there are none. Missing and invalid keys
    /// keep their defaults.
    pub(super) fn decode(record: &str) -> Option<Configured> {
        let mut found: Option<Configured> = None;
        let lines = record.lines().filter_map(|line| line.strip_prefix(PREFIX));
        for (key, value) in lines.filter_map(|line| line.split_once('=')) {
            let member = found.get_or_insert_default();
            match key {
                "id" => member.id = value.parse().unwrap_or_default(),
                "position" => member.position = value.parse().unwrap_or_default(),
                "priority" => member.priority = value.to_owned(),
                "election_priority" => member.election_priority = value.parse().unwrap_or_default(),
                "version_offset" => member.version_offset = value.parse().unwrap_or_default(),
                "host" => member.host = Some(value.to_owned()),
                "peer_host" => member.peer_host = Some(value.to_owned()),
                "hidden" => member.hidden = value == "yes",
                "tag" => drop(member.tags.add(value)),
                "write_concern_mode" => drop(member.write_concern_modes.add(value)),
                "setting" => {
                    let setting = value.split_once('=').and_then(|(name, value)| {
                        Some((name.to_owned(), value.parse::<i64>().ok()?))
                    });
                    member.settings.extend(setting);
                }
                _ => {}
            }
        }
        found
    }
}

/// Returns `record` with its `set.*` lines replaced by those of `source`.
pub(super) fn splice(record: &[u8], source: &[u8]) -> Vec<u8> {
    let (record, source) = (
        String::from_utf8_lossy(record),
        String::from_utf8_lossy(source),
    );
    let announced = record.lines().filter(|line| !line.starts_with(PREFIX));
    let configured = source.lines().filter(|line| line.starts_with(PREFIX));
    let lines = announced.chain(configured).flat_map(|line| [line, "\n"]);
    lines.collect::<String>().into_bytes()
}
