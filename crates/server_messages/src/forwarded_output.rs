//! The messages with which a secondary has the leader write the output of `$out` or `$merge`.

use bson::RawDocumentBuf;
use bson::oid::ObjectId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Step {
    /// Asks the leader to start the job.
    Start,
    /// Asks the leader for the job's [`Outcome`].
    Outcome,
    /// Asks the leader to cancel the job.
    Cancel,
    /// Asks the secondary for the description of the [`Job`].
    Job,
    /// Asks the secondary for the next batch of rows.
    Rows,
}

#[derive(Serialize, Deserialize)]
pub struct Message {
    pub step: Step,
    pub job: ObjectId,
    /// The sender's node id.
    pub from: u64,
}

/// The `$out` or `$merge` stage, with the parts of its command that the leader needs to run it.
#[derive(Serialize, Deserialize)]
pub struct Job {
    pub database: String,
    pub collection: String,
    pub stage: RawDocumentBuf,
    pub constants: RawDocumentBuf,
    pub collation: Option<RawDocumentBuf>,
    pub bypass_validation: bool,
    pub write_concern: RawDocumentBuf,
    pub remaining_ms: Option<i64>,
}

#[derive(Serialize, Deserialize)]
pub struct Outcome {
    /// The job's error, if it failed, encoded like a write error.
    pub error: Option<RawDocumentBuf>,
    /// Fields to add to the client's reply: `writeConcernError`, or none.
    pub fields: RawDocumentBuf,
    /// A log index at or after the job's last write.
    pub applied_index: u64,
}
