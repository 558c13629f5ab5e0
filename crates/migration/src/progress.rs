//! Progress notices of a running migration. The caller renders them.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use serde::Serialize;

use crate::{Rejection, Report};

/// One message to the user.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub enum Notice<'a> {
    /// The findings about the source, before anything is copied.
    Report(&'a Report),
    /// A document that the target cannot accept.
    Rejected(&'a Rejection),
    /// The current status, sent every second and when the phase changes.
    Progress(Status),
    /// A warning that something was skipped, retried or is being waited for.
    Warning {
        /// A complete sentence.
        message: &'a str,
    },
}

/// The phase of a migration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    /// Copying the files of a data directory.
    CopyingFiles,
    /// Waiting for mongod to recover that copy.
    StartingMongod,
    /// Reading the checkpoint and creating collections.
    #[default]
    Starting,
    /// Searching for documents that the target would reject.
    Checking,
    /// Copying documents.
    Copying,
    /// Applying changes, before the indexes are built.
    CatchingUp,
    /// Building indexes.
    Indexing,
    /// Applying changes; ready for the cut-over.
    Following,
    /// Comparing the source and the target.
    Verifying,
    /// Enabling uniqueness, expiry and capped limits.
    Finishing,
    /// Waiting for the source or the target.
    Retrying,
}

/// The counters of this process.
#[derive(Clone, Copy, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The current phase.
    pub phase: Phase,
    /// Documents processed so far by the latest check, copy or comparison.
    pub documents: u64,
    /// The estimated number of documents that the check, copy or comparison will process.
    pub documents_total: u64,
    /// Documents that a resumed copy found on the target and did not transfer again.
    pub documents_skipped: u64,
    /// The bytes of a data directory that have been copied.
    pub bytes: u64,
    /// The size of that directory.
    pub bytes_total: u64,
    /// Change events processed.
    pub changes: u64,
    /// How far the target is behind the source; unknown unless changes are being applied.
    pub lag_seconds: Option<u32>,
}

pub(crate) struct Progress<'a> {
    status: Mutex<Status>,
    warned: Mutex<BTreeSet<String>>,
    notify: &'a (dyn Fn(Notice<'_>) + Sync),
}

impl<'a> Progress<'a> {
    pub fn new(notify: &'a (dyn Fn(Notice<'_>) + Sync)) -> Self {
        Progress {
            status: Mutex::default(),
            warned: Mutex::default(),
            notify,
        }
    }

    pub fn status(&self) -> Status {
        *self.status.lock()
    }

    pub fn update(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.status.lock());
    }

    pub fn enter(&self, phase: Phase) {
        let mut status = self.status.lock();
        if std::mem::replace(&mut status.phase, phase) != phase {
            if !matches!(phase, Phase::CatchingUp | Phase::Following) {
                status.lag_seconds = None;
            }
            (self.notify)(Notice::Progress(*status));
        }
    }

    /// Enters a phase that will process about `total` documents, and resets the document counter.
    pub fn count(&self, phase: Phase, total: u64) {
        self.update(|status| (status.documents, status.documents_total) = (0, total));
        self.enter(phase);
    }

    pub fn emit(&self) {
        (self.notify)(Notice::Progress(*self.status.lock()));
    }

    pub fn warn(&self, message: &str) {
        (self.notify)(Notice::Warning { message });
    }

    /// Emits a warning only the first time, for findings that every listing of the catalog repeats.
    pub fn warn_once(&self, message: &str) {
        if self.is_new(message) {
            self.warn(message);
        }
    }

    pub fn report(&self, report: &Report) {
        for finding in &report.unsupported {
            self.is_new(&format!("unsupported: {finding}"));
        }
        (self.notify)(Notice::Report(report));
    }

    pub fn reject(&self, rejection: &Rejection) {
        (self.notify)(Notice::Rejected(rejection));
    }

    fn is_new(&self, message: &str) -> bool {
        self.warned.lock().insert(message.to_owned())
    }
}
