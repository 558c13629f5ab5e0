//! The applied position (how far the state machine has applied the log), and the record that stores
//! it.

use storage_engine::{Checkpoint, StorageFault};

use crate::catalog::damaged;
use crate::checksum::Checksum;
use crate::fields::{DecodeError, Input, Output};
use crate::keyspace;

/// The format version of the applied position's record. It also versions the rest of the key space.
const FORMAT_VERSION: u8 = 1;
/// The version of a record that has the same fields, followed by the checksum.
const FORMAT_VERSION_OF_CHECKSUM: u8 = 2;

/// The last applied log entry, and the membership as of that entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AppliedPosition {
    /// The last applied log index; 0 if no entry has been applied.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The last applied membership, as bytes that this crate does not parse; empty if there was
    /// none.
    pub membership: Vec<u8>,
    /// The checksum of all writes up to `index`; `None` before the first entry of command format 7.
    pub checksum: Option<Checksum>,
}

impl AppliedPosition {
    /// Reads the applied position that a member would have after opening a copy of the checkpoint.
    pub fn of_checkpoint(checkpoint: &Checkpoint) -> Result<Self, StorageFault> {
        let record = checkpoint.get(&keyspace::applied_key())?;
        Self::of_record(record.as_deref(), checkpoint.version())
    }

    pub(crate) fn of_record(record: Option<&[u8]>, durable: u64) -> Result<Self, StorageFault> {
        let action = "reading the applied position";
        let position = record.map(decode_applied).transpose();
        let position = position
            .map_err(|error| damaged(action, error))?
            .unwrap_or_default();
        if position.index != durable {
            let detail = format!("position {} at version {durable}", position.index);
            return Err(damaged(action, detail));
        }
        Ok(position)
    }
}

/// The stored record of a position.
pub fn encode_applied(applied: &AppliedPosition) -> Vec<u8> {
    let mut output = Output::default();
    output.u8(match applied.checksum {
        Some(_) => FORMAT_VERSION_OF_CHECKSUM,
        None => FORMAT_VERSION,
    });
    output.u64(applied.index);
    output.u64(applied.term);
    output.bytes(&applied.membership);
    if let Some(checksum) = applied.checksum {
        output.u64(checksum.0);
    }
    output.bytes
}

/// The inverse of [`encode_applied`].
pub fn decode_applied(bytes: &[u8]) -> Result<AppliedPosition, DecodeError> {
    let mut input = Input::new(bytes);
    let version = input.u8("version")?;
    if !(FORMAT_VERSION..=FORMAT_VERSION_OF_CHECKSUM).contains(&version) {
        return Err(DecodeError::Version(version));
    }
    let applied = AppliedPosition {
        index: input.u64("applied index")?,
        term: input.u64("applied term")?,
        membership: input.bytes("membership")?.to_vec(),
        checksum: match version {
            FORMAT_VERSION => None,
            _ => Some(Checksum(input.u64("checksum")?)),
        },
    };
    input.finish()?;
    Ok(applied)
}
