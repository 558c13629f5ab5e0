//! How a command starts, and the point between parsing and execution where it is authorized.
//!
//! Only [`Command::start`] can unpack a [`Prepared`] command, so its work cannot run without the
//! privilege check.

use std::future::Future;

use super::{Command, CommandFuture, Run};
use crate::failure::Failure;
use crate::mongo_wire::invocation::{Answer, Invocation};
use crate::security::Need;

/// Parses a command for a client that is authenticated but not yet authorized. The function must
/// therefore change nothing, and its errors must not depend on stored data.
pub(super) type Prepare = for<'a> fn(&'a Invocation<'a>) -> Result<Prepared<'a>, Failure>;

/// The entry point of a command.
pub(crate) struct Handler(Start);

enum Start {
    /// The privileges are fixed in the command's registry entry, and the dispatcher has checked
    /// them.
    Fixed(Run),
    /// The privileges depend on the command's arguments.
    Parsed(Prepare),
}

impl Handler {
    pub(super) const fn fixed(run: Run) -> Self {
        Handler(Start::Fixed(run))
    }

    pub(super) const fn parsed(prepare: Prepare) -> Self {
        Handler(Start::Parsed(prepare))
    }

    #[cfg(test)]
    pub(super) fn is_parsed(&self) -> bool {
        matches!(self.0, Start::Parsed(_))
    }
}

/// A parsed command: the privileges that it needs, and its work, which has not started.
pub(super) struct Prepared<'a> {
    need: Need,
    work: CommandFuture<'a>,
}

impl<'a> Prepared<'a> {
    /// `need` must be derived from the same parsed values that `work` captures. `work` must not
    /// read those arguments from the request again, or it could act on values that were not
    /// authorized.
    pub(super) fn new(
        need: Need,
        work: impl Future<Output = Result<Answer, Failure>> + Send + 'a,
    ) -> Self {
        let work = Box::pin(work);
        Prepared { need, work }
    }
}

impl Command {
    /// Returns the work of a command that has passed [`crate::security::Subject::authorize`].
    pub(crate) fn start<'a>(&'a self, invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
        match self.handler.0 {
            Start::Fixed(run) => run(invocation),
            // Parsing evaluates expressions, so it belongs inside the future that can be interrupted.
            Start::Parsed(prepare) => Box::pin(async move {
                let Prepared { need, work } = prepare(invocation)?;
                let (request, clearance) = (&invocation.request, &invocation.clearance);
                invocation.subject().authorize_parsed(
                    self.name,
                    &self.needs,
                    request,
                    need,
                    clearance,
                )?;
                work.await
            }),
        }
    }
}
