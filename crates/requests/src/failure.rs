//! Command errors, with their code, message, labels and details, and the mapping from the errors of
//! lower layers to MongoDB's.

use bson::{RawDocument, RawDocumentBuf};
use database::{ErrorKind as Kind, Retry};
use document::raw::DocumentWriter;
use document::{DocumentError, ErrorKind};
use query::QueryError;
use state_machine::CommandError;

pub use wire_protocol::Code;

/// Label: the driver may retry the write.
pub const RETRYABLE_WRITE: &str = "RetryableWriteError";
/// Label: this attempt wrote nothing.
pub const NO_WRITES_PERFORMED: &str = "NoWritesPerformed";
pub(crate) const SYSTEM_OVERLOADED: &str = "SystemOverloadedError";
/// Label: the driver may resume the change stream.
pub const RESUMABLE_CHANGE_STREAM: &str = "ResumableChangeStreamError";
/// Label: the change stream cannot be resumed.
pub const NON_RESUMABLE_CHANGE_STREAM: &str = "NonResumableChangeStreamError";
/// Label: the client may retry the whole transaction.
pub const TRANSIENT_TRANSACTION: &str = "TransientTransactionError";
pub(crate) const RETRYABLE: &str = "RetryableError";

/// MongoDB's message for a write conflict, which applications match in their retry loops. The
/// actual cause is appended to it.
const WRITE_CONFLICT: &str = "Caused by :: Write conflict during plan execution and yielding is \
    disabled. :: Please retry your operation or multi-document transaction.";

/// The error of a failed command.
#[derive(Debug, Clone)]
pub struct Failure {
    /// `code` and `codeName`.
    pub code: Code,
    /// `errmsg`.
    pub message: String,
    /// Whether the command had no effect, as far as this member knows.
    pub nothing_written: bool,
    /// Error labels in addition to those derived from the code and the request.
    pub labels: Vec<&'static str>,
    /// `Some` if a fail point injected this failure. The inner value, if any, replaces the computed
    /// labels. The member's state did not change, so the reply carries no `topologyVersion`.
    pub injected: Option<Option<Vec<String>>>,
    /// The key pattern and value of a duplicate key error.
    pub duplicate: Option<Box<Duplicate>>,
    /// `errInfo`: why a document failed validation.
    pub info: Option<Box<RawDocumentBuf>>,
    /// Additional reply fields that report the command's progress.
    pub report: Option<Box<RawDocumentBuf>>,
}

/// The details of a duplicate key error.
#[derive(Debug, Clone)]
pub struct Duplicate {
    /// The key pattern of the unique index.
    pub key_pattern: RawDocumentBuf,
    pub(crate) key_value: RawDocumentBuf,
}

impl Failure {
    /// A failure without labels or details.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Failure {
            code,
            message: message.into(),
            nothing_written: false,
            labels: Vec::new(),
            injected: None,
            duplicate: None,
            info: None,
            report: None,
        }
    }

    /// A `BadValue` error.
    pub fn bad_value(message: impl Into<String>) -> Self {
        Self::new(Code::BadValue, message)
    }

    /// A `TypeMismatch` error.
    pub fn type_mismatch(message: impl Into<String>) -> Self {
        Self::new(Code::TypeMismatch, message)
    }

    /// An option or feature that MongoDB has and this server does not.
    pub fn not_supported(what: impl std::fmt::Display) -> Self {
        database::values::not_supported(what).into()
    }

    /// The command exceeded its `maxTimeMS`.
    pub fn max_time_expired() -> Self {
        Kind::TimeLimit.into()
    }

    /// The command was killed by `killOp`.
    pub fn interrupted() -> Self {
        Kind::Interrupted.into()
    }

    /// Uses the legacy "not master" messages, by which drivers older than `helloOk` detect a change
    /// of primary.
    pub fn in_old_words(self) -> Self {
        let message = match self.code {
            Code::NotWritablePrimary => "not master".to_owned(),
            Code::NotPrimaryNoSecondaryOk => "not master and slaveOk=false".to_owned(),
            Code::NotPrimaryOrSecondary => format!("not master or secondary; {}", self.message),
            _ => return self,
        };
        Failure { message, ..self }
    }

    /// Replaces the message if the error has `code`. For some errors, MongoDB's wording depends on
    /// the command.
    pub fn reworded(self, code: Code, message: impl FnOnce() -> String) -> Self {
        if self.code != code {
            return self;
        }
        Failure {
            message: message(),
            ..self
        }
    }

    /// Relabels an error that aborted a transaction: only the whole transaction can be retried.
    pub fn ending_transaction(mut self) -> Self {
        if self.labels.contains(&RETRYABLE) {
            self.labels = vec![TRANSIENT_TRANSACTION];
        }
        self
    }

    /// Writes `code`, `codeName`, `errmsg` and details. The dispatcher adds the labels and `ok`.
    pub fn write_to(&self, writer: &mut DocumentWriter) {
        let report = self.report.iter().flat_map(|report| report.iter());
        for (name, value) in report.flatten() {
            writer.value(name.as_str(), value);
        }
        writer.string("errmsg", &self.message);
        self.write_code(writer);
    }

    /// Parses an element of `writeErrors`.
    pub fn of_write_error(error: &RawDocument) -> Result<Self, Failure> {
        let mut failure = Failure::new(
            Code::from_number(error.get_i32("code")?),
            error.get_str("errmsg")?,
        );
        if let (Ok(pattern), Ok(value)) = (
            error.get_document("keyPattern"),
            error.get_document("keyValue"),
        ) {
            failure.duplicate = Some(Box::new(Duplicate {
                key_pattern: pattern.to_owned(),
                key_value: value.to_owned(),
            }));
        }
        failure.info = error
            .get_document("errInfo")
            .ok()
            .map(|info| Box::new(info.to_owned()));
        Ok(failure)
    }

    /// Writes `code`, `codeName` and the details.
    fn write_code(&self, writer: &mut DocumentWriter) {
        writer.i32("code", self.code.number());
        writer.string("codeName", &self.code.name());
        self.write_details(writer);
    }

    fn write_details(&self, writer: &mut DocumentWriter) {
        if let Some(duplicate) = &self.duplicate {
            writer.document("keyPattern", &duplicate.key_pattern);
            writer.document("keyValue", &duplicate.key_value);
        }
        if let Some(info) = &self.info {
            writer.document("errInfo", info);
        }
    }

    /// Writes the failure's fields into the result document of one operation.
    pub fn write_as_row(&self, writer: &mut DocumentWriter) {
        writer.i32("code", self.code.number());
        writer.string("errmsg", &self.message);
        self.write_details(writer);
    }

    /// Writes one element of `writeErrors`. Without `with_text`, omits the message and details.
    pub fn write_as_write_error(&self, writer: &mut DocumentWriter, index: usize, with_text: bool) {
        writer.push_open_document();
        writer.i32("index", i32::try_from(index).expect("batches are bounded"));
        writer.i32("code", self.code.number());
        if with_text {
            self.write_details(writer);
        }
        writer.string("errmsg", if with_text { &self.message } else { "" });
        writer.close();
    }
}

/// The `writeConcernError` of a reply.
#[derive(Debug, Clone)]
pub struct WriteConcernError {
    /// `code` and `codeName`.
    pub code: Code,
    /// `errmsg`.
    pub message: String,
    /// `errInfo`: the write concern that was not satisfied.
    pub info: Option<RawDocumentBuf>,
    /// Set by a fail point: the labels that replace the reply's computed labels.
    pub labels: Option<Vec<String>>,
    /// Set by a fail point: the error document to return verbatim.
    pub injected: Option<RawDocumentBuf>,
}

impl WriteConcernError {
    /// An error without details.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        WriteConcernError {
            code,
            message: message.into(),
            info: None,
            labels: None,
            injected: None,
        }
    }

    /// Appends the `writeConcernError` field.
    pub fn write_to(&self, fields: &mut DocumentWriter) {
        if let Some(injected) = &self.injected {
            fields.document("writeConcernError", injected);
            return;
        }
        fields.open_document("writeConcernError");
        fields.i32("code", self.code.number());
        fields.string("codeName", &self.code.name());
        fields.string("errmsg", &self.message);
        if let Some(info) = &self.info {
            fields.document("errInfo", info);
        }
        fields.close();
    }
}

impl From<DocumentError> for Failure {
    fn from(error: DocumentError) -> Self {
        Failure::new(error.kind, error.message)
    }
}

impl From<CommandError> for Failure {
    fn from(error: CommandError) -> Self {
        let message = match &error {
            CommandError::InvalidNamespace { namespace, reason }
                if namespace.collection.contains('$') =>
            {
                format!(
                    "Invalid collection name: {}; {reason}",
                    namespace.collection
                )
            }
            CommandError::WriteConflict { .. } => format!("{WRITE_CONFLICT} {error}"),
            _ => error.to_string(),
        };
        let code = match &error {
            CommandError::Document(inner) => inner.kind,
            CommandError::DuplicateKey { .. } => Code::DuplicateKey,
            CommandError::NamespaceNotFound { .. } => Code::NamespaceNotFound,
            CommandError::NamespaceExists { .. } => Code::NamespaceExists,
            CommandError::CollectionGone { .. } => Code::QueryPlanKilled,
            CommandError::TargetChanged { .. } => Code::CommandFailed,
            CommandError::InvalidNamespace { .. } => Code::InvalidNamespace,
            CommandError::IndexOptionsConflict { .. } => Code::IndexOptionsConflict,
            CommandError::IndexKeySpecsConflict { .. } => Code::IndexKeySpecsConflict,
            CommandError::SearchIndexExists { .. } => Code::IndexAlreadyExists,
            CommandError::IndexNotFound { .. } => Code::IndexNotFound,
            CommandError::CannotCreateIndex { .. } => Code::CannotCreateIndex,
            CommandError::InvalidIndexSpecificationOption { .. } => {
                Code::InvalidIndexSpecificationOption
            }
            CommandError::CannotConvertIndexToUnique => Code::CannotConvertIndexToUnique,
            CommandError::NotSupported { .. } => Code::CommandNotSupported,
            CommandError::InvalidOptions { .. } => Code::InvalidOptions,
            CommandError::IllegalOperation { .. } => Code::IllegalOperation,
            CommandError::TransactionTooOld { .. } => Code::TransactionTooOld,
            CommandError::WriteConflict { .. } => Code::WriteConflict,
            CommandError::TransactionLost(_) => Code::NoSuchTransaction,
            // MongoDB's code for an index key that is too large.
            CommandError::KeyTooLong { .. } => Code::Location(17280),
            CommandError::DocumentValidation { .. } => Code::DocumentValidationFailure,
            CommandError::NotOnView { .. } => Code::CommandNotSupportedOnView,
            CommandError::ViewCycle { .. } => Code::GraphContainsCycle,
            CommandError::ViewTooDeep => Code::ViewDepthLimitExceeded,
            CommandError::Malformed(_) => Code::InternalError,
        };
        let mut failure = Failure::new(code, message);
        match error {
            CommandError::DuplicateKey {
                key_pattern,
                key_value,
                ..
            } => {
                failure.duplicate = Some(Box::new(Duplicate {
                    key_pattern,
                    key_value,
                }));
            }
            CommandError::DocumentValidation { info } => failure.info = Some(Box::new(info)),
            _ => {}
        }
        failure
    }
}

impl From<database::Error> for Failure {
    fn from(error: database::Error) -> Self {
        let nothing_written = error.nothing_written;
        let labels = match (error.retry, error.kind()) {
            (Some(Retry::Transaction), _) => vec![TRANSIENT_TRANSACTION],
            (Some(Retry::Operation), _) => vec![SYSTEM_OVERLOADED, RETRYABLE],
            (None, Kind::Overloaded(_)) => vec![SYSTEM_OVERLOADED],
            (None, _) => Vec::new(),
        };
        Failure {
            nothing_written,
            labels,
            ..of_kind(error.into_kind())
        }
    }
}

fn of_kind(kind: Kind) -> Failure {
    let code = match kind {
        Kind::Command(error) => return error.into(),
        // The node shuts down after a storage fault, and the client fails over.
        Kind::Storage(_) => Code::InterruptedAtShutdown,
        Kind::NotLeader => Code::NotWritablePrimary,
        Kind::NotLeaderForRead => Code::NotPrimaryNoSecondaryOk,
        Kind::Recovering(_) => Code::NotPrimaryOrSecondary,
        Kind::NoQuorum => Code::ReadConcernMajorityNotAvailableYet,
        Kind::OutcomeUnknown => Code::InterruptedDueToReplStateChange,
        Kind::ShuttingDown => Code::ShutdownInProgress,
        Kind::Overloaded(_) => Code::IngressRequestRateLimitExceeded,
        Kind::DiskFull(_) => Code::OutOfDiskSpace,
        Kind::TimeLimit | Kind::TimeLimitAfterProposal => Code::MaxTimeMSExpired,
        Kind::Interrupted => Code::Interrupted,
        Kind::CursorKilled => Code::CursorKilled,
        Kind::FeatureLevel { .. } => Code::CommandNotSupported,
        Kind::AccessCollection | Kind::ForeignCursor(_) => Code::Unauthorized,
        Kind::SnapshotTooOld => Code::SnapshotTooOld,
        Kind::WriteConflict => {
            return Failure::new(Code::WriteConflict, format!("{WRITE_CONFLICT} {kind}"));
        }
        Kind::ReadConflict(_) => Code::WriteConflict,
        Kind::NoSuchTransaction(_) => Code::NoSuchTransaction,
        Kind::TransactionCommitted(_) => Code::TransactionCommitted,
        Kind::TransactionNumberUsed(_) => Code::Location(50911),
        Kind::TransactionTooOld { .. } => Code::TransactionTooOld,
        Kind::TransactionTooLarge(_) => Code::TransactionTooLarge,
        Kind::NotInTransaction(_) => Code::OperationNotSupportedInTransaction,
        Kind::HistoryLost(_) => Code::ChangeStreamHistoryLost,
        Kind::StreamFailed(_) => Code::ChangeStreamFatalError,
        Kind::InvalidResumeToken(_) => Code::InvalidResumeToken,
        Kind::MissingImage(..) => Code::NoMatchingDocument,
        Kind::CursorNotFound(_) => Code::CursorNotFound,
        Kind::CursorInUse(_) => Code::CursorInUse,
        Kind::SourceDropped(_) => Code::QueryPlanKilled,
        Kind::IndexBuildAborted(_) => Code::IndexBuildAborted,
        Kind::TemporaryCollectionGone(_) => Code::CollectionUUIDMismatch,
        Kind::AmbiguousIndex(_) => Code::AmbiguousIndexKeyPattern,
        Kind::TooManyBackups(_) => Code::ConflictingOperationInProgress,
        Kind::LockTimeout => Code::LockTimeout,
        Kind::Internal(_) => Code::InternalError,
    };
    Failure::new(code, kind.to_string())
}

impl From<Kind> for Failure {
    fn from(kind: Kind) -> Self {
        database::Error::from(kind).into()
    }
}

impl From<QueryError> for Failure {
    fn from(error: QueryError) -> Self {
        database::Error::from(error).into()
    }
}

impl From<state_machine::StorageFault> for Failure {
    fn from(fault: state_machine::StorageFault) -> Self {
        database::Error::from(fault).into()
    }
}

/// Errors from parsing malformed BSON.
impl From<bson::error::Error> for Failure {
    fn from(error: bson::error::Error) -> Self {
        DocumentError::new(ErrorKind::InvalidBson, error.to_string()).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_are_mongodbs() {
        for (code, number, name) in [
            (Code::NotWritablePrimary, 10107, "NotWritablePrimary"),
            (Code::IDLUnknownField, 40415, "IDLUnknownField"),
            (Code::InvalidBson, 22, "InvalidBSON"),
            (Code::Location(16840), 16840, "Location16840"),
        ] {
            assert_eq!(code.number(), number);
            assert_eq!(code.name(), name);
            assert_eq!(Code::from_number(number), code);
        }
    }

    #[test]
    fn concurrent_catalog_changes_have_mongodbs_codes() {
        let name = || state_machine::Namespace::new("d", "c");
        let gone = CommandError::CollectionGone {
            namespace: name(),
            renamed_to: None,
        };
        let changed = CommandError::TargetChanged {
            namespace: name(),
            what: "indexes",
        };
        for (kind, number) in [
            (database::ErrorKind::Command(gone), 175),
            (database::ErrorKind::Command(changed), 125),
            (database::ErrorKind::TemporaryCollectionGone(name()), 361),
            (database::ErrorKind::IndexBuildAborted(name()), 276),
        ] {
            let failure = Failure::from(database::Error::from(kind));
            assert_eq!(failure.code.number(), number);
        }
    }
}
