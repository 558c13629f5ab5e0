//! Deterministic errors: identical on every member and part of the reply. The server maps them to
//! MongoDB error codes.

use bson::RawDocumentBuf;
use document::{DocumentError, display};
use storage_engine::StorageFault;

use crate::fields::DecodeError;
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::namespace::Namespace;

/// A command, or one of its statements, was rejected. Identical on every member that applies it.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum CommandError {
    /// Another document holds a unique index's key.
    #[error(
        "E11000 duplicate key error collection: {namespace} index: {index} dup key: {}",
        display::document(key_value)
    )]
    DuplicateKey {
        /// The collection.
        namespace: Namespace,
        /// The index's name.
        index: String,
        /// The index's key pattern.
        key_pattern: RawDocumentBuf,
        /// The fields of the pattern with the values that collide.
        key_value: RawDocumentBuf,
    },
    /// The collection does not exist.
    #[error("ns not found: {namespace}")]
    NamespaceNotFound {
        /// The missing collection.
        namespace: Namespace,
    },
    /// The collection already exists, with a definition other than the requested one.
    #[error("Collection {namespace} already exists.")]
    NamespaceExists {
        /// The name that is taken.
        namespace: Namespace,
    },
    /// The collection that an operation began on was dropped, replaced or renamed (MongoDB's 175).
    #[error("{}", match renamed_to {
        Some(to) => format!("collection renamed from '{namespace}' to '{to}'"),
        None => format!("collection dropped: '{namespace}'"),
    })]
    CollectionGone {
        /// The collection's name when the operation began.
        namespace: Namespace,
        /// The collection's new name; `None` if it no longer exists.
        renamed_to: Option<Namespace>,
    },
    /// The definition of the target collection of `$out` changed during the operation (MongoDB's
    /// 125).
    #[error("{what} of target collection {namespace} changed during processing.")]
    TargetChanged {
        /// The target.
        namespace: Namespace,
        /// The part that differs.
        what: &'static str,
    },
    /// The namespace is invalid.
    #[error("Invalid namespace specified '{namespace}': {reason}")]
    InvalidNamespace {
        /// The name.
        namespace: Namespace,
        /// The rule that it violates.
        reason: &'static str,
    },
    /// An index exists under another name or with other options (MongoDB's 85).
    #[error("{message}")]
    IndexOptionsConflict {
        /// Describes the conflict.
        message: String,
    },
    /// An index of this name exists with another key or other options (MongoDB's 86).
    #[error("{message}")]
    IndexKeySpecsConflict {
        /// Describes the conflict.
        message: String,
    },
    /// A search index of this name has another type or definition (MongoDB's 68).
    #[error(
        "a search index named '{name}' already exists in {namespace} with a different definition"
    )]
    SearchIndexExists {
        /// The collection.
        namespace: Namespace,
        /// The name that is taken.
        name: String,
    },
    /// The index does not exist.
    #[error("{message}")]
    IndexNotFound {
        /// Identifies the missing index.
        message: String,
    },
    /// The index cannot be created as specified (MongoDB's 67).
    #[error("{message}")]
    CannotCreateIndex {
        /// The reason.
        message: String,
    },
    /// An index that is to become unique has duplicates (MongoDB's 359).
    #[error(
        "Cannot convert the index to unique. Please resolve conflicting documents before running collMod again."
    )]
    CannotConvertIndexToUnique,
    /// A field of an index specification is not known (MongoDB's 197).
    #[error("{message}")]
    InvalidIndexSpecificationOption {
        /// Names the field.
        message: String,
    },
    /// A MongoDB feature that is not supported.
    #[error("{what} is not supported")]
    NotSupported {
        /// The feature.
        what: String,
    },
    /// Incompatible or malformed options (MongoDB's 72).
    #[error("{message}")]
    InvalidOptions {
        /// The reason.
        message: String,
    },
    /// The operation is not allowed on this target (MongoDB's 20).
    #[error("{message}")]
    IllegalOperation {
        /// The reason.
        message: String,
    },
    /// A retryable write carries a transaction number below the session's latest.
    #[error(
        "Retryable write with txnNumber {given} is prohibited on session because a newer retryable write with txnNumber {latest} has already started on this session."
    )]
    TransactionTooOld {
        /// The request's transaction number.
        given: i64,
        /// The session's latest.
        latest: i64,
    },
    /// A concurrent write conflicts with the transaction (MongoDB's 112).
    #[error(
        "Write conflict in {namespace}: it was modified after this transaction began; run the transaction again"
    )]
    WriteConflict {
        /// The collection.
        namespace: Namespace,
    },
    /// The leader that ran the transaction lost its leadership (MongoDB's 251).
    #[error(
        "Transaction {0} was aborted: the member that ran it lost its leadership; run the transaction again"
    )]
    TransactionLost(i64),
    /// The collection's validator does not accept a document (MongoDB's 121).
    #[error("Document failed validation")]
    DocumentValidation {
        /// The document's `_id` and the rules that it violates.
        info: RawDocumentBuf,
    },
    /// A view has no documents and no indexes of its own (MongoDB's 166).
    #[error("Namespace {namespace} is a view, not a collection")]
    NotOnView {
        /// The view.
        namespace: Namespace,
    },
    /// View definitions form a cycle (MongoDB's 5).
    #[error("View cycle detected: {namespaces}")]
    ViewCycle {
        /// The views along the cycle.
        namespaces: String,
    },
    /// Views are nested too deeply (MongoDB's 165).
    #[error(
        "View depth limit exceeded; maximum depth is {}",
        crate::limits::VIEW_DEPTH_MAX
    )]
    ViewTooDeep,
    /// An index key or `_id` is longer than [`crate::limits::KEY_BYTES_MAX`]. Only entries before
    /// the third `Edition` fail this way; later ones shorten the key.
    #[error(
        "key of {bytes} bytes for index {index} of {namespace} is too long, at most {} bytes are allowed below feature level 7",
        crate::limits::KEY_BYTES_MAX
    )]
    KeyTooLong {
        /// The collection.
        namespace: Namespace,
        /// The index's name.
        index: String,
        /// The key's length.
        bytes: usize,
    },
    /// An invalid value, path, filter or update.
    #[error(transparent)]
    Document(#[from] DocumentError),
    /// The command's content is not valid, or needs a later format than the command declares.
    #[error("malformed command: {0}")]
    Malformed(#[from] DecodeError),
}

impl CommandError {
    /// The values that the error quotes from a document, which may take megabytes.
    fn details(&mut self) -> Option<&mut RawDocumentBuf> {
        match self {
            CommandError::DuplicateKey { key_value, .. } => Some(key_value),
            CommandError::DocumentValidation { info } => Some(info),
            _ => None,
        }
    }
}

/// Bounds the quoted values in the errors of one bulk, which can be far larger than its statements.
#[derive(Debug, Default)]
pub struct ErrorDetails {
    bytes: usize,
}

impl ErrorDetails {
    /// Counts the next error, and removes its details once they would fill two replies.
    pub fn limit(&mut self, error: &mut CommandError) {
        // Small details take no more memory than the error itself.
        match error.details().filter(|it| it.as_bytes().len() > 512) {
            Some(details) if self.bytes > 2 * DOCUMENT_BYTES_MAX => {
                *details = RawDocumentBuf::new()
            }
            Some(details) => self.bytes += details.as_bytes().len(),
            None => {}
        }
    }
}

/// Why this member cannot apply a log entry. Unlike a [`CommandError`] it may not occur on other
/// members, so the state machine must not be used afterwards.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// Local storage failed.
    #[error(transparent)]
    Storage(#[from] StorageFault),
    /// Skipping the entry would lose a write that other members may have applied.
    #[error("the command cannot be decoded: {0}")]
    Undecodable(DecodeError),
}

pub(crate) fn cannot_create(message: impl Into<String>) -> CommandError {
    CommandError::CannotCreateIndex {
        message: message.into(),
    }
}
