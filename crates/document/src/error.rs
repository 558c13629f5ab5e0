//! The error type of this crate: deterministic, with the codes, names and messages that MongoDB
//! clients expect. The server builds a reply from [`ErrorKind::code`] and the message.

pub use error_codes::Code as ErrorKind;

/// The error of an operation on documents. Every replica produces the same error, except for
/// [`ErrorKind::OutOfDiskSpace`] and `ErrorKind::Interrupted`, which never occur in apply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct DocumentError {
    /// The MongoDB error code.
    pub kind: ErrorKind,
    /// The message, in MongoDB's wording where that is known.
    pub message: String,
}

/// The length at which a message is truncated. Messages quote values, and one command can return an
/// error for each of thousands of statements.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

impl DocumentError {
    /// An error of `kind` with `message`, which is truncated if it is very long.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let mut message: String = message.into();
        if message.len() > MESSAGE_BYTES_MAX {
            message = format!(
                "{}...",
                &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)]
            );
        }
        DocumentError { kind, message }
    }

    /// A `BadValue` error (code 2).
    pub fn bad_value(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::BadValue, message)
    }

    /// A `FailedToParse` error (code 9).
    pub fn failed_to_parse(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::FailedToParse, message)
    }

    /// A `TypeMismatch` error (code 14).
    pub fn type_mismatch(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::TypeMismatch, message)
    }

    /// An error with this code: the named kind if there is one, otherwise `Location`.
    pub fn location(code: i32, message: impl Into<String>) -> Self {
        Self::new(ErrorKind::from_number(code), message)
    }
}

impl From<bson::error::Error> for DocumentError {
    fn from(error: bson::error::Error) -> Self {
        Self::new(ErrorKind::InvalidBson, error.to_string())
    }
}
