//! A panic while a command is read, planned or answered ends that command: the member goes on. What
//! such work holds of shared state (memory, cursors, its place among the operations) is given back
//! when it is dropped.
//!
//! The log says which work it was and where it panicked, and nothing of what is stored. Everything
//! else that panics still ends the process: see [`platform::panics`].

use node::{Notice, Notices, Part, Severity};
use platform::panics::{self, Panic};
use tokio::sync::oneshot;

use crate::BoxFuture;
use crate::{Database, Error};

/// Tells the log of work that a panic has ended.
pub fn tell(notices: &Notices, what: &str, panic: &Panic) {
    notices.tell(&Notice::new(Severity::Error, Part::Control, format!(
        "{what} was aborted by {panic}. This is a bug: please report this line. The server keeps running"
    )));
}

/// The error of an operation that panicked.
pub fn failure() -> Error {
    Error::internal("the command failed with an internal error; see the server log for details")
}

/// Starts work on a thread of its own. A panic there is logged and returned as an error.
pub fn blocking<T: Send + 'static>(
    database: &Database,
    what: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> BoxFuture<Result<T, Error>> {
    let (notices, (sender, receiver)) = (database.notices.clone(), oneshot::channel());
    database
        .runtime
        .spawn_blocking(Box::new(move || match panics::catch(work) {
            Ok(done) => drop(sender.send(done)),
            Err(panic) => tell(&notices, what, &panic),
        }));
    Box::pin(async { receiver.await.map_err(|_| failure()) })
}
