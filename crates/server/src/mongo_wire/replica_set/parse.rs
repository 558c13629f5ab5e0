//! Reads and validates a client's replica set configuration. Contacts no member.
//!
//! As in mongod, a malformed document is error 93 (`InvalidReplicaSetConfig`), while the error code
//! for a violated constraint between members depends on the command. Unlike in mongod, an unknown
//! setting is an error too.

use bson::oid::ObjectId;
use bson::raw::{RawBsonRef, RawDocument};
use database::values;
use node::{MEMBERS_MAX, TagError, Tags, VOTERS_MAX, WriteConcernModes};

use super::config::{CHAINING, JOURNAL_DEFAULT, MemberConfig, SetConfig};
use crate::failure::{Code, Failure};
use crate::request::{bounded_name, unknown_field};

const DEFAULT_PORT: u16 = 27017;
const HOST_BYTES_MAX: usize = 255;
const PRIORITY_MAX: f64 = 1000.0;
/// The mongod timeouts that are stored but have no effect, each with its minimum value.
const TIMEOUTS: [(&str, i64); 5] = [
    ("catchUpTakeoverDelayMillis", -1),
    ("catchUpTimeoutMillis", -1),
    ("electionTimeoutMillis", 1),
    ("heartbeatIntervalMillis", 1),
    ("heartbeatTimeoutSecs", 1),
];

/// A configuration as a client sent it.
#[derive(Debug, Default)]
pub(crate) struct Proposal {
    pub name: String,
    pub version: Option<i32>,
    pub replica_set_id: Option<ObjectId>,
    pub config: SetConfig,
}

impl Proposal {
    pub(crate) fn parse(document: &RawDocument) -> Result<Proposal, Failure> {
        Self::read(document).map_err(|failure| invalid(failure.message))
    }

    fn read(document: &RawDocument) -> Result<Proposal, Failure> {
        let mut proposal = Proposal::default();
        require_fields("ReplSetConfig", document, ["_id", "members"])?;
        for element in values::given(document, &["version", "settings", "term"]) {
            let (name, value) = element?;
            match name {
                "_id" => proposal.name = values::string(name, value)?.to_owned(),
                "version" => proposal.version = Some(int32(name, value, 1)?),
                "term" => drop(values::number(name, value)?),
                "members" => proposal.config.members = members(value)?,
                "settings" => proposal.read_settings(values::document(name, value)?)?,
                "protocolVersion" if values::integer(name, value)? == 1 => {}
                "protocolVersion" => return Err(invalid("protocolVersion must be 1")),
                "configsvr" if !values::boolean(name, value)? => {}
                "configsvr" => return Err(invalid("configsvr: sharding is not supported")),
                JOURNAL_DEFAULT => proposal.set(name, values::boolean(name, value)?.into()),
                _ => return Err(unknown_field("ReplSetConfig", name)),
            }
        }
        Ok(proposal)
    }

    fn read_settings(&mut self, settings: &RawDocument) -> Result<(), Failure> {
        for element in values::given(settings, &[]) {
            let (name, value) = element?;
            match name {
                CHAINING => self.set(name, values::boolean(name, value)?.into()),
                "getLastErrorModes" => self.config.modes = modes(values::document(name, value)?)?,
                "getLastErrorDefaults" => check_error_defaults(values::document(name, value)?)?,
                "replicaSetId" => {
                    let wrong = || values::wrong_type(name, value, "objectId");
                    self.replica_set_id = Some(value.as_object_id().ok_or_else(wrong)?);
                }
                _ => {
                    let known = TIMEOUTS.iter().find(|(known, _)| *known == name);
                    let (_, least) = known.ok_or_else(|| unknown_field("settings", name))?;
                    self.set(name, at_least(name, value, *least)?);
                }
            }
        }
        Ok(())
    }

    fn set(&mut self, name: &str, value: i64) {
        self.config.settings.insert(name.to_owned(), value);
    }
}

/// Checks the constraints between members. A value that command-line flags have already put into
/// `current` is accepted even if it violates them.
pub(super) fn validate(config: &SetConfig, current: &SetConfig) -> Result<(), String> {
    let members = &config.members;
    if !(1..=MEMBERS_MAX).contains(&members.len()) {
        return Err(format!(
            "the configuration has {} members, but must have 1 to {MEMBERS_MAX}",
            members.len()
        ));
    }
    let voters = members.iter().filter(|member| member.votes).count();
    if !(1..=VOTERS_MAX).contains(&voters) {
        return Err(format!(
            "the configuration has {voters} voting members, but must have 1 to {VOTERS_MAX}"
        ));
    }
    for (at, member) in members.iter().enumerate() {
        for other in &members[..at] {
            if other.id == member.id {
                return Err(format!("two members have the _id {}", member.id));
            }
            if other.host.eq_ignore_ascii_case(&member.host) {
                return Err(format!("two members have the host {}", member.host));
            }
        }
        let is_kept = |old: &MemberConfig| old.priority == member.priority;
        if member.priority > PRIORITY_MAX && !current.members.iter().any(is_kept) {
            return Err(format!("priority must be at most {PRIORITY_MAX}"));
        }
    }
    validate_arbiters(config, current)?;
    let is_new = |it: &MemberConfig| current.members.iter().all(|old| old.host != it.host);
    let local = members.iter().filter(|it| is_localhost(&it.host)).count();
    if local != 0 && local != members.len() && members.iter().any(is_new) {
        return Err(format!(
            "either all hosts must be localhost references, or none; found {local} out of {}",
            members.len()
        ));
    }
    for (name, counts) in config.modes.iter() {
        let is_met = |by: &SetConfig| {
            let data_members = by.members.iter().filter(|it| !it.witness);
            counts.is_met_by(data_members.map(|it| &it.tags))
        };
        if !is_met(config) && (is_met(current) || current.modes.get(name) != Some(counts)) {
            return Err(format!(
                "the members' tags cannot satisfy the write concern mode {name:?} ({counts})"
            ));
        }
    }
    Ok(())
}

fn validate_arbiters(config: &SetConfig, current: &SetConfig) -> Result<(), String> {
    let arbiters = config.members.iter().filter(|member| member.witness);
    for arbiter in arbiters.clone() {
        let host = &arbiter.host;
        if arbiter.priority > 0.0 {
            return Err(format!("{host} is an arbiter, so its priority must be 0"));
        }
        let is_kept = |old: &MemberConfig| old.witness && old.tags == arbiter.tags;
        if !arbiter.tags.is_empty() && !current.members.iter().any(is_kept) {
            return Err(format!("{host} is an arbiter, so it cannot have tags"));
        }
    }
    let (arbiters, voters) = (
        arbiters.count(),
        config.members.iter().filter(|it| it.votes).count(),
    );
    if arbiters > voters / 2 {
        return Err(format!(
            "{arbiters} of the {voters} voting members are arbiters, which could acknowledge a \
             write that no data-bearing member has; at most half may be"
        ));
    }
    Ok(())
}

/// An `InvalidReplicaSetConfig` error (93).
pub(crate) fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(Code::InvalidReplicaSetConfig, message)
}

fn members(value: RawBsonRef<'_>) -> Result<Vec<MemberConfig>, Failure> {
    let mut members = Vec::new();
    for (at, element) in values::array("members", value)?.into_iter().enumerate() {
        let parsed = member(values::document("members", element?)?);
        members.push(parsed.map_err(|it| invalid(format!("members.{at}: {}", it.message)))?);
    }
    Ok(members)
}

fn member(document: &RawDocument) -> Result<MemberConfig, Failure> {
    require_fields("MemberConfig", document, ["_id", "host"])?;
    let mut member = MemberConfig {
        id: 0,
        host: String::new(),
        priority: 1.0,
        votes: true,
        witness: false,
        hidden: false,
        tags: Tags::default(),
    };
    for element in values::given(document, &["tags", "horizons", "secondaryDelaySecs"]) {
        let (name, value) = element?;
        match name {
            "_id" => member.id = int32(name, value, 0)?,
            "host" => member.host = host(values::string(name, value)?)?,
            "priority" => member.priority = values::number(name, value)?.as_double(),
            "votes" => member.votes = votes(value)?,
            "arbiterOnly" => member.witness = values::boolean(name, value)?,
            "hidden" => member.hidden = values::boolean(name, value)?,
            "tags" => member.tags = tags(values::document(name, value)?)?,
            _ => check_unsupported(name, value)?,
        }
    }
    if !(0.0..=f64::from(u32::MAX)).contains(&member.priority) {
        return Err(invalid(format!("priority must be 0 to {PRIORITY_MAX}")));
    }
    if member.witness && !member.votes {
        return Err(invalid("an arbiter must vote (cannot have 0 votes)"));
    }
    // mongod takes an arbiter's priority 1, which is the default, as 0.
    if member.witness && member.priority == 1.0 {
        member.priority = 0.0;
    }
    if member.priority > 0.0 && !member.votes {
        return Err(invalid("priority must be 0 when non-voting (votes:0)"));
    }
    if member.priority > 0.0 && member.hidden {
        return Err(invalid("priority must be 0 when hidden=true"));
    }
    Ok(member)
}

/// Checks a member field that mongod has and this server does not: only its default is accepted.
fn check_unsupported(name: &str, value: RawBsonRef<'_>) -> Result<(), Failure> {
    let (is_default, advice) = match name {
        "buildIndexes" => (
            values::boolean(name, value)?,
            "every member builds all indexes; remove the field",
        ),
        "secondaryDelaySecs" | "slaveDelay" => (
            values::integer(name, value)? == 0,
            "delayed members are not supported; use --archive-dir and point-in-time restore",
        ),
        "horizons" => (
            values::document(name, value)?.is_empty(),
            "split horizons are not supported; use host names that all clients can resolve",
        ),
        _ => return Err(unknown_field("MemberConfig", name)),
    };
    if is_default {
        return Ok(());
    }
    Err(invalid(format!("{name}: {advice}")))
}

fn votes(value: RawBsonRef<'_>) -> Result<bool, Failure> {
    if let Some(votes) = value.as_bool() {
        return Ok(votes);
    }
    match values::integer("votes", value)? {
        votes @ (0 | 1) => Ok(votes == 1),
        _ => Err(invalid("votes must be 0 or 1")),
    }
}

/// Normalizes a host to `HOST:PORT`, adding mongod's default port if it has none.
fn host(text: &str) -> Result<String, Failure> {
    let (name, port) = match text.rsplit_once(':') {
        Some((name, port)) if !text.ends_with(']') => (name, port.parse::<u16>().ok()),
        _ => (text, Some(DEFAULT_PORT)),
    };
    let is_name = match name.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
            (1..=HOST_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed)
        }
    };
    match port {
        Some(port @ 1..) if is_name => Ok(format!("{name}:{port}")),
        _ => Err(invalid(format!(
            "invalid host {:?}; expected HOST or HOST:PORT",
            bounded_name(text)
        ))),
    }
}

fn is_localhost(host: &str) -> bool {
    let address = host.parse::<std::net::SocketAddr>();
    address.is_ok_and(|it| it.ip().is_loopback()) || host.to_lowercase().starts_with("localhost:")
}

fn tags(document: &RawDocument) -> Result<Tags, Failure> {
    let mut tags = Tags::default();
    for element in values::given(document, &[]) {
        let (name, value) = element?;
        let value = values::string(&format!("tags.{}", bounded_name(name)), value)?;
        let added = tags.add(&format!("{}={value}", without_separators(name)?));
        added.map_err(|error| invalid(format!("tags: {error}")))?;
    }
    Ok(tags)
}

fn modes(document: &RawDocument) -> Result<WriteConcernModes, Failure> {
    let mut modes = WriteConcernModes::default();
    for element in values::given(document, &[]) {
        let (name, value) = element?;
        let mut counts = Vec::new();
        for element in values::given(values::document(name, value)?, &[]) {
            let (tag, count) = element?;
            counts.push(format!(
                "{}:{}",
                without_separators(tag)?,
                values::integer(tag, count)?
            ));
        }
        let added = modes.add(&format!(
            "{}={}",
            without_separators(name)?,
            counts.join(",")
        ));
        added.map_err(|error| invalid(format!("getLastErrorModes: {error}")))?;
    }
    Ok(modes)
}

/// Rejects a tag or mode name that contains `=`, `:` or `,`, the separators of the text format in
/// which `node` parses tags and modes.
fn without_separators(name: &str) -> Result<&str, Failure> {
    if name.contains(['=', ':', ',']) {
        let error = TagError::Characters(bounded_name(name).to_owned());
        return Err(invalid(error.to_string()));
    }
    Ok(name)
}

/// Checks `getLastErrorDefaults`. Like mongod, accepts only `{w: 1, wtimeout: 0}`, and ignores it.
fn check_error_defaults(document: &RawDocument) -> Result<(), Failure> {
    for element in values::given(document, &[]) {
        let (name, value) = element?;
        let given = (name, values::integer(name, value).ok());
        if !matches!(given, ("w", Some(1)) | ("wtimeout", Some(0))) {
            return Err(invalid(
                "getLastErrorDefaults is not supported; use setDefaultRWConcern",
            ));
        }
    }
    Ok(())
}

fn require_fields(parent: &str, document: &RawDocument, names: [&str; 2]) -> Result<(), Failure> {
    for name in names {
        if document.get(name)?.is_none() {
            return Err(values::missing_field(parent, name).into());
        }
    }
    Ok(())
}

fn at_least(name: &str, value: RawBsonRef<'_>, least: i64) -> Result<i64, Failure> {
    match values::integer(name, value)? {
        number if number >= least => Ok(number),
        _ => Err(invalid(format!("{name} must be at least {least}"))),
    }
}

fn int32(name: &str, value: RawBsonRef<'_>, least: i64) -> Result<i32, Failure> {
    let number = i32::try_from(at_least(name, value, least)?);
    number.map_err(|_| invalid(format!("{name} must be at most {}", i32::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_get_the_default_port_and_cannot_hold_separators() {
        for (given, expected) in [
            ("Mongo_1", "Mongo_1:27017"),
            ("db.example:1", "db.example:1"),
            ("[::1]", "[::1]:27017"),
            ("[::1]:5", "[::1]:5"),
        ] {
            assert_eq!(host(given).expect("valid"), expected);
        }
        for bad in [
            "",
            ":1",
            "a:0",
            "a:b",
            "a:65536",
            "::1",
            "a\npeer=b",
            "a,b:1",
        ] {
            assert!(host(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn fractional_priorities_keep_their_order() {
        let ranks = |priorities: [f64; 4]| {
            let with = |it| member(&bson::rawdoc! { "_id": 0, "host": "a", "priority": it });
            let config = SetConfig {
                members: priorities.map(|it| with(it).expect("valid")).to_vec(),
                ..SetConfig::default()
            };
            priorities.map(|it| config.election_priority(it))
        };
        assert_eq!(ranks([2.0, 1.0, 0.5, 0.0]), [3, 2, 1, 0]);
        assert_eq!(ranks([0.1, 0.1, 0.2, 1000.0]), [1, 1, 2, 3]);
        assert_eq!(ranks([10.0, 1.0, 1.0, 0.0]), [10, 1, 1, 0]);
    }
}
