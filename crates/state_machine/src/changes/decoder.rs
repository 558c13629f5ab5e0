//! Decodes a change record piece by piece, so that a reader need not hold all of a large one.

use super::{Change, ChangedEntry, VERSION, VERSION_WITH_TIMES, kind, read_kind, uuid};
use crate::catalog::Namespace;
use crate::cluster_time::ChangeTimes;
use crate::command::SessionStamp;
use crate::fields::{DecodeError, Input};

/// The state that carries over from one piece of a record to the next.
#[derive(Debug, Clone)]
pub struct ChangeDecoder {
    time_ms: i64,
    times: Option<ChangeTimes>,
    transaction: Option<SessionStamp>,
    namespace: Namespace,
    uuid: [u8; 16],
}

impl ChangeDecoder {
    /// Reads a record's header and advances `bytes` past it.
    pub fn new(bytes: &mut &[u8]) -> Result<ChangeDecoder, DecodeError> {
        let mut input = Input::new(bytes);
        let version = input.u8("version")?;
        if version != VERSION && version != VERSION_WITH_TIMES {
            return Err(DecodeError::Version(version));
        }
        let time_ms = input.i64("time")?;
        let times = (version == VERSION_WITH_TIMES).then(|| ChangeTimes::decode(&mut input));
        let times = times.transpose()?;
        let transaction = input.optional("transaction", |input| {
            Ok(SessionStamp {
                lsid: input.bytes("lsid")?.to_vec(),
                txn_number: input.i64("transaction number")?,
            })
        })?;
        *bytes = input.remaining();
        Ok(ChangeDecoder {
            time_ms,
            times,
            transaction,
            namespace: Namespace::new("", ""),
            uuid: [0; 16],
        })
    }

    /// Reads one change and advances `bytes` past it. On an error `bytes` is unchanged, and the
    /// call may be repeated with a longer piece that starts at the same offset.
    pub fn next_change(&mut self, bytes: &mut &[u8]) -> Result<Change, DecodeError> {
        let mut input = Input::new(bytes);
        let kind = loop {
            match input.u8("kind")? {
                kind::COLLECTION => {
                    (self.namespace, self.uuid) = (input.namespace()?, uuid(&mut input)?);
                }
                kind => break read_kind(&mut input, kind)?,
            }
        };
        *bytes = input.remaining();
        Ok(Change {
            namespace: self.namespace.clone(),
            uuid: self.uuid,
            kind,
        })
    }

    /// Combines decoded changes with the record's header.
    pub fn entry(&self, changes: Vec<Change>) -> ChangedEntry {
        ChangedEntry {
            time_ms: self.time_ms,
            times: self.times,
            transaction: self.transaction.clone(),
            changes,
        }
    }
}
