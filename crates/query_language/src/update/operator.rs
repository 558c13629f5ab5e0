//! The interface of an update modifier, which computes the change to the field at its path.

use std::fmt::Debug;
use std::sync::Arc;

use bson::Timestamp;
use bson::raw::{RawArray, RawBson, RawBsonRef, RawDocument};
use document::{DocumentError, Edition, display};

use super::path_lookup::{Places, RequestedPaths};

/// The inputs of an update other than the document.
#[derive(Debug, Clone, Copy, Default)]
pub struct UpdateContext<'a> {
    /// Milliseconds since the epoch, for `$currentDate`.
    pub now_ms: i64,
    /// The timestamps of `$currentDate`. Without a source, as in the frozen editions, each is the
    /// first one of the second of `now_ms`.
    pub timestamps: Option<&'a dyn TimestampSource>,
    /// Whether the document is being inserted by an upsert: `$setOnInsert` applies.
    pub inserting: bool,
    /// Array member that the filter matched, for the positional operator `$`.
    pub matched_element: Option<usize>,
}

/// Supplies unique, increasing timestamps.
pub trait TimestampSource: Debug {
    /// A timestamp that is greater than all earlier ones.
    fn next_timestamp(&self) -> Timestamp;
}

pub(super) type ParseResult = Result<(), DocumentError>;

/// A path and the operator to apply at it.
#[derive(Debug, Clone)]
pub(super) struct PathChange {
    pub path: String,
    pub operator: Arc<dyn Operator>,
}

impl PathChange {
    pub fn new(path: &str, operator: impl Operator + 'static) -> PathChange {
        PathChange {
            path: path.to_owned(),
            operator: Arc::new(operator),
        }
    }
}

/// The field an operator works on, for lookups and messages.
pub(super) struct Target<'a> {
    /// The whole document before the update.
    pub document: &'a RawDocument,
    /// The last component of the path.
    pub field: &'a str,
    /// The components of the path, without placeholders.
    pub path: &'a [String],
    pub context: &'a UpdateContext<'a>,
    pub edition: Edition,
    /// The values at the paths from [`Operator::requests`].
    pub places: &'a Places<'a>,
}

impl Target<'_> {
    /// The dotted path, for error messages.
    pub fn dotted_path(&self) -> String {
        self.path.join(".")
    }
}

/// The effect of an operator on a field.
#[derive(Debug)]
pub(super) enum Change<'a> {
    /// Leaves the field unchanged; a missing field stays missing.
    Keep,
    /// Removes the field; an array element becomes null.
    Remove,
    /// Sets a borrowed value.
    Borrowed(RawBsonRef<'a>),
    /// Sets a computed value.
    Owned(RawBson),
}

/// The outcome when a path traverses a value that cannot contain the next field.
pub(super) enum NonViable {
    /// A no-op.
    Ignore,
    /// An operator-specific error.
    Fail(DocumentError),
    /// Fails with "Cannot create field …".
    RefuseCreation,
    /// Fails with "Cannot use the part … to traverse the element".
    RefuseTraversal,
}

/// How the oplog and change events report a change to a field that already existed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Report {
    /// The whole value, unless its bytes are the same.
    IfChanged,
    /// The whole value, even if its bytes are the same.
    Always,
    /// Only the elements that were added at the end of the array.
    Appended,
}

/// A modifier at one path.
pub(super) trait Operator: Debug + Send + Sync {
    /// Computes the change to a field that exists.
    fn update<'a>(
        &'a self,
        existing: RawBsonRef<'a>,
        target: &Target<'a>,
    ) -> Result<Change<'a>, DocumentError>;

    /// Computes the change to a field that does not exist.
    fn create<'a>(&'a self, target: &Target<'a>) -> Result<Change<'a>, DocumentError>;

    /// How the result of [`Operator::update`] is reported.
    fn report(&self, _existing: RawBsonRef<'_>, _target: &Target<'_>) -> Report {
        Report::IfChanged
    }

    /// The source path, for `$rename`.
    fn source(&self) -> Option<&str> {
        None
    }

    /// Adds the paths that the operator reads in addition to its own.
    fn requests(&self, _paths: &mut RequestedPaths) {}

    /// How to handle a path that cannot be created.
    fn non_viable(&self, _target: &Target<'_>) -> NonViable {
        NonViable::RefuseCreation
    }
}

/// `existing` as an array, or the result of `error`.
pub(super) fn require_array<'a>(
    existing: RawBsonRef<'a>,
    error: impl FnOnce() -> DocumentError,
) -> Result<&'a RawArray, DocumentError> {
    existing.as_array().ok_or_else(error)
}

/// Identifies a document in error messages: `{_id: 1}`.
pub(super) fn shown_id(document: &RawDocument) -> String {
    match document.get("_id") {
        Ok(Some(id)) => format!("{{{}}}", display::element("_id", id)),
        _ => "{no id}".to_owned(),
    }
}

/// The type name of a value, for error messages.
pub(super) fn type_of(value: RawBsonRef<'_>) -> &'static str {
    display::type_name(value.element_type())
}
