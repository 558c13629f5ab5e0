//! Change stream options: scope, start position, and pre- and post-images.

use bson::Timestamp;
use bson::raw::{RawBsonRef, RawDocument};
use document::DocumentError;
use state_machine::{Change, ChangeKind, INTERNAL_DATABASES, Namespace, index_of};

use super::token::Token;
use crate::{Error, ErrorKind, values};

/// The collections that a stream watches.
#[derive(Debug, Clone, PartialEq)]
pub enum Scope {
    /// One collection.
    Collection(Namespace),
    /// The user collections of one database.
    Database(String),
    /// All user collections.
    Cluster,
}

impl Scope {
    pub(super) fn holds(&self, namespace: &Namespace) -> bool {
        let is_visible = || !namespace.collection.starts_with("system.");
        match self {
            Scope::Collection(own) => own == namespace,
            Scope::Database(own) => *own == namespace.database && is_visible(),
            Scope::Cluster => {
                !INTERNAL_DATABASES.contains(&namespace.database.as_str()) && is_visible()
            }
        }
    }

    /// Whether `change` renames a collection into a database outside this scope. As in MongoDB, the
    /// stream reports that as a drop.
    pub(super) fn is_left_by(&self, change: &Change) -> bool {
        matches!(&change.kind, ChangeKind::Rename { to, .. }
            if to.database != change.namespace.database && !self.holds(to))
    }
}

/// Which version of the document is attached to an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Image {
    /// No image. Insert and replace events still carry their document.
    Default,
    /// The current version, looked up when the event is read.
    Lookup,
    /// The image from the time of the change, if the collection records images.
    WhenAvailable,
    /// The image from the time of the change. The stream fails if it is missing.
    Required,
}

/// The start position of a stream.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Start {
    Now,
    /// At the first change of the entry with this log index.
    At(u64),
    /// At the first change from this wall-clock time on.
    AtClock(Timestamp),
    After(Token),
}

/// The options of a change stream.
#[derive(Debug, Clone, PartialEq)]
pub struct StreamOptions {
    /// The watched collections.
    pub scope: Scope,
    pub(super) start: Start,
    /// `fullDocument` of update events.
    pub full_document: Image,
    /// `fullDocumentBeforeChange`.
    pub before_change: Image,
    /// `showExpandedEvents`: adds DDL events and extra fields.
    pub(super) is_expanded: bool,
}

/// The options that determine the fields of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EventShape {
    full_document: Image,
    before_change: Image,
    is_expanded: bool,
}

impl StreamOptions {
    /// Returns the cache key of the event for `change`: streams with equal shapes share that event.
    /// `None` if the event cannot be shared, because it depends on the current document or the scope.
    pub(super) fn shape_of(&self, change: &Change) -> Option<EventShape> {
        let is_update = matches!(change.kind, ChangeKind::Update { .. });
        let is_looked_up = is_update && self.full_document == Image::Lookup;
        (!is_looked_up && !self.scope.is_left_by(change)).then_some(EventShape {
            full_document: self.full_document,
            before_change: self.before_change,
            is_expanded: self.is_expanded,
        })
    }

    /// The options of a stream that watches `scope` from now on, with all other options at their
    /// defaults.
    pub fn new(scope: Scope) -> Self {
        StreamOptions {
            scope,
            start: Start::Now,
            full_document: Image::Default,
            before_change: Image::Default,
            is_expanded: false,
        }
    }

    /// Parses the argument of a `$changeStream` stage on the database `name`, or on its `collection`.
    pub fn parse(name: &str, collection: Option<&str>, given: &RawDocument) -> Result<Self, Error> {
        let (is_admin, is_internal) = (name == "admin", INTERNAL_DATABASES.contains(&name));
        let mut options = StreamOptions::new(match collection {
            Some(collection) => Scope::Collection(Namespace::new(name, collection)),
            None => Scope::Database(name.to_owned()),
        });
        let mut starts = 0;
        for element in values::given(given, OPTIONAL) {
            let (name, value) = element?;
            match name {
                "fullDocument" => options.full_document = full_document(value)?,
                "fullDocumentBeforeChange" => options.before_change = before_change(value)?,
                "showExpandedEvents" => options.is_expanded = values::strict_boolean(name, value)?,
                "allChangesForCluster" if values::boolean(name, value)? => {
                    if !is_admin || collection.is_some() {
                        return Err(Error::invalid_options(
                            "A $changeStream with 'allChangesForCluster:true' may only be opened on the 'admin' database, and with no collection name",
                        ));
                    }
                    options.scope = Scope::Cluster;
                }
                "resumeAfter" | "startAfter" => {
                    let token = Token::parse(token_document(name, value)?)?;
                    if name == "resumeAfter" && token.is_invalidation {
                        return Err(ErrorKind::InvalidResumeToken("Attempting to resume a change stream using 'resumeAfter' is not allowed from an invalidate notification: use 'startAfter'").into());
                    }
                    options.start = Start::After(token);
                    starts += 1;
                }
                "startAtOperationTime" => {
                    let RawBsonRef::Timestamp(time) = value else {
                        return Err(DocumentError::type_mismatch(
                            "'startAtOperationTime' must be a timestamp",
                        )
                        .into());
                    };
                    options.start = index_of(time).map_or(Start::AtClock(time), Start::At);
                    starts += 1;
                }
                // It concerns prepared transactions, which only a sharded cluster has.
                "showCommitTimestamp" => _ = values::strict_boolean(name, value)?,
                "allChangesForCluster" | "showSystemEvents" | "showMigrationEvents" => {}
                other => return Err(values::unknown_field("$changeStream", other).into()),
            }
        }
        if starts > 1 {
            return Err(Error::numbered(
                40674,
                "Only one type of resume option is allowed, but multiple were found.",
            ));
        }
        if let Scope::Collection(namespace) = &options.scope
            && namespace.collection.starts_with("system.")
        {
            return Err(Error::invalid(
                document::ErrorKind::InvalidNamespace,
                format!("$changeStream may not be opened on the internal {namespace} collection"),
            ));
        }
        if is_internal && options.scope != Scope::Cluster {
            return Err(Error::invalid(
                document::ErrorKind::InvalidNamespace,
                format!("$changeStream may not be opened on the internal {name} database"),
            ));
        }
        Ok(options)
    }
}

const OPTIONAL: &[&str] = &[
    "fullDocument",
    "fullDocumentBeforeChange",
    "allChangesForCluster",
    "resumeAfter",
    "startAfter",
    "startAtOperationTime",
];

/// Validates the format of a resume token, to distinguish a malformed token from one that another
/// system issued.
fn token_document<'a>(name: &str, value: RawBsonRef<'a>) -> Result<&'a RawDocument, Error> {
    let token = values::document(name, value)?;
    let is_hexadecimal = |data: &str| {
        data.len().is_multiple_of(2) && data.bytes().all(|digit| digit.is_ascii_hexdigit())
    };
    let has_bad_type_bits = token
        .get("_typeBits")?
        .is_some_and(|bits| bits.as_binary().is_none());
    let (code, problem) = match token.get_str("_data") {
        Err(_) => (40647, "_data must be a string"),
        Ok(_) if has_bad_type_bits => (40648, "_typeBits must be binary data"),
        Ok("") => (40649, "_data is empty"),
        Ok(data) if !is_hexadecimal(data) => (9, "_data is not hexadecimal"),
        Ok(_) => return Ok(token),
    };
    Err(Error::numbered(
        code,
        format!("Bad resume token: {problem}"),
    ))
}

fn full_document(value: RawBsonRef<'_>) -> Result<Image, Error> {
    match values::string("$changeStream.fullDocument", value)? {
        "default" => Ok(Image::Default),
        "updateLookup" => Ok(Image::Lookup),
        "whenAvailable" => Ok(Image::WhenAvailable),
        "required" => Ok(Image::Required),
        other => Err(DocumentError::bad_value(format!(
            "Enumeration value '{other}' for field '$changeStream.fullDocument' is not a valid value."
        )).into()),
    }
}

fn before_change(value: RawBsonRef<'_>) -> Result<Image, Error> {
    match values::string("$changeStream.fullDocumentBeforeChange", value)? {
        "off" => Ok(Image::Default),
        "whenAvailable" => Ok(Image::WhenAvailable),
        "required" => Ok(Image::Required),
        other => Err(DocumentError::bad_value(format!(
            "Enumeration value '{other}' for field '$changeStream.fullDocumentBeforeChange' is not a valid value."
        )).into()),
    }
}
