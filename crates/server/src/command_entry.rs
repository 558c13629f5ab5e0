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
    /// `hello`, which may wait on purpose.
    Handshake,
    /// A status request that `cstore status`, `top`, `check` and others repeat.
    Status,
    Other,
}

/// The role that a command may have in a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InTransaction {
    Never,
    Statement,
    /// A statement, but not the first.
    LaterStatement,
    End,
}

/// The per-client thread limit that a command counts against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Threads {
    /// It only reads, unless [`Entry::writes_if`] says otherwise.
    Query,
    /// A query if it names a collection. `$currentOp` names none.
    QueryOfCollection,
    Other,
    /// It is short, and a client at its limit needs it to monitor, log in or stop its work.
    Exempt,
}

/// One command. The default `H` hides its handler from the modules below the commands.
pub(crate) struct Entry<H: ?Sized = dyn Sync> {
    pub name: &'static str,
    /// Other spellings.
    pub aliases: &'static [&'static str],
    pub help: &'static str,
    /// The command's own fields; others are rejected. `None` accepts any field.
    pub fields: Option<Fields>,
    /// The types of fields that the handler does not check as strictly as MongoDB.
    pub types: &'static [(&'static str, Type)],
    pub needs: Needs,
    pub access: Access,
    /// Whether a request of a command that usually reads is a write.
    pub writes_if: Option<fn(&Request<'_>) -> bool>,
    pub class: Class,
    pub in_transaction: InTransaction,
    pub threads: Threads,
    pub admin_only: bool,
    /// Part of MongoDB's Stable API, version 1.
    pub in_api_1: bool,
    /// It supports the read concern `snapshot` outside transactions.
    pub reads_snapshots: bool,
    /// It reads, but accepts the `writeConcern` of a command that it wraps.
    pub wraps_command: bool,
    /// Its value names a collection, although neither its class nor its privileges imply that.
    pub names_collection: bool,
    /// The profiler skips it, although it reads.
    pub is_unprofiled: bool,
    /// It changes users, roles or members, and so is written to the audit log.
    pub is_audited: bool,
    /// Its arguments contain a password or an authentication proof, and are redacted.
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
    /// Whether the reply is the request's only effect, so that it may be abandoned.
    pub(crate) fn is_query(&self, request: &Request<'_>) -> bool {
        matches!(self.threads, Threads::Query | Threads::QueryOfCollection) && !self.writes(request)
    }

    /// Whether its value names a collection, rather than a user or a log component.
    pub(crate) fn is_about_collection(&self) -> bool {
        self.names_collection
            || self.class.writes_documents()
            || matches!(self.needs, Needs::Collection(_))
    }

    /// Reads the generic arguments of a request, and checks the names and types of its fields.
    pub(crate) fn check_fields(&self, request: &mut Request<'_>) -> Result<(), Failure> {
        request.check_fields(self.name, self.fields.as_ref(), self.types)
    }

    /// Rejects a `writeConcern` of a command that never writes, and a read concern level of one
    /// that reads no snapshot. In a transaction, the level is the transaction's.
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
    /// Whether it opens a read of documents.
    pub(crate) fn reads_documents(self) -> bool {
        matches!(self, Class::Query | Class::DocumentRead)
    }

    pub(crate) fn writes_documents(self) -> bool {
        use Class::{BulkWrite, DocumentWrite, Insert, Remove, Update};
        matches!(self, Insert | Update | Remove | BulkWrite | DocumentWrite)
    }

    /// Whether our own tools poll it. The dashboard omits such commands from its slow and running
    /// operations, where they would displace the applications' commands.
    pub(crate) fn is_polled(self) -> bool {
        matches!(self, Class::Handshake | Class::Status)
    }

    /// MongoDB's `op` field.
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
