//! The write concern of the writes that have none of their own: that of the connection string, or a
//! majority on a server that would otherwise acknowledge writes that a failover can roll back.
//!
//! The user has not asked for this concern on the command line, and often shares the connection
//! string with an application. So if it is not met, the user is warned and the work continues.

use std::sync::Arc;

use bson::{RawDocumentBuf, rawdoc};
use parking_lot::Mutex;

use super::ClientError;

/// The default of `wtimeout`. Without one, a missing member would block each write until the reply
/// timeout.
const TIMEOUT_MS_DEFAULT: i32 = 30_000;

/// `WriteConcernTimeout`, `UnknownReplWriteConcern` and `UnsatisfiableWriteConcern`.
const UNMET_CODES: [i32; 3] = [64, 79, 100];

/// Clones share their state, so that all connections of a command give the concern up together.
#[derive(Clone)]
pub(crate) struct ImplicitConcern(Arc<Mutex<State>>);

#[derive(Clone)]
enum State {
    ServerDefault,
    /// A majority, unless the server turns out to be ours, whose default is at least that.
    Undecided,
    Chosen(RawDocumentBuf),
}

impl ImplicitConcern {
    pub fn new(given: Option<RawDocumentBuf>) -> ImplicitConcern {
        let state = given.map_or(State::ServerDefault, State::Chosen);
        ImplicitConcern(Arc::new(Mutex::new(state)))
    }

    pub fn default_to_majority(&self) {
        let mut state = self.0.lock();
        if matches!(*state, State::ServerDefault) {
            *state = State::Undecided;
        }
    }

    /// The concern for the next write. Calls `build_info` at most until it has succeeded once.
    pub fn next(
        &self,
        build_info: impl FnOnce() -> Result<RawDocumentBuf, ClientError>,
    ) -> Result<Option<RawDocumentBuf>, ClientError> {
        let mut state = self.0.lock();
        if matches!(*state, State::Undecided) {
            *state = if build_info()?.get_str("cstoreVersion").is_ok() {
                State::ServerDefault
            } else {
                State::Chosen(rawdoc! { "w": "majority" })
            };
        }
        let State::Chosen(mut concern) = state.clone() else {
            return Ok(None);
        };
        if !matches!(concern.get("wtimeout"), Ok(Some(_))) {
            concern.append(bson::raw::cstr!("wtimeout"), TIMEOUT_MS_DEFAULT);
        }
        Ok(Some(concern))
    }

    /// Gives the concern up if `error` says that it was not met, and returns whether it does.
    pub fn give_up_after(&self, error: &ClientError, warn: fn(&str)) -> bool {
        if !matches!(error, ClientError::Command { code, .. } if UNMET_CODES.contains(code)) {
            return false;
        }
        let previous = std::mem::replace(&mut *self.0.lock(), State::ServerDefault);
        if matches!(previous, State::Chosen(_)) {
            warn(&format!(
                "the write concern was not met, so the server's default applies from here on; to \
                 fail instead, use --write-concern: {error}"
            ));
        }
        true
    }
}
