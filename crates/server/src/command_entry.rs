//! A command's entry in the registry: every property that code outside the command depends on.

use crate::failure::{Code, Failure};
use crate::request::{Fields, Request, Type};
use crate::security::Needs;

/// Whether a command changes data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Accesses no data, or manages its own access.
    Free,
    /// Reads data: the command asks for a snapshot.
    Read,
    /// Changes data through the log.
    Write,
}

/// How the counters, the profiler and `currentOp` classify a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    Query,
    GetMore,
    Insert,
    Update,
    Remove,
    BulkWrite,
    /// Any other command that reads documents.
    DocumentRead,
    /// Any other command that writes documents.
    DocumentWrite,
    /// `hello`, which may block for a long time while it awaits a topology change.
    Handshake,
    /// A status request that `cstore status`, `cstore top`, `cstore check` and other tools poll.
    Status,
    Other,
}

/// The role that a command may have in a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InTransaction {
    Never,
    Statement,
    /// A statement that is allowed in a transaction, but cannot start one.
    LaterStatement,
    End,
}

/// The per-client thread limit that a command counts against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Threads {
    /// The limit for queries. The command only reads, unless [`Entry::writes_if`] says otherwise.
    Query,
    /// Like `Query` if the request names a collection, and otherwise like `Other`. For example, an
    /// `aggregate` with `$currentOp` names no collection.
    QueryOfCollection,
    Other,
    /// No limit. The command is short, and a client that has reached its limits still needs it for
    /// monitoring, logging in or stopping its operations.
    Exempt,
}

/// The registry entry of one command. `H` is the type of the handler; its default erases that type,
/// so that lower-level modules can use an entry without depending on the commands.
pub(crate) struct Entry<H: ?Sized = dyn Sync> {
    pub name: &'static str,
    /// Alternative spellings of `name`.
    pub aliases: &'static [&'static str],
    pub help: &'static str,
    /// The fields specific to this command; unknown fields are rejected. `None` accepts any field.
    pub fields: Option<Fields>,
    /// The required types of those fields that the handler itself checks less strictly than
    /// MongoDB.
    pub types: &'static [(&'static str, Type)],
    pub needs: Needs,
    pub access: Access,
    /// For a command that usually only reads: returns whether a given request writes.
    pub writes_if: Option<fn(&Request<'_>) -> bool>,
    pub class: Class,
    pub in_transaction: InTransaction,
    pub threads: Threads,
    pub admin_only: bool,
    /// Part of MongoDB's Stable API, version 1.
    pub in_api_1: bool,
    /// The command supports the read concern `snapshot` outside transactions.
    pub reads_snapshots: bool,
    /// The command only reads, but accepts `writeConcern` because it wraps another command.
    pub wraps_command: bool,
    /// The value of the command's first field is a collection name, although neither `class` nor
    /// `needs` implies that.
    pub names_collection: bool,
    /// The profiler skips the command, although it reads data.
    pub is_unprofiled: bool,
    /// The command changes users, roles or members, and so is written to the audit log.
    pub is_audited: bool,
    /// The command's arguments contain a password or an authentication proof, and are redacted.
    pub has_secrets: bool,
    pub handler: H,
}

impl<H> Entry<H> {
    pub(crate) const fn with_defaults(
        name: &'static str,
        help: &'static str,
        needs: Needs,
        handler: H,
    ) -> Self {
        Entry {
            name,
            aliases: &[],
            help,
            fields: Some(Fields {
                known: &[],
                refused: &[],
            }),
            types: &[],
            needs,
            access: Access::Free,
            writes_if: None,
            class: Class::Other,
            in_transaction: InTransaction::Never,
            threads: Threads::Other,
            admin_only: false,
            in_api_1: false,
            reads_snapshots: false,
            wraps_command: false,
            names_collection: false,
            is_unprofiled: false,
            is_audited: false,
            has_secrets: false,
            handler,
        }
    }
}

impl<H: ?Sized> Entry<H> {
    /// Whether the request has no effect besides its reply, so that the server may abandon it.
    pub(crate) fn is_query(&self, request: &Request<'_>) -> bool {
        matches!(self.threads, Threads::Query | Threads::QueryOfCollection) && !self.writes(request)
    }

    /// Whether the value of the command's first field names a collection, rather than a user or a
    /// log component.
    pub(crate) fn is_about_collection(&self) -> bool {
        self.names_collection
            || self.class.writes_documents()
            || matches!(self.needs, Needs::Collection(_))
    }

    /// Reads the generic arguments of a request, and checks the names and types of its fields.
    pub(crate) fn check_fields(&self, request: &mut Request<'_>) -> Result<(), Failure> {
        request.check_fields(self.name, self.fields.as_ref(), self.types)
    }

    /// Rejects `writeConcern` on a command that never writes, and a read concern level other than
    /// `local` on a command that reads no snapshot. The level is not checked in a transaction,
    /// where it belongs to the transaction.
    pub(crate) fn check_concerns(&self, request: &Request<'_>) -> Result<(), Failure> {
        let may_write =
            self.access == Access::Write || self.writes_if.is_some() || self.wraps_command;
        if request.options.names_write_concern && !may_write {
            let message = format!("'{}' does not support writeConcern", self.name);
            return Err(Failure::new(Code::InvalidOptions, message));
        }
        let has_levels = self.access == Access::Read || self.class == Class::GetMore;
        if has_levels || request.options.is_in_transaction() {
            return Ok(());
        }
        request.check_local_read(self.name)
    }

    fn writes(&self, request: &Request<'_>) -> bool {
        self.writes_if.is_some_and(|writes| writes(request))
    }
}

impl Class {
    /// Whether the command starts a read of documents; `getMore` only continues one.
    pub(crate) fn reads_documents(self) -> bool {
        matches!(self, Class::Query | Class::DocumentRead)
    }

    pub(crate) fn writes_documents(self) -> bool {
        use Class::{BulkWrite, DocumentWrite, Insert, Remove, Update};
        matches!(self, Insert | Update | Remove | BulkWrite | DocumentWrite)
    }

    /// Whether our own tools poll the command. The dashboard omits such commands from its slow and
    /// running operations, where they would displace the applications' commands.
    pub(crate) fn is_polled(self) -> bool {
        matches!(self, Class::Handshake | Class::Status)
    }

    /// The value of the `op` field in MongoDB's `currentOp` and profiler output.
    pub(crate) fn op(self) -> &'static str {
        match self {
            Class::Query => "query",
            Class::GetMore => "getmore",
            Class::Insert => "insert",
            Class::Update => "update",
            Class::Remove => "remove",
            _ => "command",
        }
    }
}
