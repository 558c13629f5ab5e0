//! What an update modifier is: it says what becomes of the field at its path.

use std::fmt::Debug;
use std::sync::Arc;

use bson::raw::{RawArray, RawBson, RawBsonRef, RawDocument};
use document::{DocumentError, Edition, display};

use super::places::{Places, RequestedPaths};

/// What an update may know besides the document: all of it comes with the replicated command.
#[derive(Debug, Clone, Copy, Default)]
pub struct UpdateContext {
    /// Milliseconds since the epoch, for `$currentDate`.
    pub now_ms: i64,
    /// Whether the document is being inserted by an upsert: `$setOnInsert` applies.
    pub inserting: bool,
    /// Array member that the filter matched, for the positional operator `$`.
    pub matched_element: Option<usize>,
}

pub(super) type ParseResult = Result<(), DocumentError>;

/// One path and what is done there.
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
    pub context: &'a UpdateContext,
    pub edition: Edition,
    /// What stands at the paths of [`Operator::requests`].
    pub places: &'a Places<'a>,
}

impl Target<'_> {
    /// The path as messages show it.
    pub fn dotted_path(&self) -> String {
        self.path.join(".")
    }
}

/// What becomes of a field.
#[derive(Debug)]
pub(super) enum Change<'a> {
    /// Stays as it is; a missing field stays missing.
    Keep,
    /// Goes away; in an array it becomes null.
    Remove,
    /// Gets a value that exists already.
    Borrowed(RawBsonRef<'a>),
    /// Gets a computed value.
    Owned(RawBson),
}

/// What happens when the path leads through a value that cannot have the field.
pub(super) enum NonViable {
    /// Nothing.
    Ignore,
    /// An error of the operator's own.
    Fail(DocumentError),
    /// An error about the field that cannot be created.
    RefuseCreation,
    /// An error about the value that cannot be entered.
    RefuseTraversal,
}

/// How the oplog and change events report a change of a field that existed.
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
    /// The change of a field that exists.
    fn update<'a>(
        &'a self,
        existing: RawBsonRef<'a>,
        target: &Target<'a>,
    ) -> Result<Change<'a>, DocumentError>;

    /// The change of a field that does not exist.
    fn create<'a>(&'a self, target: &Target<'a>) -> Result<Change<'a>, DocumentError>;

    /// How the result of [`Operator::update`] is reported.
    fn report(&self, _existing: RawBsonRef<'_>, _target: &Target<'_>) -> Report {
        Report::IfChanged
    }

    /// The path that it moves its value from.
    fn source(&self) -> Option<&str> {
        None
    }

    /// Adds the paths where it looks besides its own.
    fn requests(&self, _paths: &mut RequestedPaths) {}

    /// The case of a path that cannot exist.
    fn non_viable(&self, _target: &Target<'_>) -> NonViable {
        NonViable::RefuseCreation
    }
}

/// The array in `existing` or the error that `message` words.
pub(super) fn require_array<'a>(
    existing: RawBsonRef<'a>,
    error: impl FnOnce() -> DocumentError,
) -> Result<&'a RawArray, DocumentError> {
    existing.as_array().ok_or_else(error)
}

/// `{_id: 1}`, as messages name a document.
pub(super) fn shown_id(document: &RawDocument) -> String {
    match document.get("_id") {
        Ok(Some(id)) => format!("{{{}}}", display::element("_id", id)),
        _ => "{no id}".to_owned(),
    }
}

/// The type name of a value, as messages give it.
pub(super) fn type_of(value: RawBsonRef<'_>) -> &'static str {
    display::type_name(value.element_type())
}
