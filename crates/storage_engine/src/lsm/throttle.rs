//! Throttles flush and compaction to limit their impact on clients: they work in pieces, start
//! writeback after each piece, and pause in between. Pauses shorten as the backlog grows.
//!
//! Without the early writeback, the sync at the end of a table would write tens of megabytes and
//! delay the WAL's next sync.

use std::time::{Duration, Instant};

/// The bytes of entries processed between two pauses. The WAL's next sync may have to wait for the
/// writeback of one such piece from each member that shares the disk.
const PIECE_BYTES: u64 = 256 << 10;
/// The piece size when unthrottled: larger pieces spend less time waiting for the disk.
const URGENT_PIECE_BYTES: u64 = 1 << 20;
/// The ratio of pause time to work time.
const PAUSE_RATIO: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// One unit of flush or compaction work between two pauses.
pub(crate) struct Piece {
    pub bytes: u64,
    began: Instant,
}

impl Piece {
    pub fn begin(is_urgent: bool) -> Self {
        Self {
            bytes: if is_urgent {
                URGENT_PIECE_BYTES
            } else {
                PIECE_BYTES
            },
            began: Instant::now(),
        }
    }

    /// The full pause that is due if the piece ends now.
    pub fn rest(&self) -> Duration {
        (self.began.elapsed() * PAUSE_RATIO).min(PAUSE_MAX)
    }
}
