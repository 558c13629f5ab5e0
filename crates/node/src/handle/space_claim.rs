//! Disk space for work that writes much more than its log entry shows, and cannot stop halfway.
//!
//! A claim is checked against this member's disk and the other claims. Ordinary writes continue
//! meanwhile; the core limits those (`core/disk_space.rs`).

use std::sync::atomic::Ordering;

use crate::handle::Node;
use crate::workers::space_keeper::{can_abort_builds, free_bytes};

/// A request for disk space. While it does not fit, the member gives up its old WAL, versions and change
/// history. Drop it once the work is applied.
pub struct SpaceClaim<'a> {
    node: &'a Node,
    bytes: u64,
    is_granted: bool,
}

impl Node {
    /// Requests disk space; see [`SpaceClaim::try_grant`].
    pub fn claim_space(&self, bytes: u64) -> SpaceClaim<'_> {
        self.parts()
            .gauges
            .claimed_bytes
            .fetch_add(bytes, Ordering::Relaxed);
        SpaceClaim {
            node: self,
            bytes,
            is_granted: false,
        }
    }

    /// Measures the free space, less the pending flushes. Unlimited if the system does not report it.
    pub fn free_disk_bytes(&self) -> u64 {
        let engine = self.reader().engine_stats();
        let free = (self.parts().file_system)().and_then(|it| free_bytes(it, &engine));
        free.unwrap_or(u64::MAX)
    }

    /// Whether `bytes` more would leave the disk far from its reserve.
    pub fn has_ample_disk_space(&self, bytes: u64) -> bool {
        let protected =
            (self.parts().file_system)().map_or(0, crate::disk_reserve::protected_space);
        let claimed = self.parts().gauges.claimed_bytes.load(Ordering::Relaxed);
        self.free_disk_bytes() >= protected + claimed + bytes
    }

    /// Whether the disk has room to abort the index builds after another step.
    pub fn can_abort_builds(&self) -> bool {
        can_abort_builds(&self.reader(), self.free_disk_bytes())
    }

    /// Whether this member leads and rejects writes, because its own disk or a quorum's is full.
    pub fn lacks_disk_space(&self) -> bool {
        self.parts().gauges.lacks_disk_space.load(Ordering::Relaxed)
    }
}

impl SpaceClaim<'_> {
    /// Grants the claim, or fails with the space that other claims leave.
    pub fn try_grant(&mut self) -> Result<(), u64> {
        assert!(!self.is_granted, "a claim is granted once");
        let mut granted = self.node.parts().gauges.granted_bytes.lock();
        let left = self.node.free_disk_bytes().saturating_sub(*granted);
        if left < self.bytes {
            return Err(left);
        }
        *granted += self.bytes;
        self.is_granted = true;
        Ok(())
    }
}

impl Drop for SpaceClaim<'_> {
    fn drop(&mut self) {
        let gauges = &self.node.parts().gauges;
        gauges
            .claimed_bytes
            .fetch_sub(self.bytes, Ordering::Relaxed);
        if self.is_granted {
            *gauges.granted_bytes.lock() -= self.bytes;
        }
    }
}
