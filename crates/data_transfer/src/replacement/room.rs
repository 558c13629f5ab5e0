//! Estimates whether the primary's disk has room for a collection beside the one that it replaces.
//!
//! A wrong guess in favor of staging only costs a retry, and the opposite one risks data. So the old
//! collection is dropped first only if the new one should fit after that, and not before.

use std::collections::BTreeMap;

use bson::rawdoc;
use client::{Access, Backoff, Client, ClientError, integer};
use state_machine::Namespace;

use crate::TransferError;
use crate::target_catalog::{Definition, is_disk_full, statistics};

/// The fixed part of the space that a member keeps free.
const RESERVE_BYTES: i64 = 128 << 20;
/// A load in place must leave the reserve divided by this. A full member resumes writes only above
/// its reserve, the WAL and the change history grow by whole segments, and a drop does not free the
/// SSTables that it shares.
const HEADROOM_DIVISOR: i64 = 3;
/// The largest plausible ratio of stored bytes, with indexes, to BSON bytes.
const EXPANSION_MAX: i64 = 4;
/// The ratio of a smaller collection is dominated by fixed costs.
const SAMPLE_BYTES_MIN: i64 = 1 << 20;

/// The free space on the server.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Room {
    /// All new collections fit beside all old ones.
    Ample,
    /// The user may not ask.
    Unknown,
    /// The bytes that no load has claimed. They are counted here, because a server frees the space
    /// of a dropped collection only gradually.
    Scarce(i64),
}

/// The stored bytes of a collection, before and after its replacement.
#[derive(Clone, Copy, Default)]
pub(super) struct Sizes {
    pub old: i64,
    pub new: i64,
}

/// Measurements from the attempts that have filled the disk, which override the estimates.
#[derive(Default)]
pub(super) struct Observed {
    /// An upper bound of the free bytes. Unlike `dbStats`, it covers the other members' disks.
    pub free: Option<i64>,
    /// The stored bytes of new collections, extrapolated from the part that was staged.
    pub sizes: BTreeMap<Namespace, i64>,
}

impl Room {
    /// `bytes` is the BSON size of the input. A stream is assumed to be as large as the databases.
    pub fn measure(
        client: &mut Client,
        databases: &[String],
        bytes: Option<u64>,
    ) -> Result<Room, ClientError> {
        let (mut usable, mut present) = (0, 0);
        for database in databases {
            let Some(space) = Space::of(client, database)? else {
                return Ok(Room::Unknown);
            };
            usable = space.usable;
            present += space.data;
        }
        let needed = bytes.map_or(present, u64::cast_signed) * EXPANSION_MAX;
        Ok(if needed <= usable {
            Room::Ample
        } else {
            Room::Scarce(usable)
        })
    }

    pub fn requires_drop(self, sizes: Sizes) -> bool {
        matches!(self, Room::Scarce(free) if free < sizes.new && sizes.new <= free + sizes.old)
    }

    pub fn at_most(self, limit: i64) -> Room {
        match self {
            Room::Scarce(free) => Room::Scarce(free.min(limit)),
            Room::Ample | Room::Unknown => Room::Scarce(limit),
        }
    }

    pub fn add(&mut self, bytes: i64) {
        if let Room::Scarce(free) = self {
            *free += bytes;
        }
    }
}

impl Sizes {
    /// Assumes that the new documents, of `bytes` in BSON, compress as the old ones do.
    pub fn of(
        client: &mut Client,
        name: &Namespace,
        bytes: Option<u64>,
    ) -> Result<Sizes, ClientError> {
        let stats = statistics(
            client,
            &name.database,
            rawdoc! { "collStats": &*name.collection },
        )?;
        let field = |name| integer(&stats, name).unwrap_or(0);
        let old = field("storageSize") + field("totalIndexSize");
        let mut ratio = old.max(1) as f64 / field("size").max(1) as f64;
        if field("size") < SAMPLE_BYTES_MIN {
            ratio = ratio.min(EXPANSION_MAX as f64);
        }
        let new = bytes.map_or(old, |bytes| (bytes as f64 * ratio) as i64);
        Ok(Sizes { old, new })
    }
}

/// Whether a load in place would clearly fit, by a new measurement: other clients write too.
pub(super) fn leaves_headroom(
    client: &mut Client,
    database: &str,
    sizes: Sizes,
) -> Result<bool, ClientError> {
    Ok(Space::of(client, database)?.is_some_and(|space| space.leaves_headroom(sizes)))
}

/// Waits, for at most `--wait`, until enough dropped data is reclaimed to start loading `bytes`.
pub(super) fn wait_for(
    client: &mut Client,
    access: &Access,
    database: &str,
    bytes: i64,
) -> Result<(), ClientError> {
    let mut backoff = Backoff::begin(access);
    // Above twice its reserve, a member is in no hurry to reclaim more.
    let is_short = |space: Space| space.usable < bytes.min(space.reserve);
    while Space::of(client, database)?.is_some_and(is_short)
        && backoff.pause(&"the server is still freeing the space of a dropped collection")
    {}
    Ok(())
}

/// Creates a collection after a drop, waiting for at most `--wait` until the server accepts writes.
pub(super) fn create_once_freed(
    client: &mut Client,
    access: &Access,
    name: &Namespace,
    definition: &Definition,
) -> Result<(), TransferError> {
    let mut backoff = Backoff::begin(access);
    loop {
        match definition.create(client, name) {
            Err(error) if is_disk_full(&error) && backoff.pause(&error) => {}
            created => return created,
        }
    }
}

struct Space {
    /// Free bytes above the reserve; negative on a full disk.
    usable: i64,
    reserve: i64,
    /// The BSON size of the database.
    data: i64,
}

impl Space {
    fn leaves_headroom(&self, sizes: Sizes) -> bool {
        self.usable + sizes.old - sizes.new >= self.reserve / HEADROOM_DIVISOR
    }

    fn of(client: &mut Client, database: &str) -> Result<Option<Space>, ClientError> {
        let stats = statistics(client, database, rawdoc! { "dbStats": 1 })?;
        let field = |name| integer(&stats, name).unwrap_or(0);
        let total = field("fsTotalSize");
        let reserve = (RESERVE_BYTES + field("totalSize") / 256).min(total / 4);
        let usable = total - field("fsUsedSize") - reserve;
        Ok((total > 0).then(|| Space {
            usable,
            reserve,
            data: field("dataSize"),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collection_that_would_barely_fit_is_not_dropped() {
        for (usable, old, new, expected) in [
            (8, 11, 11, false),
            (16, 1_000, 1_000, false),
            (-10, 30, 1, false),
            (60, 100, 130, false),
            (60, 100, 100, true),
            (-10, 200, 100, true),
        ] {
            let space = Space {
                usable,
                reserve: 128,
                data: 0,
            };
            let fits = space.leaves_headroom(Sizes { old, new });
            assert_eq!(fits, expected, "{usable} {old} {new}");
        }
    }

    #[test]
    fn the_old_collection_is_dropped_first_only_if_that_makes_the_new_one_fit() {
        for (room, new, expected) in [
            (Room::Scarce(100), 100, false),
            (Room::Scarce(40), 100, true),
            (Room::Scarce(40), 141, false),
            (Room::Scarce(-10), 100, false),
            (Room::Scarce(-10), 50, true),
            (Room::Unknown, 100, false),
        ] {
            assert_eq!(
                room.requires_drop(Sizes { old: 100, new }),
                expected,
                "{room:?} {new}"
            );
        }
    }
}
