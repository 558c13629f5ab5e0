//! The input and output of a command handler.

use std::sync::Arc;
use std::time::{Duration, Instant};

use database::{OperationContext, ReadConcern};
use document::raw::DocumentWriter;

use super::budget::Reservation;
use super::early_read::EarlyRead;
use super::server::Server;
use super::session::Session;
use super::shared_rows::SharedRows;
use crate::command_entry::{Access, Entry};
use crate::request::Request;
use crate::security::{Clearance, Subject};

/// One command being run.
pub(crate) struct Invocation<'a> {
    pub server: &'a Arc<Server>,
    pub session: &'a Session,
    pub command: &'static Entry,
    pub request: Request<'a>,
    pub clearance: Clearance,
    /// The request's deadline, concerns and transaction, in the form that `database` takes.
    pub context: OperationContext<'a>,
    pub early_read: EarlyRead,
}

impl<'a> Invocation<'a> {
    pub(crate) fn new(
        server: &'a Arc<Server>,
        session: &'a Session,
        command: &'static Entry,
        mut request: Request<'a>,
        clearance: Clearance,
        deadline: Option<Instant>,
    ) -> Self {
        request.member = Some(&server.database);
        if command.access != Access::Free {
            let subject = server.security.subject(&session.operation.identity);
            // After a storage fault `$$USER_ROLES` stays unset, so only a command that uses it
            // fails.
            request.user_roles = subject.user_roles().ok();
        }
        let options = &request.options;
        let context = OperationContext {
            deadline,
            read_concern: ReadConcern {
                level: options.read_level,
                // The `local` database is not replicated, so any member serves it.
                allows_follower: request.database == "local"
                    || options
                        .read_preference
                        .is_some_and(|mode| mode != "primary"),
                after_time: options.after_cluster_time,
                at_time: options.at_cluster_time,
            },
            write_concern: options.write_concern.clone(),
            is_retryable: options.txn_number.is_some(),
            ..OperationContext::new(&server.database, &*session.operation)
        };
        Invocation {
            server,
            session,
            command,
            request,
            clearance,
            context,
            early_read: EarlyRead::default(),
        }
    }

    /// The client, for checks of its privileges.
    pub(crate) fn subject(&self) -> Subject<'a> {
        self.server
            .security
            .subject(&self.session.operation.identity)
    }
}

/// A command's own reply fields. The dispatcher adds the common fields, such as `ok`.
pub(crate) struct Answer {
    pub fields: DocumentWriter,
    pub shared_rows: SharedRows,
    pub reservation: Option<Reservation>,
    pub stream: Option<Watch>,
    /// The exhaust cursor whose next batch is sent without a request.
    pub repeat: Option<i64>,
    /// The cursor that this command has left open.
    pub opened_cursor: Option<i64>,
    /// Whether the cursor of a `getMore` stays open.
    pub has_more: bool,
    /// Whether a command that usually only reads has written, so that its write concern applies.
    pub wrote: bool,
    /// Whether the connection is closed without a reply.
    pub closes: bool,
}

impl From<DocumentWriter> for Answer {
    fn from(fields: DocumentWriter) -> Self {
        Answer {
            fields,
            shared_rows: SharedRows::default(),
            reservation: None,
            stream: None,
            repeat: None,
            opened_cursor: None,
            has_more: false,
            wrote: false,
            closes: false,
        }
    }
}

/// The state of a streaming `hello`.
#[derive(Clone, Copy)]
pub(crate) struct Watch {
    pub legacy: bool,
    pub seen: i64,
    pub await_time: Duration,
}
