//! Estimates whether the primary's disk has room for a collection beside the one that it replaces.
//!
//! A wrong guess in favor of staging only fails the run, and the opposite one risks data. So the old
//! collection is dropped first only if the new one should fit after that, and not before.

use bson::{RawDocumentBuf, rawdoc};
use client::{Access, Backoff, Client, ClientError, integer};
use state_machine::Namespace;

/// The fixed part of the space that a member keeps free.
const RESERVE_BYTES: i64 = 128 << 20;
/// The largest plausible ratio of stored bytes, with indexes, to BSON bytes.
const EXPANSION_MAX: i64 = 4;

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
        let ratio = (old.max(1) as f64 / field("size").max(1) as f64).min(EXPANSION_MAX as f64);
        let new = bytes.map_or(old, |bytes| (bytes as f64 * ratio) as i64);
        Ok(Sizes { old, new })
    }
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

struct Space {
    /// Free bytes above the reserve; negative on a full disk.
    usable: i64,
    reserve: i64,
    /// The BSON size of the database.
    data: i64,
}

impl Space {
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

/// The reply, or an empty document if the server refuses the command.
fn statistics(
    client: &mut Client,
    database: &str,
    command: RawDocumentBuf,
) -> Result<RawDocumentBuf, ClientError> {
    match client.run(database, &command) {
        Err(ClientError::Unauthorized { .. } | ClientError::Command { .. }) => Ok(rawdoc! {}),
        reply => reply,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
