//! The WAL encoding of log entries, memberships and hard state.
//!
//! Every record opens with a version byte; a reader refuses versions it does not know. Integers are
//! little-endian. Layout: `docs/internals/file_format.md`, "Record payloads".

use std::collections::{BTreeMap, BTreeSet};

use byte_fields::Fields;
use consensus::{
    DEFAULT_PRIORITY, Entry, EntryKind, HardState, LogIndex, LogPosition, Member, Membership,
    NodeId, Payload, Term,
};
use write_ahead_log::Start;

use crate::membership::member_context::MemberContext;
use CodecError::Short;

const VERSION: u8 = 1;
const KIND_NOOP: u8 = 0;
const KIND_COMMAND: u8 = 1;
const KIND_MEMBERSHIP: u8 = 2;
/// The size of an entry's header: version (u8), kind (u8), term (u64).
pub const HEADER_BYTES: usize = 10;

/// A record that cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// Fewer bytes than the layout needs.
    #[error("the record is truncated")]
    Short,
    /// Written by a newer version.
    #[error("record version {0} requires a newer version of cstore")]
    Version(u8),
    /// A kind this version does not know.
    #[error("unknown record kind {0}")]
    Kind(u8),
}

/// The fixed header that precedes an entry's body.
pub fn entry_header(entry: &Entry) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[0] = VERSION;
    header[1] = match entry.kind {
        EntryKind::Noop => KIND_NOOP,
        EntryKind::Command(_) => KIND_COMMAND,
        EntryKind::Membership(_) => KIND_MEMBERSHIP,
    };
    header[2..].copy_from_slice(&entry.term.0.to_le_bytes());
    header
}

/// Whether an encoded entry is a command. The command's bytes follow the header.
pub fn is_command(bytes: &[u8]) -> bool {
    matches!(bytes, [VERSION, KIND_COMMAND, ..])
}

/// Decodes the entry at `index`.
pub fn decode_entry(index: u64, bytes: &[u8]) -> Result<Entry, CodecError> {
    let mut reader = fields_of(bytes)?;
    let kind = reader.u8().ok_or(Short)?;
    let term = Term(reader.u64().ok_or(Short)?);
    let kind = match kind {
        KIND_NOOP => EntryKind::Noop,
        KIND_COMMAND => EntryKind::Command(Payload::from(reader.0)),
        KIND_MEMBERSHIP => EntryKind::Membership(decode_membership(reader.0)?),
        other => return Err(CodecError::Kind(other)),
    };
    Ok(Entry {
        index: LogIndex(index),
        term,
        kind,
    })
}

/// Encodes a membership, for its log entry, the state machine and snapshots.
pub fn encode_membership(membership: &Membership) -> Vec<u8> {
    let mut out = vec![VERSION];
    out.extend_from_slice(&membership.next_node_id.to_le_bytes());
    put_len(&mut out, membership.members.len());
    for (id, member) in &membership.members {
        out.extend_from_slice(&id.0.to_le_bytes());
        put_len(&mut out, member.context.len());
        out.extend_from_slice(&member.context);
    }
    put_ids(&mut out, &membership.voters);
    out.push(u8::from(membership.outgoing.is_some()));
    if let Some(outgoing) = &membership.outgoing {
        put_ids(&mut out, outgoing);
    }
    put_priorities(&mut out, membership);
    out
}

/// Appends the priorities of all members in id order, unless all are the default. That matches the
/// format of releases without priorities, which ignore trailing bytes.
fn put_priorities(out: &mut Vec<u8>, membership: &Membership) {
    let mut priorities = membership.members.values().map(|member| member.priority);
    if priorities.clone().any(|own| own != DEFAULT_PRIORITY) {
        out.extend(priorities.by_ref().flat_map(u32::to_le_bytes));
    }
}

/// Decodes the output of [`encode_membership`]. Empty input is the empty membership.
pub fn decode_membership(bytes: &[u8]) -> Result<Membership, CodecError> {
    if bytes.is_empty() {
        return Ok(empty_membership());
    }
    let mut reader = fields_of(bytes)?;
    let next_node_id = reader.u64().ok_or(Short)?;
    let mut members = BTreeMap::new();
    for _ in 0..reader.u32().ok_or(Short)? {
        let id = NodeId(reader.u64().ok_or(Short)?);
        let length = reader.u32().ok_or(Short)? as usize;
        let context = reader.bytes(length).ok_or(Short)?;
        let member = Member {
            // The record is the only place where the role is stored.
            witness: MemberContext::decode(context).witness,
            ..Member::new(Payload::from(context))
        };
        members.insert(id, member);
    }
    let voters = read_ids(&mut reader)?;
    let outgoing = if reader.u8().ok_or(Short)? == 1 {
        Some(read_ids(&mut reader)?)
    } else {
        None
    };
    if !reader.0.is_empty() {
        for member in members.values_mut() {
            member.priority = reader.u32().ok_or(Short)?;
        }
    }
    Ok(Membership {
        members,
        voters,
        outgoing,
        next_node_id,
    })
}

/// The membership of a node that has not learned of any cluster.
pub fn empty_membership() -> Membership {
    Membership {
        members: BTreeMap::new(),
        voters: BTreeSet::new(),
        outgoing: None,
        next_node_id: 1,
    }
}

/// Encodes the hard state: term, vote (0 for none) and advisory commit index, each a u64.
pub fn encode_hard_state(state: &HardState) -> Vec<u8> {
    let mut out = vec![VERSION];
    out.extend_from_slice(&state.term.0.to_le_bytes());
    out.extend_from_slice(&state.vote.map_or(0, |id| id.0).to_le_bytes());
    out.extend_from_slice(&state.commit.0.to_le_bytes());
    out
}

/// Reads what [`encode_hard_state`] wrote.
pub fn decode_hard_state(bytes: &[u8]) -> Result<HardState, CodecError> {
    let mut reader = fields_of(bytes)?;
    let term = Term(reader.u64().ok_or(Short)?);
    let vote = match reader.u64().ok_or(Short)? {
        0 => None,
        id => Some(NodeId(id)),
    };
    Ok(HardState {
        term,
        vote,
        commit: LogIndex(reader.u64().ok_or(Short)?),
    })
}

fn put_len(out: &mut Vec<u8>, length: usize) {
    let length = u32::try_from(length).expect("members and contexts are bounded far below 4 GiB");
    out.extend_from_slice(&length.to_le_bytes());
}

fn put_ids(out: &mut Vec<u8>, ids: &BTreeSet<NodeId>) {
    put_len(out, ids.len());
    for id in ids {
        out.extend_from_slice(&id.0.to_le_bytes());
    }
}

/// The fields after a record's version byte.
fn fields_of(record: &[u8]) -> Result<Fields<'_>, CodecError> {
    match record {
        [VERSION, rest @ ..] => Ok(Fields(rest)),
        [other, ..] => Err(CodecError::Version(*other)),
        [] => Err(Short),
    }
}

fn read_ids(reader: &mut Fields<'_>) -> Result<BTreeSet<NodeId>, CodecError> {
    (0..reader.u32().ok_or(Short)?)
        .map(|_| Ok(NodeId(reader.u64().ok_or(Short)?)))
        .collect()
}

/// Converts a position to the WAL's representation: an index and an opaque tag, which holds the
/// term.
pub fn start_of(position: LogPosition) -> Start {
    Start {
        index: position.index.0,
        tag: position.term.0,
    }
}

/// The inverse of [`start_of`].
pub fn position_of(start: Start) -> LogPosition {
    LogPosition {
        index: LogIndex(start.index),
        term: Term(start.tag),
    }
}
