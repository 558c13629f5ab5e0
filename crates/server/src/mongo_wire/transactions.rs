//! MongoDB's rules for the commands of a transaction, and for its error labels.

use std::sync::Arc;

use database::MissingTransaction;
use database::transactions::{self, SessionTransaction};
use database::{ErrorKind, Principal, ReadLevel};

use super::invocation::Invocation;
use crate::command_entry::{Entry, InTransaction};
use crate::failure::{Code, Failure, TRANSIENT_TRANSACTION};
use crate::request::Request;

/// Rejects commands that a transaction may not contain, and options that only its first or last
/// command may have.
pub(crate) fn check(command: &Entry, request: &Request<'_>) -> Result<(), Failure> {
    let options = &request.options;
    let invalid = |text: &str| Err(Failure::new(Code::InvalidOptions, text));
    let is_end = command.in_transaction == InTransaction::End;
    match options.autocommit {
        None if options.start_transaction.is_some() => {
            return invalid("'startTransaction' needs 'autocommit: false'");
        }
        None if is_end && options.txn_number.is_some() => {
            return Err(Failure::new(
                Code::Location(50768),
                format!(
                    "{} needs 'autocommit: false' beside 'txnNumber'",
                    command.name
                ),
            ));
        }
        None if is_end => {
            return Err(Failure::new(
                Code::CommandFailed,
                format!("{} must be run within a transaction", command.name),
            ));
        }
        None => return Ok(()),
        Some(true) => return invalid("Specifying autocommit=true is not allowed."),
        Some(false) => {}
    }
    if options.lsid.is_none() || options.txn_number.is_none() {
        return invalid("'autocommit: false' needs a session ('lsid') and a 'txnNumber'");
    }
    if command.in_transaction == InTransaction::Never
        || (command.name == "aggregate" && request.boolean("explain")?)
    {
        let instead = match command.name {
            "count" => " Aggregate with $group or $count instead.",
            _ => "",
        };
        return Err(Failure::new(
            Code::OperationNotSupportedInTransaction,
            format!(
                "Cannot run '{}' in a multi-document transaction.{instead}",
                command.name
            ),
        ));
    }
    match options.start_transaction {
        Some(false) => return invalid("Specifying startTransaction=false is not allowed."),
        Some(true) if command.in_transaction != InTransaction::Statement => {
            return Err(Failure::new(
                Code::OperationNotSupportedInTransaction,
                format!("Cannot start a transaction with {}", command.name),
            ));
        }
        None if options.names_read_concern && !is_end => {
            return invalid("Only the first command in a transaction may specify a readConcern");
        }
        _ => {}
    }
    if options.names_write_concern && !is_end {
        return invalid(
            "writeConcern is not allowed within a multi-statement transaction: set it on commitTransaction",
        );
    }
    if let Some(ReadLevel::Available) = options.read_level {
        return invalid(
            "The readConcern level must be either 'local' (default), 'majority', 'snapshot' or 'linearizable' in order to run in a transaction",
        );
    }
    Ok(())
}

/// The session id and transaction number of a request.
pub(crate) fn name<'a>(request: &Request<'a>) -> Result<(&'a [u8], i64), Failure> {
    let name = request.options.lsid.zip(request.options.txn_number);
    Ok(name.ok_or(ErrorKind::NoSuchTransaction(MissingTransaction::Unknown(0)))?)
}

/// The statement's transaction; starts it if `startTransaction` is set.
pub(crate) async fn enter(invocation: &Invocation<'_>) -> Result<Arc<SessionTransaction>, Failure> {
    let (session, number) = name(&invocation.request)?;
    Ok(
        if invocation.request.options.start_transaction == Some(true) {
            let owner = invocation.session.login().map(|login| login as Principal);
            transactions::begin(&invocation.context, session, number, owner).await?
        } else {
            transactions::resume(&invocation.server.database, session, number)?
        },
    )
}

/// Aborts the session's open transaction if this retryable write has a higher `txnNumber`.
pub(crate) fn supersede(invocation: &Invocation<'_>) {
    let options = &invocation.request.options;
    if let Some((session, number)) = options.lsid.zip(options.txn_number) {
        transactions::supersede(&invocation.server.database, session, number);
    }
}

/// Whether a driver may retry the whole transaction after this failure.
pub(crate) fn is_transient(failure: &Failure, is_end: bool) -> bool {
    match failure.code {
        Code::WriteConflict
        | Code::LockTimeout
        | Code::SnapshotUnavailable
        | Code::SnapshotTooOld
        // Only a fail point returns this code.
        | Code::PreparedTransactionInProgress
        | Code::NoSuchTransaction => true,
        _ if failure.labels.contains(&TRANSIENT_TRANSACTION) => true,
        code => !is_end && code.is_retryable_write(),
    }
}
