//! Parsed collection options: validator, view definition and generated fields. The catalog stores
//! the options as the original document. Every option also needs a row in `option_versions`.

use bson::{RawArrayBuf, RawBsonRef, RawDocument, RawDocumentBuf};
use document::{DocumentError, Edition, work};
use query_language::Context;
use query_language::filter::Filter;

use super::time_series::TimeSeries;

/// The field of `create` and `collMod` that holds the options that MongoDB does not have.
pub const OWN_OPTIONS: &str = "cstore";

/// To which writes a validator applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ValidationLevel {
    /// No writes.
    Off,
    /// Inserts, and updates of documents that were valid before the update.
    Moderate,
    /// All inserts and updates.
    #[default]
    Strict,
}

/// A collection's id and its parsed validator, cached across the statements of one log entry.
pub(crate) type ParsedValidator = (u32, Filter);

/// A collection's document validator.
#[derive(Debug, Clone)]
pub struct Validator {
    /// The filter that documents must match.
    pub filter: RawDocumentBuf,
    /// The writes to which it applies.
    pub level: ValidationLevel,
    /// Whether a document that does not match is rejected; false for `validationAction: "warn"`.
    pub refuses: bool,
    /// Whether a rejected document is also logged, for `validationAction: "errorAndLog"`.
    pub logs_refusals: bool,
}

impl Validator {
    /// Validates a new validator for a cluster that evaluates writes under `edition`, a version of
    /// the query language. Apply stores a validator without parsing it, so this must run before the
    /// command is proposed.
    pub fn check(filter: &RawDocument, edition: Edition) -> Result<(), DocumentError> {
        // Always allow the syntax of the third edition. Such a validator selects that edition's
        // command format, which an older cluster rejects when the command is encoded.
        let context = Context::checking()
            .in_edition(edition.max(Edition::Third))
            .without_random();
        let parse = || Filter::parse_in(filter, &context);
        let parsed = if edition == Edition::Third {
            // In this edition, apply parses the validator within these work limits for each log
            // entry that writes to the collection.
            work::metered(work::Limits::for_input(0), parse).0??
        } else {
            parse()?
        };
        parsed.check_no_text()
    }
}

/// A view definition.
#[derive(Debug, Clone)]
pub struct View {
    /// The source collection or view, in the same database.
    pub on: String,
    /// The aggregation pipeline applied to the source.
    pub pipeline: RawArrayBuf,
}

/// An auto-increment field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sequence {
    /// The top-level field, which is added to documents that lack it.
    pub field: String,
    /// The first number.
    pub start: i64,
    /// The increment; greater than 0.
    pub step: i64,
}

/// The fields that hold a document's creation time and last update time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Timestamps {
    /// The field for the creation time: set on insert, and preserved by updates.
    pub created: Option<String>,
    /// The field for the update time: set on insert, and by every update that changes the document.
    pub updated: Option<String>,
}

/// A collection's parsed options.
#[derive(Debug, Clone, Default)]
pub struct Rules {
    /// The validator; `None` if there is none or its level is `off`.
    pub validator: Option<Validator>,
    /// Set when this is a view: it has no documents of its own.
    pub view: Option<View>,
    /// Set when this is a time series collection.
    pub time_series: Option<TimeSeries>,
    /// The auto-increment field.
    pub sequence: Option<Sequence>,
    /// The automatic timestamp fields.
    pub timestamps: Option<Timestamps>,
    /// Fields every document must have.
    pub required: Vec<String>,
    /// Whether change streams can return pre-images and post-images.
    pub keeps_images: bool,
    /// See [`super::CollectionEntry::cap`].
    pub(super) cap: Option<super::Cap>,
}

impl Rules {
    /// Parses collection options.
    pub fn of(options: &RawDocument) -> Rules {
        let mut rules = Rules {
            validator: validator(options),
            view: view(options),
            time_series: TimeSeries::of(options),
            keeps_images: keeps_images(options),
            cap: super::Cap::of_options(options),
            ..Rules::default()
        };
        if let Ok(Some(RawBsonRef::Document(own))) = options.get(OWN_OPTIONS) {
            rules.sequence = sequence(own);
            rules.timestamps = timestamps(own);
            rules.required = required(own);
        }
        rules
    }

    /// Whether writes are subject to generated fields, required fields or a validator.
    #[inline]
    pub fn touch_documents(&self) -> bool {
        self.validator.is_some()
            || self.sequence.is_some()
            || self.timestamps.is_some()
            || !self.required.is_empty()
    }
}

fn keeps_images(options: &RawDocument) -> bool {
    let images = options.get_document("changeStreamPreAndPostImages");
    images.is_ok_and(|images| images.get_bool("enabled").unwrap_or(false))
}

fn text<'a>(options: &'a RawDocument, name: &str) -> Option<&'a str> {
    match options.get(name) {
        Ok(Some(RawBsonRef::String(text))) => Some(text),
        _ => None,
    }
}

fn validator(options: &RawDocument) -> Option<Validator> {
    let Ok(Some(RawBsonRef::Document(filter))) = options.get("validator") else {
        return None;
    };
    let level = match text(options, "validationLevel") {
        Some("off") => ValidationLevel::Off,
        Some("moderate") => ValidationLevel::Moderate,
        _ => ValidationLevel::Strict,
    };
    let off = filter.is_empty() || level == ValidationLevel::Off;
    (!off).then(|| Validator {
        filter: filter.to_owned(),
        level,
        refuses: text(options, "validationAction") != Some("warn"),
        logs_refusals: text(options, "validationAction") == Some("errorAndLog"),
    })
}

fn view(options: &RawDocument) -> Option<View> {
    let pipeline = match options.get("pipeline") {
        Ok(Some(RawBsonRef::Array(pipeline))) => pipeline.to_owned(),
        _ => RawArrayBuf::new(),
    };
    Some(View {
        on: text(options, "viewOn")?.to_owned(),
        pipeline,
    })
}

fn integer(options: &RawDocument, name: &str) -> Option<i64> {
    match options.get(name) {
        Ok(Some(RawBsonRef::Int32(number))) => Some(i64::from(number)),
        Ok(Some(RawBsonRef::Int64(number))) => Some(number),
        Ok(Some(RawBsonRef::Double(number))) if number.fract() == 0.0 => Some(number as i64),
        _ => None,
    }
}

fn sequence(own: &RawDocument) -> Option<Sequence> {
    let Ok(Some(RawBsonRef::Document(sequence))) = own.get("autoIncrement") else {
        return None;
    };
    Some(Sequence {
        field: text(sequence, "field")?.to_owned(),
        start: integer(sequence, "start").unwrap_or(1),
        step: integer(sequence, "step").unwrap_or(1).max(1),
    })
}

fn timestamps(own: &RawDocument) -> Option<Timestamps> {
    let Ok(Some(RawBsonRef::Document(names))) = own.get("timestamps") else {
        return None;
    };
    let found = Timestamps {
        created: text(names, "createdAt").map(str::to_owned),
        updated: text(names, "updatedAt").map(str::to_owned),
    };
    (found != Timestamps::default()).then_some(found)
}

fn required(own: &RawDocument) -> Vec<String> {
    let Ok(Some(RawBsonRef::Array(names))) = own.get("required") else {
        return Vec::new();
    };
    let text = |name| match name {
        Ok(RawBsonRef::String(name)) => Some(name.to_owned()),
        _ => None,
    };
    names.into_iter().filter_map(text).collect()
}
