//! The resume position of an import, from which any member that has the snapshot can continue.

use super::error::{ChunkError, ImportError};

const VERSION: u8 = 1;
const FIXED_BYTES: usize = 1 + 8 + 8 + 4;

/// The entries of one snapshot that were transferred so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// Log index of the snapshot.
    pub index: u64,
    /// The last key transferred; empty before the first.
    pub after: Vec<u8>,
    /// The number of entries.
    pub entries: u64,
    /// CRC-32C over all entries, in their chunk encoding.
    pub digest: u32,
}

impl Progress {
    pub(super) fn new(index: u64) -> Progress {
        Progress {
            index,
            ..Progress::default()
        }
    }

    /// Compares the received entries with the totals that the last chunk declares.
    pub(super) fn check_totals(&self, announced: u64, digest: u32) -> Result<(), ImportError> {
        let received = self.entries;
        if announced != received || digest != self.digest {
            return Err(ImportError::Content {
                announced,
                received,
            });
        }
        Ok(())
    }

    pub(super) fn add(&mut self, key: &[u8]) {
        self.after.clear();
        self.after.extend_from_slice(key);
        self.entries += 1;
    }

    /// Adds the entries of a chunk to the digest.
    pub(super) fn add_body(&mut self, plain: &[u8]) {
        self.digest = crc32c::crc32c_append(self.digest, plain);
    }

    /// Encodes version, index, entries, digest and key; empty if nothing was transferred.
    pub fn encode(&self) -> Vec<u8> {
        if self.entries == 0 {
            return Vec::new();
        }
        let mut bytes = Vec::with_capacity(FIXED_BYTES + self.after.len());
        bytes.push(VERSION);
        bytes.extend_from_slice(&self.index.to_le_bytes());
        bytes.extend_from_slice(&self.entries.to_le_bytes());
        bytes.extend_from_slice(&self.digest.to_le_bytes());
        bytes.extend_from_slice(&self.after);
        bytes
    }

    /// Decodes the progress of an importer of the snapshot at `index`.
    pub fn decode(index: u64, bytes: &[u8]) -> Result<Progress, ChunkError> {
        let nothing = Progress::new(index);
        let Some((version, rest)) = bytes.split_first() else {
            return Ok(nothing);
        };
        if *version != VERSION {
            return Err(ChunkError::Version(*version));
        }
        let (Some((found, rest)), true) = (rest.split_first_chunk(), bytes.len() > FIXED_BYTES)
        else {
            return Err(ChunkError::Length {
                announced: FIXED_BYTES + 1,
                found: bytes.len(),
            });
        };
        let found = u64::from_le_bytes(*found);
        if found != index {
            return Err(ChunkError::Index {
                found,
                expected: index,
            });
        }
        let (entries, rest) = rest.split_at(8);
        let (digest, after) = rest.split_at(4);
        Ok(Progress {
            entries: u64::from_le_bytes(entries.try_into().expect("eight bytes")),
            digest: u32::from_le_bytes(digest.try_into().expect("four bytes")),
            after: after.to_vec(),
            ..nothing
        })
    }
}
