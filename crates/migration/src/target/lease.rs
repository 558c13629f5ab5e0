//! A lease that lets only one process at a time work on a migration. Other processes also use the
//! lease document to ask the holder for a cut-over.
//!
//! The holder increments a counter on the target every second. Another process takes over after
//! seeing the counter unchanged for five seconds, so no clocks are compared. The holder writes only
//! within three seconds of a renewal, and its transactions also check the checkpoint's owner.
//!
//! A cut-over request expires unless the requesting process keeps renewing it. Otherwise an
//! interrupted `--cut-over` would end the migration later, after the application has resumed its
//! writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bson::{Binary, Document, RawDocumentBuf, Uuid, doc, rawdoc};
use parking_lot::Mutex;
use serde::Deserialize;

use super::STATE_COLLECTION;
use super::pool::Pool;
use crate::progress::Progress;
use crate::{Error, Outcome, Result};

pub(crate) const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
const VALIDITY: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The number of polls without a renewal after which the lease is free. Counting polls rather than
/// time excludes an outage of the target, during which the holder cannot renew either.
const STALE_POLLS: usize = 25;
/// The number of lease renewals for which a cut-over request stays valid after it was last renewed.
const REQUEST_RENEWALS: i64 = 3;

pub(crate) struct Lease<'a> {
    pool: &'a Pool,
    /// The holder's id, which is also the session id of its transactions.
    pub owner: Uuid,
    renewed: Mutex<Instant>,
    is_lost: AtomicBool,
    request: Mutex<Option<Uuid>>,
}

/// The lease as it is stored.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Stored {
    owner: Option<Uuid>,
    pid: i64,
    renewals: i64,
    /// The pending cut-over request.
    request: Option<Uuid>,
    /// The request expires when `renewals` exceeds this value.
    requested_until: i64,
    /// The last request that was answered, and its [`Outcome`] as JSON.
    answered: Option<Uuid>,
    outcome: String,
}

impl Stored {
    fn live_request(&self) -> Option<Uuid> {
        self.request
            .filter(|_| self.renewals <= self.requested_until)
    }
}

pub(crate) enum Waited {
    /// The lease was released or has expired.
    Free(Stored),
    /// The holder has done the requested cut-over.
    Answered(Outcome),
}

/// Waits for the lease to be free. If another process still renews it, asks that process to cut
/// over if `cut_over` is set, and fails otherwise.
pub(crate) fn wait(pool: &Pool, cut_over: bool, progress: &Progress<'_>) -> Result<Waited> {
    let request = Uuid::new();
    let (mut stored, mut unchanged) = (read(pool)?, 0);
    while stored.owner.is_some() && unchanged < STALE_POLLS {
        std::thread::sleep(POLL_INTERVAL);
        let before = std::mem::replace(&mut stored, read(pool)?);
        if stored.answered == Some(request) {
            let outcome = serde_json::from_str(&stored.outcome);
            let outcome = outcome.map_err(|error| {
                Error::Failed(format!("cannot read the cut-over's result: {error}"))
            });
            return outcome.map(Waited::Answered);
        }
        if stored.renewals == before.renewals {
            unchanged += 1;
            continue;
        }
        unchanged = 0;
        if !cut_over {
            return Err(already_running(&stored));
        }
        progress.warn_once(&format!(
            "waiting for the running migration (pid {}) to cut over",
            stored.pid
        ));
        if stored.live_request().is_none_or(|it| it == request) {
            let until = stored.renewals + REQUEST_RENEWALS;
            modify(
                pool,
                doc! { "request": stored.request, "answered": { "$ne": request } },
                doc! { "$set": { "request": request, "requested_until": until } },
            )?;
        }
    }
    Ok(Waited::Free(stored))
}

impl<'a> Lease<'a> {
    /// Takes the lease. Fails if it has changed since `free` was read.
    pub fn acquire(pool: &'a Pool, free: &Stored) -> Result<Self> {
        let (owner, started) = (Uuid::new(), Instant::now());
        // Create the lease document. It usually exists, so the duplicate key error is ignored.
        let insert = rawdoc! { "insert": STATE_COLLECTION, "documents": [{ "_id": "lease", "renewals": 0_i64 }] };
        pool.run("admin", &insert)?;
        let filter = doc! { "$or": [{ "renewals": free.renewals }, { "owner": owner }] };
        let update = doc! {
            "$set": { "owner": owner, "pid": i64::from(std::process::id()), "request": null },
            "$inc": { "renewals": 1_i64 },
        };
        if modify(pool, filter, update)?.is_none() {
            return Err(already_running(&read(pool)?));
        }
        if let Some(previous) = free.owner {
            // Kill the previous holder's session, whose open transaction would hold its locks for a
            // minute. Another user's session cannot be killed; its transaction has to time out.
            let _ = pool.run(
                "admin",
                &rawdoc! { "killSessions": [{ "id": Binary::from(previous) }] },
            );
        }
        Ok(Lease {
            pool,
            owner,
            renewed: Mutex::new(started),
            is_lost: AtomicBool::new(false),
            request: Mutex::default(),
        })
    }

    pub fn renew(&self) -> Result<()> {
        let started = Instant::now();
        let stored = self.modify(doc! { "$inc": { "renewals": 1_i64 } })?;
        *self.renewed.lock() = started;
        *self.request.lock() = stored.live_request();
        Ok(())
    }

    /// Confirms that this process holds the lease, and renews it if needed. Must precede every
    /// write.
    pub fn check(&self) -> Result<()> {
        if self.is_lost.load(Ordering::Relaxed) {
            return Err(Error::Superseded);
        }
        while self.renewed.lock().elapsed() > VALIDITY {
            self.renew()?;
        }
        Ok(())
    }

    /// The cut-over request that the last renewal saw.
    pub fn request(&self) -> Option<Uuid> {
        *self.request.lock()
    }

    pub fn answer(&self, request: Uuid, outcome: &Outcome) -> Result<()> {
        let outcome = serde_json::to_string(outcome).expect("plain data");
        self.modify(doc! { "$set": { "request": null, "answered": request, "outcome": outcome } })?;
        self.renew()
    }

    /// Releases the lease, so that the next process need not wait for it to expire.
    pub fn release(&self) -> Result<()> {
        self.modify(doc! { "$set": { "owner": null } }).map(drop)
    }

    fn modify(&self, update: Document) -> Result<Stored> {
        modify(self.pool, doc! { "owner": self.owner }, update)?.ok_or_else(|| {
            self.is_lost.store(true, Ordering::Relaxed);
            Error::Superseded
        })
    }
}

fn already_running(stored: &Stored) -> Error {
    Error::Failed(format!(
        "another cstore migrate process (pid {}) is writing to this target; stop it, or finish it \
         with --cut-over",
        stored.pid
    ))
}

fn read(pool: &Pool) -> Result<Stored> {
    let found = pool.all(
        "admin",
        &rawdoc! { "find": STATE_COLLECTION, "filter": { "_id": "lease" } },
    )?;
    let stored = found
        .first()
        .map(|it| bson::deserialize_from_slice(it.as_bytes()));
    Ok(stored.transpose()?.unwrap_or_default())
}

/// Updates the lease document and returns its new state; `None` if the filter did not match.
fn modify(pool: &Pool, mut filter: Document, update: Document) -> Result<Option<Stored>> {
    filter.insert("_id", "lease");
    let command =
        doc! { "findAndModify": STATE_COLLECTION, "query": filter, "update": update, "new": true };
    let reply = pool.run("admin", &RawDocumentBuf::try_from(&command)?)?;
    let stored = reply
        .get_document("value")
        .ok()
        .map(|it| bson::deserialize_from_slice(it.as_bytes()));
    Ok(stored.transpose()?)
}
