//! `getDefaultRWConcern` and `setDefaultRWConcern`: the cluster-wide default concerns.

use bson::raw::{RawBsonRef, RawDocument, cstr};
use bson::rawdoc;
use database::{Acknowledgement, ReadLevel, VERIFIED, WriteConcern, values, wall_ms, write_path};
use document::raw::DocumentWriter;
use node::FEATURE_LEVEL_NON_VOTING;
use state_machine::{FEATURE_LEVEL_TIMING, Namespace};

use super::{Command, CommandFuture};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::concern_defaults::{Concerns, DefaultWriteConcern, ID, write_level};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::read_point;
use crate::mongo_wire::write_concern::{Requirement, is_built_in_verified};
use crate::request::{Fields, Type, unknown_field, write_concern};
use crate::security::{Needs, actions};

pub(super) static GET: Command = Command {
    fields: Some(Fields {
        known: &["inMemory"],
        refused: &[],
    }),
    admin_only: true,
    types: &[("inMemory", Type::Bool)],
    ..Command::new(
        "getDefaultRWConcern",
        "get the default read and write concern",
        Needs::Cluster(actions!("getDefaultRWConcern")),
        get,
    )
};

pub(super) static SET: Command = Command {
    fields: Some(Fields {
        known: &["defaultReadConcern", "defaultWriteConcern"],
        refused: &[],
    }),
    access: Access::Write,
    admin_only: true,
    ..Command::new(
        "setDefaultRWConcern",
        "set the default read and write concern",
        Needs::Cluster(actions!("setDefaultRWConcern")),
        set,
    )
};

fn get<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let in_memory = invocation.request.boolean("inMemory")?;
        answer(invocation, in_memory).map(Into::into)
    })
}

fn answer(invocation: &Invocation<'_>, in_memory: bool) -> Result<DocumentWriter, Failure> {
    let server = invocation.server;
    let (concerns, known_since_ms) = server.concern_defaults.current(&server.database)?;
    let mut fields = DocumentWriter::new();
    // Report the implicit default as `local`, the weakest guarantee that it gives; reads on the
    // primary are stronger.
    write_level(concerns.read.unwrap_or(ReadLevel::Local), &mut fields);
    let write = concerns.write.clone();
    let implicit = || DefaultWriteConcern {
        meant: WriteConcern::default(),
        journaled: None,
    };
    write.unwrap_or_else(implicit).write_to(&mut fields);
    concerns.write_update(&mut fields);
    let source = |is_set: bool| if is_set { "global" } else { "implicit" };
    fields.string(
        "defaultWriteConcernSource",
        source(concerns.write.is_some()),
    );
    fields.string("defaultReadConcernSource", source(concerns.read.is_some()));
    if in_memory {
        fields.bool("inMemory", true);
    }
    fields.date("localUpdateWallClockTime", known_since_ms);
    Ok(fields)
}

fn set<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let server = invocation.server;
        let read = request.document("defaultReadConcern")?;
        let write = request.document("defaultWriteConcern")?;
        if read.is_none() && write.is_none() {
            return Err(Failure::bad_value(
                "At least one of the \"defaultReadConcern\" or \"defaultWriteConcern\" fields must be present",
            ));
        }
        // The check of a write concern must see any change that an earlier leader made.
        read_point::leader_snapshot(&server.database).await?;
        let mut changed = Concerns::default();
        if let Some(read) = read {
            changed.read = read_concern(read)?;
        }
        if let Some(write) = write {
            let current = server.concern_defaults.current(&server.database)?.0;
            changed.write = changed_write_concern(invocation, write, current.write.clone())?;
        }
        let time = server.database.applied_time();
        changed.updated = Some((time, bson::DateTime::from_millis(wall_ms())));
        // Write only the given defaults, so that a concurrent change of the other one survives.
        let mut update = rawdoc! { "$set": changed.to_document()? };
        if read.is_some() && changed.read.is_none() {
            update.append(cstr!("$unset"), rawdoc! { "defaultReadConcern": 1 });
        }
        let operation = write_path::replacement(ID, update);
        write_path::write_one(&invocation.context, Namespace::settings(), operation).await?;
        answer(invocation, false).map(Into::into)
    })
}

/// Parses `defaultReadConcern`. An empty document unsets the default.
fn read_concern(given: &RawDocument) -> Result<Option<ReadLevel>, Failure> {
    let mut level = None;
    for element in values::given(given, &["level"]) {
        let (name, value) = element?;
        if name != "level" {
            return Err(unknown_field(
                "setDefaultRWConcern.defaultReadConcern",
                name,
            ));
        }
        level = Some(match values::string("level", value)? {
            "local" => ReadLevel::Local,
            "available" => ReadLevel::Available,
            "majority" => ReadLevel::Majority,
            unsuitable @ ("linearizable" | "snapshot") => {
                return Err(Failure::bad_value(format!(
                    "level: '{unsuitable}' is not suitable for the default read concern"
                )));
            }
            other => {
                return Err(Failure::bad_value(format!(
                    "Enumeration value '{other}' for field 'readConcern.level' is not a valid value."
                )));
            }
        });
    }
    Ok(level)
}

fn changed_write_concern(
    invocation: &Invocation<'_>,
    given: &RawDocument,
    before: Option<DefaultWriteConcern>,
) -> Result<Option<DefaultWriteConcern>, Failure> {
    if given.is_empty() {
        return match before {
            None => Ok(None),
            Some(_) => Err(Failure::new(
                Code::IllegalOperation,
                "The global default write concern cannot be unset once it is set. The implicit \
                 default is {w: \"majority\"}.",
            )),
        };
    }
    if given.get("w")?.is_none() {
        return Err(Failure::bad_value(
            "Default write concern must have 'w' field.",
        ));
    }
    let meant = write_concern(RawBsonRef::Document(given))?;
    let status = invocation.server.database.status();
    let members = status.members().filter(|(_, it)| !it.witness).count();
    match &meant.w {
        Acknowledgement::Members(0) => Err(Failure::bad_value(
            "Unacknowledged write concern is not suitable for the default write concern",
        )),
        // Reject tags until all members are upgraded: an older member that became the leader would
        // not enforce them.
        Acknowledgement::Tagged(_) | Acknowledgement::Tags(_)
            if status.feature_level < FEATURE_LEVEL_NON_VOTING =>
        {
            Err(Failure::new(
                Code::UnknownReplWriteConcern,
                format!(
                    "a default write concern with tags requires feature level \
                     {FEATURE_LEVEL_NON_VOTING} on every member"
                ),
            ))
        }
        // An older leader would report an unknown mode for every write.
        w if status.feature_level < FEATURE_LEVEL_TIMING
            && is_built_in_verified(w, invocation.server) =>
        {
            Err(Failure::new(
                Code::UnknownReplWriteConcern,
                format!(
                    "the default write concern \"{VERIFIED}\" requires feature level \
                     {FEATURE_LEVEL_TIMING} on every member"
                ),
            ))
        }
        Acknowledgement::Members(wanted)
            if usize::try_from(*wanted).is_ok_and(|wanted| wanted > members) =>
        {
            Err(Failure::new(
                Code::UnsatisfiableWriteConcern,
                format!(
                    "Not enough data-bearing nodes: the write concern requires {wanted} members, \
                     but the cluster has {members}"
                ),
            ))
        }
        w => {
            Requirement::of(w, invocation.server)
                .map_err(|error| Failure::new(error.code, error.message))?;
            let journaled = match given.get("j")? {
                Some(value) => Some(values::boolean("j", value)?),
                None => None,
            };
            Ok(Some(DefaultWriteConcern { meant, journaled }))
        }
    }
}
