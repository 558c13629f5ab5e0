//! The error type of this crate: deterministic, with the codes, names and messages that MongoDB
//! clients expect. The server builds a reply from [`ErrorKind::code`] and the message.

/// A MongoDB error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ErrorKind {
    /// 2: a value is invalid in its context.
    BadValue,
    /// 4: a required field is missing.
    NoSuchKey,
    /// 9: a specification cannot be parsed.
    FailedToParse,
    /// 14: a value has the wrong BSON type.
    TypeMismatch,
    /// 15: a result is out of range for its type.
    Overflow,
    /// 16: a stored document would have an invalid length.
    InvalidLength,
    /// 22: malformed BSON.
    InvalidBson,
    /// 27: a required index does not exist.
    IndexNotFound,
    /// 28: an update path traverses a value that has no fields.
    PathNotViable,
    /// 40: two update operators touch the same path.
    ConflictingUpdateOperators,
    /// 52: a stored field name starts with `$`.
    DollarPrefixedFieldName,
    /// 53: `_id` has a type that cannot identify a document.
    InvalidIdField,
    /// 54: the filter of an upsert gives more than one value for a path.
    NotSingleValueField,
    /// 55: the fields of a DBRef are inconsistent.
    InvalidDBRef,
    /// 56: an empty field name in a path.
    EmptyFieldName,
    /// 57: a field name contains a dot where that is not allowed.
    DottedFieldName,
    /// 66: an update would change `_id`.
    ImmutableField,
    /// 72: an option is invalid.
    InvalidOptions,
    /// 73: a namespace is invalid.
    InvalidNamespace,
    /// 111: a field that must be specified whole is specified in part.
    NotExactValueField,
    /// 115: a MongoDB feature that is not supported here.
    CommandNotSupported,
    /// 146: a value that cannot spill to disk exceeds its memory limit.
    ExceededMemoryLimit,
    /// 168: a pipeline operator is misused.
    InvalidPipelineOperator,
    /// 171: two arrays in one compound key.
    CannotIndexParallelArrays,
    /// 224: an operator is not allowed in this context.
    QueryFeatureNotAllowed,
    /// 241: a value cannot be converted.
    ConversionFailure,
    /// 11601: the operation was interrupted. Never occurs while applying the log.
    Interrupted,
    /// 10334: a document above 16 MiB.
    BsonObjectTooLarge,
    /// 291: no plan can answer the query.
    NoQueryExecutionPlans,
    /// 292: a stage needs more memory than it may use.
    QueryExceededMemoryLimitNoDiskUseAllowed,
    /// 14031: there is no disk space for spilling.
    OutOfDiskSpace,
    /// An error that has a code but no name in MongoDB.
    Location(i32),
}

/// The named kinds that `ErrorKind::of_code` recognizes.
const NAMED: [ErrorKind; 28] = [
    ErrorKind::BadValue,
    ErrorKind::NoSuchKey,
    ErrorKind::FailedToParse,
    ErrorKind::TypeMismatch,
    ErrorKind::Overflow,
    ErrorKind::InvalidLength,
    ErrorKind::InvalidBson,
    ErrorKind::IndexNotFound,
    ErrorKind::PathNotViable,
    ErrorKind::ConflictingUpdateOperators,
    ErrorKind::DollarPrefixedFieldName,
    ErrorKind::InvalidIdField,
    ErrorKind::NotSingleValueField,
    ErrorKind::EmptyFieldName,
    ErrorKind::DottedFieldName,
    ErrorKind::ImmutableField,
    ErrorKind::InvalidOptions,
    ErrorKind::InvalidNamespace,
    ErrorKind::CommandNotSupported,
    ErrorKind::ExceededMemoryLimit,
    ErrorKind::InvalidPipelineOperator,
    ErrorKind::CannotIndexParallelArrays,
    ErrorKind::QueryFeatureNotAllowed,
    ErrorKind::ConversionFailure,
    ErrorKind::NoQueryExecutionPlans,
    ErrorKind::QueryExceededMemoryLimitNoDiskUseAllowed,
    ErrorKind::BsonObjectTooLarge,
    ErrorKind::OutOfDiskSpace,
];

impl ErrorKind {
    /// The error with this number.
    fn of_code(code: i32) -> ErrorKind {
        let named = NAMED.into_iter().find(|kind| kind.code() == code);
        named.unwrap_or(ErrorKind::Location(code))
    }

    /// MongoDB's number for this error.
    pub fn code(self) -> i32 {
        match self {
            ErrorKind::BadValue => 2,
            ErrorKind::NoSuchKey => 4,
            ErrorKind::FailedToParse => 9,
            ErrorKind::TypeMismatch => 14,
            ErrorKind::Overflow => 15,
            ErrorKind::InvalidLength => 16,
            ErrorKind::InvalidBson => 22,
            ErrorKind::IndexNotFound => 27,
            ErrorKind::PathNotViable => 28,
            ErrorKind::ConflictingUpdateOperators => 40,
            ErrorKind::DollarPrefixedFieldName => 52,
            ErrorKind::InvalidIdField => 53,
            ErrorKind::NotSingleValueField => 54,
            ErrorKind::InvalidDBRef => 55,
            ErrorKind::EmptyFieldName => 56,
            ErrorKind::DottedFieldName => 57,
            ErrorKind::ImmutableField => 66,
            ErrorKind::InvalidOptions => 72,
            ErrorKind::InvalidNamespace => 73,
            ErrorKind::NotExactValueField => 111,
            ErrorKind::CommandNotSupported => 115,
            ErrorKind::ExceededMemoryLimit => 146,
            ErrorKind::InvalidPipelineOperator => 168,
            ErrorKind::CannotIndexParallelArrays => 171,
            ErrorKind::QueryFeatureNotAllowed => 224,
            ErrorKind::ConversionFailure => 241,
            ErrorKind::NoQueryExecutionPlans => 291,
            ErrorKind::QueryExceededMemoryLimitNoDiskUseAllowed => 292,
            ErrorKind::BsonObjectTooLarge => 10334,
            ErrorKind::Interrupted => 11601,
            ErrorKind::OutOfDiskSpace => 14031,
            ErrorKind::Location(code) => code,
        }
    }

    /// MongoDB's name for this error; `Location<code>` when it has none.
    pub fn name(self) -> String {
        match self {
            ErrorKind::InvalidBson => "InvalidBSON".to_owned(),
            ErrorKind::BsonObjectTooLarge => "BSONObjectTooLarge".to_owned(),
            ErrorKind::Location(code) => format!("Location{code}"),
            named => format!("{named:?}"),
        }
    }
}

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

    /// An error with this code: the named kind if there is one, otherwise `Location`. Codes 55, 111
    /// and 11601 become `Location` although they have a named kind.
    pub fn location(code: i32, message: impl Into<String>) -> Self {
        Self::new(ErrorKind::of_code(code), message)
    }
}

impl From<bson::error::Error> for DocumentError {
    fn from(error: bson::error::Error) -> Self {
        Self::new(ErrorKind::InvalidBson, error.to_string())
    }
}
