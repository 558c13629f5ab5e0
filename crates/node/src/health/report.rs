//! The health report and its encoding; see `docs/internals/peer_protocol.md`.
//!
//! It is the payload of a ping. Earlier releases ignore a payload that does not start with the
//! version of a checksum report.

use std::collections::BTreeMap;
use std::time::Duration;

use byte_fields::Fields;
use consensus::NodeId;

const REPORT_TAG: u8 = 0x80;

/// What an unhealthy member waits for. The numbers are part of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthCause {
    /// The process is not scheduled, although it uses little CPU time.
    Cpu = 0,
    /// Writes or syncs of the WAL.
    Wal = 1,
    /// Reads of the storage engine's files.
    Reads = 2,
    /// The apply thread.
    Apply = 3,
    /// The links to the other members.
    Network = 4,
}

/// One value for each cause that a member measures itself, indexed by the cause's number.
pub(super) type Local<T> = [T; HealthCause::Network as usize];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    /// The sender's time in milliseconds. It orders the reports that use different connections.
    pub sequence: u64,
    /// Asks the receiver for its reports.
    pub is_suspicious: bool,
    pub is_unhealthy: bool,
    pub can_lead: bool,
    /// Set for a few seconds after the sender has begun a handover, and while it attributes a
    /// symptom to the load.
    pub handed_over: Option<HealthCause>,
    /// The high estimates of the sender's waits.
    pub waits: Local<Duration>,
    /// The members that the sender probes.
    pub links: BTreeMap<NodeId, LinkReport>,
}

/// What a member's probes of one peer show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LinkReport {
    pub waits: Waits,
    /// The sustained wait is long, or the probes have needed two retransmissions of a series.
    pub is_suspect: bool,
}

/// The two estimates of a window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Waits {
    pub sustained: Duration,
    pub high: Duration,
}

impl HealthCause {
    /// All causes. Each precedes those that it can produce as a symptom.
    pub const ALL: [Self; 5] = [
        Self::Cpu,
        Self::Wal,
        Self::Reads,
        Self::Apply,
        Self::Network,
    ];

    /// The label in metrics and in the server log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Wal => "wal",
            Self::Reads => "reads",
            Self::Apply => "apply",
            Self::Network => "network",
        }
    }
}

impl std::fmt::Display for HealthCause {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Cpu => "CPU starvation",
            Self::Wal => "slow WAL writes",
            Self::Reads => "slow disk reads",
            Self::Apply => "slow apply",
            Self::Network => "packet loss or low bandwidth",
        })
    }
}

impl Report {
    pub fn supersedes(&self, known: Option<&Report>) -> bool {
        known.is_none_or(|known| known.sequence < self.sequence)
    }

    pub fn encode(&self) -> Vec<u8> {
        let millis = |wait: Duration| u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let mut bytes = vec![
            REPORT_TAG,
            self.is_suspicious.into(),
            self.is_unhealthy.into(),
            self.can_lead.into(),
            self.handed_over.map_or(u8::MAX, |cause| cause as u8),
        ];
        bytes.extend(self.sequence.to_le_bytes());
        for wait in self.waits {
            bytes.extend(millis(wait).to_le_bytes());
        }
        let count = u8::try_from(self.links.len()).unwrap_or(u8::MAX);
        bytes.push(count);
        for (peer, link) in self.links.iter().take(count.into()) {
            bytes.extend(peer.0.to_le_bytes());
            bytes.extend(millis(link.waits.sustained).to_le_bytes());
            bytes.extend(millis(link.waits.high).to_le_bytes());
            bytes.push(link.is_suspect.into());
        }
        bytes
    }

    /// Ignores trailing bytes, so that a later release can add fields.
    pub fn decode(bytes: &[u8]) -> Option<Report> {
        let mut fields = Fields(bytes.strip_prefix(&[REPORT_TAG])?);
        let read = |fields: &mut Fields<'_>| Some(Duration::from_millis(fields.u32()?.into()));
        let mut report = Report {
            is_suspicious: fields.u8()? != 0,
            is_unhealthy: fields.u8()? != 0,
            can_lead: fields.u8()? != 0,
            handed_over: HealthCause::ALL.get(usize::from(fields.u8()?)).copied(),
            sequence: fields.u64()?,
            ..Report::default()
        };
        for wait in &mut report.waits {
            *wait = read(&mut fields)?;
        }
        for _ in 0..fields.u8()? {
            let peer = NodeId(fields.u64()?);
            let waits = Waits {
                sustained: read(&mut fields)?,
                high: read(&mut fields)?,
            };
            let is_suspect = fields.u8()? != 0;
            report.links.insert(peer, LinkReport { waits, is_suspect });
        }
        Some(report)
    }
}
