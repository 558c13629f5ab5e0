//! Keeps flush and compaction from disturbing clients: they work in pieces, hand each piece to the
//! disk, and rest in between, the less the more work waits.
//!
//! Without the pieces, the sync at the end of a table would write tens of megabytes, for which the
//! WAL's next sync would have to wait.

use std::time::{Duration, Instant};

/// Bytes of entries in a piece. The WAL's next sync may have to wait for one piece of each member
/// on the disk.
const PIECE_BYTES: u64 = 256 << 10;
/// The same in a hurry: more time goes into work, less into waiting for the disk.
const HURRIED_PIECE_BYTES: u64 = 1 << 20;
/// How many times as long as the piece its rest is.
const REST_RATIO: u32 = 3;
const REST_MAX: Duration = Duration::from_millis(50);

/// One piece of work.
pub(crate) struct Piece {
    pub bytes: u64,
    began: Instant,
}

impl Piece {
    pub fn begin(in_a_hurry: bool) -> Self {
        Self {
            bytes: if in_a_hurry {
                HURRIED_PIECE_BYTES
            } else {
                PIECE_BYTES
            },
            began: Instant::now(),
        }
    }

    /// The full rest that is due if the piece ends now.
    pub fn rest(&self) -> Duration {
        (self.began.elapsed() * REST_RATIO).min(REST_MAX)
    }
}
