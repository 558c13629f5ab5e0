//! Claims the disk space of a large commit, which is applied as a whole or not at all.

use std::time::Duration;

use node::SpaceClaim;
use state_machine::Transaction;

use crate::{Database, Error, ErrorKind};

/// The reserve of the disk absorbs a commit that needs less.
const CLAIMED_BYTES_MIN: u64 = 8 << 20;
/// A commit waits for space until this long has passed without a gain of `PROGRESS_BYTES`.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(4);
const PROGRESS_BYTES: u64 = 1 << 20;
const POLL_PERIOD: Duration = Duration::from_millis(50);

/// The bytes that applying a commit of `encoded_bytes` adds to the tables and the change history.
pub(super) fn applied_bytes(transaction: &Transaction, encoded_bytes: usize) -> usize {
    // A pre-image usually comes with a post-image.
    transaction.bytes() + encoded_bytes + 2 * transaction.pre_image_bytes()
}

/// Waits while the member makes room for `bytes`, and fails if it cannot.
pub(super) async fn claim(
    database: &Database,
    bytes: usize,
) -> Result<Option<SpaceClaim<'_>>, Error> {
    let (runtime, bytes) = (&database.runtime, bytes as u64);
    if bytes < CLAIMED_BYTES_MIN {
        return Ok(None);
    }
    let mut claim = database.node.claim_space(bytes);
    let (mut most, mut since) = (0, runtime.now());
    while let Err(left) = claim.try_grant() {
        if !database.topology.view().is_primary() {
            return Err(ErrorKind::NotLeader.into());
        }
        if left >= most + PROGRESS_BYTES {
            (most, since) = (left, runtime.now());
        } else if runtime.since(since) >= PROGRESS_TIMEOUT {
            let what = format!(
                "the commit needs {} MiB of disk space, but only {} MiB are left; use smaller \
                 transactions, or retry when space is freed",
                bytes.div_ceil(1 << 20),
                left >> 20
            );
            return Err(ErrorKind::DiskFull(what).into());
        }
        runtime.sleep(POLL_PERIOD).await;
    }
    Ok(Some(claim))
}
