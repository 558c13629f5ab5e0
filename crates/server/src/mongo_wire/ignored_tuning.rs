//! MongoDB's tuning parameters that programs set when they start, and that have no effect here. Their
//! values are kept only so that a script can read back what it has set.
//!
//! A parameter that promises security or durability must not be listed.

use std::collections::BTreeMap;

use bson::RawBsonRef::{self, Boolean, Double, Int32, Int64};
use database::values;
use parking_lot::Mutex;

use crate::failure::Failure;

/// A parameter's name and value.
pub(super) type Setting = (&'static str, RawBsonRef<'static>);

const STAGE_BYTES: RawBsonRef<'static> = Int32(100 << 20);

/// The parameters, with MongoDB's defaults.
#[rustfmt::skip]
const DEFAULTS: &[Setting] = &[
    ("diagnosticDataCollectionEnabled", Boolean(true)),
    ("diagnosticDataCollectionPeriodMillis", Int32(1_000)),
    ("enableFlowControl", Boolean(true)),
    ("internalDocumentSourceGraphLookupMaxMemoryBytes", STAGE_BYTES),
    ("internalDocumentSourceGroupMaxMemoryBytes", STAGE_BYTES),
    ("internalDocumentSourceLookupCacheSizeBytes", STAGE_BYTES),
    ("internalDocumentSourceSetWindowFieldsMaxMemoryBytes", STAGE_BYTES),
    ("internalLookupStageIntermediateDocumentMaxSizeBytes", STAGE_BYTES),
    ("internalQueryFacetBufferSizeBytes", STAGE_BYTES),
    ("internalQueryFacetMaxOutputDocSizeBytes", STAGE_BYTES),
    ("internalQueryMaxAddToSetBytes", STAGE_BYTES),
    ("internalQueryMaxBlockingSortMemoryUsageBytes", STAGE_BYTES),
    ("internalQueryMaxPushBytes", STAGE_BYTES),
    ("internalQueryMaxRangeBytes", STAGE_BYTES),
    ("internalQueryTopNAccumulatorBytes", STAGE_BYTES),
    ("journalCommitInterval", Int32(100)),
    ("maxIndexBuildMemoryUsageMegabytes", Int32(200)),
    ("maxNumActiveUserIndexBuilds", Int32(3)),
    ("quiet", Boolean(false)),
    ("storageEngineConcurrentReadTransactions", Int32(128)),
    ("storageEngineConcurrentWriteTransactions", Int32(128)),
    ("syncdelay", Double(60.0)),
    ("wiredTigerConcurrentReadTransactions", Int32(128)),
    ("wiredTigerConcurrentWriteTransactions", Int32(128)),
    ("writePeriodicNoops", Boolean(true)),
];

/// The current values.
pub(super) struct IgnoredTuning(Mutex<BTreeMap<&'static str, RawBsonRef<'static>>>);

impl IgnoredTuning {
    pub fn new() -> Self {
        IgnoredTuning(Mutex::new(DEFAULTS.iter().copied().collect()))
    }

    pub fn names() -> impl Iterator<Item = &'static str> {
        DEFAULTS.iter().map(|(name, _)| *name)
    }

    /// Validates a new value; `None` if `name` is not one of these parameters.
    pub fn parse(name: &str, value: RawBsonRef<'_>) -> Result<Option<Setting>, Failure> {
        let Some(&(name, default)) = DEFAULTS.iter().find(|(known, _)| *known == name) else {
            return Ok(None);
        };
        let value = match (default, value) {
            (Boolean(_), _) => Boolean(values::boolean(name, value)?),
            (_, Int32(number @ 0..)) => Int32(number),
            (_, Int64(number @ 0..)) => Int64(number),
            (_, Double(number @ 0.0..)) => Double(number),
            _ => {
                let message = format!("Failed validating {name}: expected a number of at least 0");
                return Err(Failure::bad_value(message));
            }
        };
        Ok(Some((name, value)))
    }

    pub fn get(&self, name: &str) -> Option<RawBsonRef<'static>> {
        self.0.lock().get(name).copied()
    }

    pub fn set(&self, settings: &[Setting]) {
        self.0.lock().extend(settings.iter().copied());
    }
}
