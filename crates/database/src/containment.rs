//! Panic containment: a panic while a command is parsed, planned or answered fails only that
//! command. The command's share of server-wide state (memory, cursors, its entry in the operation
//! list) is released on drop.
//!
//! The server log names the work and the location of the panic, but never stored data. Any other
//! panic still terminates the process: see [`platform::panics`].

use node::{Notice, Notices, Part, Severity};
use platform::panics::{self, Panic};
use tokio::sync::oneshot;

use crate::BoxFuture;
use crate::{Database, Error};

/// Logs that a panic aborted the work named `what`.
pub fn tell(notices: &Notices, what: &str, panic: &Panic) {
    notices.tell(&Notice::new(Severity::Error, Part::Control, format!(
        "{what} was aborted by {panic}. This is a bug: please report this line. The server keeps running"
    )));
}

/// The error of an operation that panicked.
pub fn failure() -> Error {
    Error::internal("the command failed with an internal error; see the server log for details")
}

/// Runs `work` on a blocking thread. A panic there is logged and returned as an error.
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
