//! Deletes the data of dropped collections and indexes, in bounded commands.
//!
//! A drop leaves a marker key that names the *space*, the key prefix of the dropped data. From
//! command format 7 on, each space is removed by one prefix deletion, which the state checksum
//! covers only through the deletion of the marker key. Earlier formats delete key by key.

use std::ops::Bound;

use document::Edition;
use storage_engine::{Engine, StorageFault};

use super::overlay::Overlay;
use super::{OrFault, Stop};
use crate::catalog::damaged;
use crate::keyspace::{self, DROPPED, DroppedSpace};
use crate::limits::RECLAIM_KEYS_MAX;
use crate::reply::Reply;

const FROM: [u8; 1] = [DROPPED];
const TO: [u8; 1] = [DROPPED + 1];

/// Whether any dropped data awaits reclamation.
pub(crate) fn pending(engine: &dyn Engine, as_of: u64) -> Result<bool, StorageFault> {
    let mut dropped = engine.range(Bound::Included(&FROM), Bound::Excluded(&TO), as_of);
    dropped.next().transpose().map(|first| first.is_some())
}

pub(super) fn run(overlay: &mut Overlay<'_>, limit: u32) -> Result<Reply, Stop> {
    let mut left = limit.clamp(1, RECLAIM_KEYS_MAX);
    let dropped = overlay.range_before(Bound::Included(&FROM), Bound::Excluded(&TO));
    for entry in dropped {
        let (key, resume) = entry.or_fault()?;
        let space = keyspace::dropped_of_key(&key).ok_or_else(|| {
            Stop::Fault(damaged("reclaiming dropped data", "a key of unknown kind"))
        })?;
        if overlay.edition >= Edition::Fourth {
            if left == 0 {
                overlay.set_reclaim_pending(true);
                return Ok(Reply::Reclaimed { more: true });
            }
            left -= 1;
            overlay.reclaimed.push(space);
        } else if let Some(last) = reclaim_space(overlay, space, &resume, &mut left)? {
            overlay.put(key.to_vec(), last);
            overlay.set_reclaim_pending(true);
            return Ok(Reply::Reclaimed { more: true });
        }
        overlay.delete(key.to_vec());
    }
    overlay.set_reclaim_pending(false);
    Ok(Reply::Reclaimed { more: false })
}

/// Deletes up to `left` keys of `space`. Starts after `resume`, to skip the tombstones that earlier
/// commands left. Returns the last key deleted if more remain; `None` once the space is empty.
fn reclaim_space(
    overlay: &mut Overlay<'_>,
    space: DroppedSpace,
    resume: &[u8],
    left: &mut u32,
) -> Result<Option<Vec<u8>>, Stop> {
    let prefix = space.prefix();
    let end = keyspace::prefix_end(&prefix);
    let from = match resume {
        [] => Bound::Included(&prefix[..]),
        last => Bound::Excluded(last),
    };
    let entries = overlay.range_before(from, end.as_ref().map(Vec::as_slice));
    let mut last = resume.to_vec();
    for entry in entries {
        if *left == 0 {
            return Ok(Some(last));
        }
        let (key, _) = entry.or_fault()?;
        last = key.to_vec();
        overlay.delete(last.clone());
        *left -= 1;
    }
    Ok(None)
}
