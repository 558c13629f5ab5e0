//! MongoDB's error codes and their names, shared by the query language, the server and the clients.
#![forbid(unsafe_code)]

macro_rules! codes {
    ($($name:ident = $number:literal $(as $spelled:literal)?,)*) => {
        /// An error that clients know by name and number.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Code {
            $(#[doc = concat!("Error ", stringify!($number), ".")] $name,)*
            /// An error that has a number but no name in this table.
            Location(i32),
        }

        impl Code {
            /// The code with this number; `Location` if the table has no name for it.
            pub fn from_number(number: i32) -> Self {
                match number {
                    $($number => Code::$name,)*
                    other => Code::Location(other),
                }
            }

            /// The `code` of a reply.
            pub fn number(self) -> i32 {
                match self {
                    $(Code::$name => $number,)*
                    Code::Location(number) => number,
                }
            }

            /// The `codeName` of a reply.
            pub fn name(self) -> std::borrow::Cow<'static, str> {
                match self {
                    $(Code::$name => [$($spelled,)? stringify!($name)][0].into(),)*
                    Code::Location(number) => format!("Location{number}").into(),
                }
            }
        }
    };
}

codes! {
    InternalError = 1,
    BadValue = 2,
    NoSuchKey = 4,
    GraphContainsCycle = 5,
    HostUnreachable = 6,
    HostNotFound = 7,
    UnknownError = 8,
    FailedToParse = 9,
    UserNotFound = 11,
    UnsupportedFormat = 12,
    Unauthorized = 13,
    TypeMismatch = 14,
    Overflow = 15,
    InvalidLength = 16,
    ProtocolError = 17,
    AuthenticationFailed = 18,
    IllegalOperation = 20,
    InvalidBson = 22 as "InvalidBSON",
    AlreadyInitialized = 23,
    LockTimeout = 24,
    NamespaceNotFound = 26,
    IndexNotFound = 27,
    PathNotViable = 28,
    RoleNotFound = 31,
    FileRenameFailed = 37,
    ConflictingUpdateOperators = 40,
    CursorNotFound = 43,
    NoMatchingDocument = 47,
    NamespaceExists = 48,
    InvalidRoleModification = 49,
    MaxTimeMSExpired = 50,
    DollarPrefixedFieldName = 52,
    InvalidIdField = 53,
    NotSingleValueField = 54,
    InvalidDBRef = 55,
    EmptyFieldName = 56,
    DottedFieldName = 57,
    CommandNotFound = 59,
    WriteConcernTimeout = 64,
    ImmutableField = 66,
    CannotCreateIndex = 67,
    IndexAlreadyExists = 68,
    InvalidOptions = 72,
    InvalidNamespace = 73,
    NodeNotFound = 74,
    NoReplicationEnabled = 76,
    UnknownReplWriteConcern = 79,
    IndexOptionsConflict = 85,
    IndexKeySpecsConflict = 86,
    NetworkTimeout = 89,
    ShutdownInProgress = 91,
    InvalidReplicaSetConfig = 93,
    NotYetInitialized = 94,
    NotSecondary = 95,
    OperationFailed = 96,
    UnsatisfiableWriteConcern = 100,
    NewReplicaSetConfigurationIncompatible = 103,
    NodeNotElectable = 104,
    NotExactValueField = 111,
    WriteConflict = 112,
    CommandNotSupported = 115,
    ConflictingOperationInProgress = 117,
    DocumentValidationFailure = 121,
    CommandFailed = 125,
    ReadConcernMajorityNotAvailableYet = 134,
    CappedPositionLost = 136,
    InvalidSSLConfiguration = 140,
    ExceededMemoryLimit = 146,
    CollectionIsEmpty = 162,
    ViewDepthLimitExceeded = 165,
    CommandNotSupportedOnView = 166,
    OptionNotSupportedOnView = 167,
    InvalidPipelineOperator = 168,
    CannotIndexParallelArrays = 171,
    QueryPlanKilled = 175,
    AmbiguousIndexKeyPattern = 181,
    PrimarySteppedDown = 189,
    InvalidIndexSpecificationOption = 197,
    IncompleteTransactionHistory = 217,
    QueryFeatureNotAllowed = 224,
    TransactionTooOld = 225,
    MaxSubPipelineDepthExceeded = 232,
    TooManyDocumentSequences = 233,
    CursorKilled = 237,
    SnapshotTooOld = 239,
    ConversionFailure = 241,
    SnapshotUnavailable = 246,
    NoSuchTransaction = 251,
    TransactionCommitted = 256,
    TransactionTooLarge = 257,
    OperationNotSupportedInTransaction = 263,
    InvalidResumeToken = 260,
    ExceededTimeLimit = 262,
    PreparedTransactionInProgress = 267,
    IndexBuildAborted = 276,
    UnsatisfiableCommitQuorum = 278,
    ChangeStreamFatalError = 280,
    ChangeStreamHistoryLost = 286,
    TooManyLogicalSessions = 261,
    NoQueryExecutionPlans = 291,
    QueryExceededMemoryLimitNoDiskUseAllowed = 292,
    APIVersionError = 322,
    APIStrictError = 323,
    MechanismUnavailable = 334,
    UnsupportedOpQueryCommand = 352,
    CannotConvertIndexToUnique = 359,
    CollectionUUIDMismatch = 361,
    IngressRequestRateLimitExceeded = 462,
    SocketException = 9001,
    NotWritablePrimary = 10107,
    BsonObjectTooLarge = 10334 as "BSONObjectTooLarge",
    CursorInUse = 12051,
    DuplicateKey = 11000,
    InterruptedAtShutdown = 11600,
    Interrupted = 11601,
    InterruptedDueToReplStateChange = 11602,
    NotPrimaryNoSecondaryOk = 13435,
    NotPrimaryOrSecondary = 13436,
    OutOfDiskSpace = 14031,
    SearchNotEnabled = 31082,
    IDLUnknownField = 40415,
    IDLFailedToParse = 40414,
    IDLDuplicateField = 40413,
}

impl Code {
    /// [`Code::number`], for callers that hold the code as the `kind` of an error.
    pub fn code(self) -> i32 {
        self.number()
    }

    /// Whether the command was sent to a member that is not, or is no longer, the primary.
    pub fn is_not_primary(self) -> bool {
        matches!(
            self,
            Code::NotWritablePrimary
                | Code::NotPrimaryNoSecondaryOk
                | Code::PrimarySteppedDown
                | Code::InterruptedDueToReplStateChange
        )
    }

    /// Whether the error indicates that this member's state changed. Such replies carry
    /// `topologyVersion`.
    pub fn is_state_change(self) -> bool {
        matches!(
            self,
            Code::NotWritablePrimary
                | Code::NotPrimaryNoSecondaryOk
                | Code::NotPrimaryOrSecondary
                | Code::PrimarySteppedDown
                | Code::InterruptedDueToReplStateChange
                | Code::ShutdownInProgress
                | Code::InterruptedAtShutdown
        )
    }

    /// Whether a change stream may be resumed after this error (drivers' change streams
    /// specification).
    pub fn is_resumable(self) -> bool {
        matches!(
            self.number(),
            6 | 7
                | 43
                | 63
                | 89
                | 91
                | 133
                | 150
                | 189
                | 234
                | 262
                | 9001
                | 10107
                | 11600
                | 11602
                | 13388
                | 13435
                | 13436
        )
    }

    /// Whether a write may be retried with the same `txnNumber` after this error (drivers'
    /// retryable writes specification).
    pub fn is_retryable_write(self) -> bool {
        matches!(
            self.number(),
            6 | 7
                | 89
                | 91
                | 134
                | 189
                | 262
                | 358
                | 402
                | 9001
                | 10107
                | 11600
                | 11602
                | 13435
                | 13436
        )
    }
}
