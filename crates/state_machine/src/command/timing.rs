//! An envelope around an encoded command, with the times that the leader knows only when it
//! proposes the command. The command inside keeps its own version.

use std::sync::Arc;

use bson::Timestamp;

use crate::cluster_time::{pack, unpack};
use crate::feature_level::FEATURE_LEVEL_TIMING;
use crate::fields::{Input, Output};

pub(super) const VERSION_OF_TIMING: u8 = 8;

/// The version and the command kind.
const TAG: [u8; 2] = [VERSION_OF_TIMING, 41];
const ENVELOPE_BYTES: usize = TAG.len() + size_of::<i64>() + size_of::<u64>();

/// The times of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The leader's wall clock when it queued the entry for its log, in milliseconds since the
    /// epoch. This can be long after the command was planned.
    pub appended_ms: i64,
    /// The greatest timestamp that the leader has filled in for the command. The entry's cluster
    /// time is at least this.
    pub last_timestamp: Option<Timestamp>,
}

impl Timing {
    /// Puts the envelope around an encoded command, if every member can read it. This moves the
    /// bytes, so commands with documents use [`crate::Command::encode_timed`].
    pub fn wrap(self, mut command: Vec<u8>, feature_level: u32) -> Vec<u8> {
        if feature_level >= FEATURE_LEVEL_TIMING {
            command.reserve_exact(ENVELOPE_BYTES);
            command.splice(..0, self.encode());
        }
        command
    }

    /// Replaces `appended_ms` in the envelope, if there is one.
    pub fn refresh(bytes: &mut Arc<[u8]>, appended_ms: i64) {
        if let (Some(timing), _) = Timing::split(bytes) {
            let timing = Timing {
                appended_ms,
                ..timing
            };
            Arc::make_mut(bytes)[..ENVELOPE_BYTES].copy_from_slice(&timing.encode());
        }
    }

    /// Separates the envelope from the command. A truncated envelope is left in place, where it
    /// fails to decode as a command.
    pub(crate) fn split(bytes: &[u8]) -> (Option<Timing>, &[u8]) {
        let decode = || {
            let mut input = Input::new(bytes.strip_prefix(&TAG)?);
            let appended_ms = input.i64("time").ok()?;
            let packed = input.u64("timestamp").ok()?;
            let last_timestamp = (packed != 0).then(|| unpack(packed));
            Some((
                Some(Timing {
                    appended_ms,
                    last_timestamp,
                }),
                input.remaining(),
            ))
        };
        decode().unwrap_or((None, bytes))
    }

    fn encode(self) -> Vec<u8> {
        let mut output = Output::with_capacity(ENVELOPE_BYTES);
        self.write(&mut output);
        output.bytes
    }

    pub(super) fn write(self, output: &mut Output) {
        output.bytes.extend(TAG);
        output.i64(self.appended_ms);
        output.u64(self.last_timestamp.map_or(0, pack));
    }
}
