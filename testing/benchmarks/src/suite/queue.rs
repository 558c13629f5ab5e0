//! Job queues on a sorted `findAndModify`. Both check that every job is claimed exactly once.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bson::raw::{RawDocument, RawDocumentBuf};
use bson::rawdoc;
use splitmix::Random;

use super::results::Figures;
use super::shop;
use super::target::Target;
use crate::load::LoadError;
use crate::mongo::{Script, Session, readable};

/// The backlog is sized for this rate, which is above what one client or eight can reach.
const JOBS_PER_SECOND_MAX: f64 = 20_000.0;
const DELETED: u64 = 50_000;
const SHARED: &str = "queue";
const DRAINED: &str = "drained";

/// Workers claim the most urgent job and then mark it as done.
pub(super) fn with_workers(target: &Target, workers: usize) -> Result<Figures, LoadError> {
    let index = rawdoc! { "state": 1, "priority": -1, "runAt": 1 };
    target.create_indexes(SHARED, [index])?;
    target.load(SHARED, backlog(target), job)?;
    let script = Arc::new(Workers::default());
    let figures = target.run_script(&script, workers, false)?;
    let claimed = script.claimed.lock().expect("no holder panics").len() as u64;
    target.expect_count(SHARED, rawdoc! { "state": "done", "claims": 1 }, claimed)?;
    target.expect_count(
        SHARED,
        rawdoc! { "state": "ready", "claims": 0 },
        backlog(target) - claimed,
    )?;
    Ok(figures)
}

/// One worker removes the oldest job, after the jobs before it were deleted.
pub(super) fn after_deletes(target: &Target) -> Result<Figures, LoadError> {
    let jobs = DELETED + backlog(target);
    target.create_indexes(DRAINED, [rawdoc! { "state": 1, "runAt": 1 }])?;
    target.load(DRAINED, jobs, job)?;
    let statement = rawdoc! { "q": { "_id": { "$lt": DELETED as i64 } }, "limit": 0 };
    target.command(rawdoc! { "delete": DRAINED, "deletes": [statement] })?;
    let script = Arc::new(Head(AtomicU64::new(DELETED)));
    let figures = target.run_script(&script, 1, false)?;
    target.expect_count(DRAINED, rawdoc! {}, jobs - script.0.load(Ordering::Relaxed))?;
    Ok(figures)
}

fn backlog(target: &Target) -> u64 {
    let shape = target.shape(1);
    (JOBS_PER_SECOND_MAX * (shape.warm_up + shape.measure).as_secs_f64()) as u64
}

fn job(number: u64) -> RawDocumentBuf {
    rawdoc! {
        "_id": number as i64, "state": "ready", "priority": (splitmix::mix64(number) % 3) as i32,
        "runAt": shop::time_of(number), "claims": 0, "payload": { "task": "send-email", "order": shop::id(number) },
    }
}

#[derive(Default)]
struct Workers {
    claimed: Mutex<BTreeSet<i64>>,
}

impl Script for Workers {
    async fn operate(&self, session: &mut Session, _: &mut Random) -> Result<(), LoadError> {
        let claim = rawdoc! {
            "findAndModify": SHARED, "query": { "state": "ready" }, "sort": { "priority": -1, "runAt": 1 },
            "update": { "$set": { "state": "running" }, "$inc": { "claims": 1 } }, "new": true,
        };
        let id = claimed_id(session.write(claim).await?)?;
        if !self.claimed.lock().expect("no holder panics").insert(id) {
            return Err(LoadError::Wrong(format!("job {id} was claimed twice")));
        }
        let done = rawdoc! { "q": { "_id": id }, "u": { "$set": { "state": "done" } } };
        session
            .write_one(rawdoc! { "update": SHARED, "updates": [done] })
            .await
    }
}

/// The id of the oldest job.
struct Head(AtomicU64);

impl Script for Head {
    async fn operate(&self, session: &mut Session, _: &mut Random) -> Result<(), LoadError> {
        let claim = rawdoc! {
            "findAndModify": DRAINED, "query": { "state": "ready" }, "sort": { "runAt": 1 }, "remove": true,
        };
        let id = claimed_id(session.write(claim).await?)?;
        let oldest = self.0.fetch_add(1, Ordering::Relaxed);
        if id != oldest as i64 {
            return Err(LoadError::Wrong(format!(
                "claimed job {id} instead of {oldest}"
            )));
        }
        Ok(())
    }
}

fn claimed_id(reply: &RawDocument) -> Result<i64, LoadError> {
    let id = reply
        .get_document("value")
        .and_then(|job| job.get_i64("_id"));
    id.map_err(|_| LoadError::Wrong(format!("no job was claimed: {}", readable(reply))))
}
