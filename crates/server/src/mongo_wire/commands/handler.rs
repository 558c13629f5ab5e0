//! How a command starts, and the point between parsing and execution where it is authorized.
//!
//! Only [`Command::start`] can unpack a [`Prepared`] command, so its work cannot run unchecked.

use std::future::Future;

use super::{Command, CommandFuture};
use crate::mongo_wire::dispatch::{Answer, Invocation};
use crate::mongo_wire::failure::Failure;
use crate::mongo_wire::security::{self, Need};

/// Parses a command for an authenticated client that is not yet authorized. It must not change
/// anything, and its errors must not depend on stored data.
pub(super) type Prepare = for<'a> fn(&'a Invocation<'a>) -> Result<Prepared<'a>, Failure>;

/// The entry point of a command.
pub(super) enum Handler {
    /// The dispatcher has checked the command's row in `security::needs`.
    Fixed(for<'a> fn(&'a Invocation<'a>) -> CommandFuture<'a>),
    /// The privileges depend on the command's arguments.
    Parsed(Prepare),
}

/// A parsed command: the privileges that it needs, and its work, which has not started.
pub(super) struct Prepared<'a> {
    need: Need,
    work: CommandFuture<'a>,
}

impl<'a> Prepared<'a> {
    /// `need` must be derived from the parsed values that `work` captures. `work` must not read
    /// those arguments from the request again.
    pub(super) fn new(
        need: Need,
        work: impl Future<Output = Result<Answer, Failure>> + Send + 'a,
    ) -> Self {
        let work = Box::pin(work);
        Prepared { need, work }
    }
}

impl Command {
    /// Whether the command derives its privileges from its parsed arguments.
    pub(crate) fn derives_privileges(&self) -> bool {
        matches!(self.handler, Handler::Parsed(_))
    }

    /// Returns the work of a command that has passed [`security::authorize`].
    pub(crate) fn start<'a>(&'a self, invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
        match self.handler {
            Handler::Fixed(run) => run(invocation),
            // Parsing evaluates expressions, so it belongs inside the future that can be interrupted.
            Handler::Parsed(prepare) => Box::pin(async move {
                let Prepared { need, work } = prepare(invocation)?;
                security::authorize_parsed(invocation, self, need)?;
                work.await
            }),
        }
    }
}
