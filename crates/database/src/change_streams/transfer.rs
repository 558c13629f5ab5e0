//! The peer requests that transfer change history. Numbers are little-endian.
//!
//! ```text
//! version 1  request  after u64
//!            reply    since u64 · [records]
//! version 2  request  after u64 · offset u32
//!            reply    cluster id 16 · since u64 · [0 u8 · records | 1 u8 · record length u32 · bytes]
//! records    until u64 · (index u64 · length u32 · record)…
//! ```
//!
//! The request's length selects the version; a member that knows only version 1 rejects version 2.
//! The bracketed part is absent if the position is not retained. Version 1 cannot carry a record
//! larger than a peer frame.

use node::{ChangeBatch, HistoryError, HistoryPart, HistoryPosition, Node};

/// The request kind on the peer transport.
pub const CHANGES: u8 = 2;
/// The limit on the record bytes in one reply.
const REPLY_BYTES: usize = 1 << 20;
/// The frame limit of members that use version 1.
const WHOLE_RECORD_BYTES_MAX: u32 = 64 << 20;

const RECORDS: u8 = 0;
const FRAGMENT: u8 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Version {
    WholeRecords,
    Parts,
}

/// A donor's reply.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Reply {
    /// The donor's history starts after this log index.
    pub since: u64,
    /// `None` if the position is not retained.
    pub part: Option<HistoryPart>,
}

/// Serves another member's request.
pub fn answer(node: &Node, request: &[u8]) -> Result<Vec<u8>, String> {
    answer_within(node, request, REPLY_BYTES)
}

/// [`answer`] with at most `bytes_max` bytes of records in the reply.
pub fn answer_within(node: &Node, request: &[u8], bytes_max: usize) -> Result<Vec<u8>, String> {
    let (version, at) = decode_request(request)
        .ok_or_else(|| format!("invalid change history request ({} bytes)", request.len()))?;
    let part = match node.change_part(at, bytes_max) {
        Ok(HistoryPart::Fragment { record_bytes, .. }) if version == Version::WholeRecords => {
            if record_bytes >= WHOLE_RECORD_BYTES_MAX {
                return Err(format!(
                    "a change record of {record_bytes} bytes requires a newer release to fetch"
                ));
            }
            node.changes_after(at.after, bytes_max)
                .map(HistoryPart::Records)
        }
        part => part,
    };
    let reply = match part {
        Ok(part) => Reply {
            since: node.change_history().since,
            part: Some(part),
        },
        Err(HistoryError::Lost { since }) => Reply { since, part: None },
        Err(error @ HistoryError::OutOfDescriptors) => return Err(error.to_string()),
    };
    Ok(reply.encode(version, node.status().cluster_id))
}

pub(super) fn encode_request(version: Version, at: HistoryPosition) -> Vec<u8> {
    let mut bytes = at.after.to_le_bytes().to_vec();
    if version == Version::Parts {
        bytes.extend(at.offset.to_le_bytes());
    }
    bytes
}

impl Reply {
    /// `None` if the reply is malformed or comes from another cluster.
    pub(super) fn decode(
        version: Version,
        cluster_id: [u8; 16],
        mut bytes: &[u8],
    ) -> Option<Reply> {
        let bytes = &mut bytes;
        if version == Version::Parts && take::<16>(bytes)? != cluster_id {
            return None;
        }
        let since = u64::from_le_bytes(take(bytes)?);
        if bytes.is_empty() {
            return Some(Reply { since, part: None });
        }
        let [kind] = if version == Version::Parts {
            take(bytes)?
        } else {
            [RECORDS]
        };
        let part = match kind {
            RECORDS => HistoryPart::Records(decode_records(bytes)?),
            FRAGMENT => HistoryPart::Fragment {
                record_bytes: u32::from_le_bytes(take(bytes)?),
                bytes: bytes.to_vec(),
            },
            _ => return None,
        };
        Some(Reply {
            since,
            part: Some(part),
        })
    }

    fn encode(&self, version: Version, cluster_id: [u8; 16]) -> Vec<u8> {
        let mut reply = Vec::new();
        if version == Version::Parts {
            reply.extend(cluster_id);
        }
        reply.extend(self.since.to_le_bytes());
        match &self.part {
            None => {}
            Some(HistoryPart::Records(batch)) => {
                reply.extend((version == Version::Parts).then_some(RECORDS));
                reply.extend(batch.until.to_le_bytes());
                for (index, record) in &batch.records {
                    reply.extend(index.to_le_bytes());
                    reply.extend((record.len() as u32).to_le_bytes());
                    reply.extend_from_slice(record);
                }
            }
            Some(HistoryPart::Fragment {
                record_bytes,
                bytes,
            }) => {
                reply.push(FRAGMENT);
                reply.extend(record_bytes.to_le_bytes());
                reply.extend_from_slice(bytes);
            }
        }
        reply
    }
}

fn decode_request(mut bytes: &[u8]) -> Option<(Version, HistoryPosition)> {
    let after = u64::from_le_bytes(take(&mut bytes)?);
    if bytes.is_empty() {
        return Some((Version::WholeRecords, HistoryPosition::after(after)));
    }
    let offset = u32::from_le_bytes(bytes.try_into().ok()?);
    Some((Version::Parts, HistoryPosition { after, offset }))
}

fn decode_records(bytes: &mut &[u8]) -> Option<ChangeBatch> {
    let (until, mut records) = (u64::from_le_bytes(take(bytes)?), Vec::new());
    while !bytes.is_empty() {
        let index = u64::from_le_bytes(take(bytes)?);
        let length = u32::from_le_bytes(take(bytes)?) as usize;
        records.push((index, bytes.split_off(..length)?.to_vec()));
    }
    Some(ChangeBatch { records, until })
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_keeps_its_released_encoding() {
        let bytes = b"\x03\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x02\0\0\0ab";
        let batch = ChangeBatch {
            records: vec![(5, b"ab".to_vec())],
            until: 9,
        };
        let reply = Reply {
            since: 3,
            part: Some(HistoryPart::Records(batch)),
        };
        let version = Version::WholeRecords;
        assert_eq!(
            encode_request(version, HistoryPosition::after(3)),
            bytes[..8]
        );
        assert_eq!(reply.encode(version, [1; 16]), bytes);
        assert_eq!(Reply::decode(version, [1; 16], bytes), Some(reply));
        assert_eq!(Reply::decode(version, [1; 16], &bytes[..29]), None);
    }

    #[test]
    fn a_reply_from_another_cluster_is_rejected() {
        let reply = Reply {
            since: 3,
            part: None,
        };
        let bytes = reply.encode(Version::Parts, [1; 16]);
        assert_eq!(Reply::decode(Version::Parts, [2; 16], &bytes), None);
        assert_eq!(Reply::decode(Version::Parts, [1; 16], &bytes), Some(reply));
    }
}
