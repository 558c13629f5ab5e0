//! Asks the source whether its changes can be followed. The version alone does not tell: majority
//! reads can be disabled, and other products imitate a replica set without its change streams.

use bson::raw::cstr;
use bson::rawdoc;

use super::driver::Failure;
use super::{Deployment, PROBE_COLLECTION, Topology};

/// MongoDB 4.2: `startAfter`, and a resume token in every batch.
const FOLLOWED_WIRE_VERSION: i64 = 8;
/// `CommandNotSupported`, `ReadConcernMajorityNotEnabled`, an unknown stage, and a change stream
/// without a replica set.
const UNSUPPORTED_CODES: [i32; 4] = [115, 148, 40324, 40573];
/// A source that lacks a feature says so at once. One that has it may wait for a majority.
const PROBE_MS: i32 = 500;

impl Deployment<'_> {
    /// Why the source cannot be followed. Other errors are left to the first real read.
    pub(super) fn find_obstacle(&self) -> Option<String> {
        if self.topology == Topology::Standalone {
            return Some("a standalone server has no change streams".to_owned());
        } else if self.wire_version < FOLLOWED_WIRE_VERSION {
            return Some("the change streams of MongoDB before 4.2 cannot be followed".to_owned());
        }
        let read = rawdoc! { "find": PROBE_COLLECTION, "readConcern": { "level": "majority" } };
        let watch = rawdoc! {
            "aggregate": 1,
            "pipeline": [{ "$changeStream": { "allChangesForCluster": self.only_database().is_none() } }],
            "cursor": { "batchSize": 0 },
        };
        let probes = [("majority reads", read), ("change streams", watch)];
        probes.into_iter().find_map(|(feature, mut command)| {
            command.append(cstr!("maxTimeMS"), PROBE_MS);
            let database = self.only_database().unwrap_or("admin");
            match self.driver.cursor(database, command, None).next_batch() {
                Err(Failure {
                    code: Some(code), ..
                }) if UNSUPPORTED_CODES.contains(&code) => {
                    Some(format!("the source has no {feature} (code {code})"))
                }
                _ => None,
            }
        })
    }
}
