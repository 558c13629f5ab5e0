//! The encoding of a link probe; see `docs/internals/peer_protocol.md`.

use byte_fields::Fields;

const PROBE_TAG: u8 = 0x81;
/// More than the payload of an Ethernet frame.
const LARGE_PROBE_BYTES: usize = 1_600;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Size {
    Small = 0,
    Large = 1,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ProbeId {
    /// Identifies the pair.
    pub number: u64,
    pub size: Size,
}

impl ProbeId {
    /// A large probe carries `report`, which so has a second way past a stalled connection.
    pub fn encode(self, report: &[u8]) -> Vec<u8> {
        let mut bytes = vec![PROBE_TAG, self.size as u8];
        bytes.extend(self.number.to_le_bytes());
        if self.size == Size::Large {
            bytes.extend(report);
            bytes.resize(LARGE_PROBE_BYTES.max(bytes.len()), 0);
        }
        bytes
    }

    /// Also returns the bytes that follow, which may start with a report.
    pub fn decode(bytes: &[u8]) -> Option<(ProbeId, &[u8])> {
        let mut fields = Fields(bytes.strip_prefix(&[PROBE_TAG])?);
        let size = *[Size::Small, Size::Large].get(usize::from(fields.u8()?))?;
        let number = fields.u64()?;
        Some((ProbeId { number, size }, fields.0))
    }
}
