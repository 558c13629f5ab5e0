//! A panic while a command is read, planned or answered ends that command: the member goes on. What
//! such work holds of shared state (memory, cursors, its place among the operations) is given back
//! when it is dropped.
//!
//! The log says which work it was and where it panicked, and nothing of what is stored. Everything
//! else that panics still ends the process: see [`platform::panics`].

use bson::raw::{RawBsonRef, RawDocument};
use node::{Notice, Notices, Part, Severity};
use platform::panics::{self, Panic};
use tokio::task::JoinHandle;

use super::commands;
use super::failure::{Code, Failure};

/// Tells the log of work that a panic has ended.
pub(crate) fn tell(notices: &Notices, what: &str, panic: &Panic) {
    notices.tell(&Notice::new(Severity::Error, Part::Control, format!(
        "{what} was aborted by {panic}. This is a bug: please report this line. The server keeps running"
    )));
}

/// What the client hears of it.
pub(crate) fn failure() -> Failure {
    Failure::new(
        Code::InternalError,
        "the command failed with an internal error; see the server log for details",
    )
}

/// Work on a thread of its own. Whoever waits for it learns that it panicked; nothing else ends.
pub(crate) fn blocking<T: Send + 'static>(
    notices: &Notices,
    what: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let notices = notices.clone();
    tokio::task::spawn_blocking(move || match panics::catch(work) {
        Ok(done) => done,
        Err(panic) => {
            tell(&notices, what, &panic);
            std::panic::resume_unwind(Box::new(()))
        }
    })
}

/// The name of the command in a message's body and what it is about.
pub(crate) fn name_of(body: &[u8]) -> String {
    let command = RawDocument::from_bytes(body).ok().and_then(|body| {
        let (name, target) = body.into_iter().next()?.ok()?;
        let command = commands::find(name.as_str())?;
        let database = body.get_str("$db").unwrap_or_default();
        Some(match target {
            RawBsonRef::String(collection) => {
                format!(
                    "{} on {:?}",
                    command.name,
                    format!("{database}.{collection}")
                )
            }
            _ => format!("{} on {database:?}", command.name),
        })
    });
    command.unwrap_or_else(|| "a message without a command".to_owned())
}
