//! Parses, validates and normalizes the options that `create` and `collMod` share.
//!
//! All validation happens here: apply accepts replicated options unchecked.

use std::sync::Arc;

use bson::raw::{CString, RawBsonRef, RawDocument, cstr};
use bson::{RawArrayBuf, RawBson, RawDocumentBuf};
use database::values;
use document::{Edition, raw};
use state_machine::catalog::View;
use state_machine::{
    CollectionEntry, INTERNAL_DATABASES, Namespace, OWN_OPTIONS, Snapshot, Validator,
};

use super::view_definition::ViewDefinition;
use crate::failure::{Code, Failure};
use crate::request::{Request, says_nothing, unknown_field};

/// The option that enables pre-images and post-images for change streams.
pub const IMAGES: &str = "changeStreamPreAndPostImages";

/// Parses the command's options, and returns them in the order in which `listCollections` shows
/// them. `changed` is the collection that a `collMod` modifies, if it exists.
pub fn read(
    request: &Request<'_>,
    view: Option<ViewDefinition<'_>>,
    snapshot: &Snapshot,
    changed: Option<&Arc<CollectionEntry>>,
    edition: Edition,
) -> Result<RawDocumentBuf, Failure> {
    let mut options = RawDocumentBuf::new();
    if let Some(validator) = request.document("validator")? {
        if INTERNAL_DATABASES.contains(&request.database) && !validator.is_empty() {
            return Err(Failure::new(
                Code::InvalidOptions,
                format!(
                    "validators are not allowed in the internal database '{}'",
                    request.database
                ),
            ));
        }
        Validator::check(validator, edition)?;
        options.append(cstr!("validator"), validator);
    }
    for (name, allowed) in [
        ("validationLevel", &["off", "moderate", "strict"][..]),
        ("validationAction", &["error", "errorAndLog", "warn"][..]),
    ] {
        if let Some(value) = request.string(name)? {
            if !allowed.contains(&value) {
                return Err(Failure::bad_value(format!(
                    "Enumeration value '{value}' for field '{}.{name}' is not a valid value.",
                    request.name
                )));
            }
            append(&mut options, name, value);
        }
    }
    if let Some(images) = request.document(IMAGES)? {
        let images = read_images(request, images)?;
        // A view rejects collection options, but this one only restates the default.
        if view.is_none() || !says_nothing(RawBsonRef::Document(&images)) {
            append(&mut options, IMAGES, &*images);
        }
    }
    read_view(request, view, snapshot, changed, &mut options)?;
    if let Some(own) = request.document(OWN_OPTIONS)? {
        append(&mut options, OWN_OPTIONS, &*read_own(own)?);
    }
    if changed.is_some_and(|collection| collection.is_view())
        && view.is_none()
        && !options.is_empty()
    {
        return Err(for_collections_only());
    }
    Ok(options)
}

/// Appends the default `validationLevel` and `validationAction` to `options`, unless the field is
/// already in `options` or `stored`.
pub fn add_validation_defaults(options: &mut RawDocumentBuf, stored: &RawDocument) {
    for (name, default) in [("validationLevel", "strict"), ("validationAction", "error")] {
        if raw::field(options, name)
            .or(raw::field(stored, name))
            .is_none()
        {
            append(options, name, default);
        }
    }
}

fn read_images(request: &Request<'_>, images: &RawDocument) -> Result<RawDocumentBuf, Failure> {
    if INTERNAL_DATABASES.contains(&request.database) {
        return Err(Failure::new(
            Code::InvalidOptions,
            format!(
                "{IMAGES} collection option is not supported on the {} database",
                request.database
            ),
        ));
    }
    let mut enabled = None;
    for element in values::given(images, &["enabled"]) {
        let (name, value) = element?;
        match name {
            "enabled" => enabled = Some(values::strict_boolean("enabled", value)?),
            other => return Err(unknown_field(IMAGES, other)),
        }
    }
    let enabled = enabled.ok_or_else(|| values::missing_field(IMAGES, "enabled"))?;
    Ok(bson::rawdoc! { "enabled": enabled })
}

fn for_collections_only() -> Failure {
    Failure::new(
        Code::InvalidOptions,
        "a view cannot have a validator or other collection options",
    )
}

fn append<'a>(options: &mut RawDocumentBuf, name: &str, value: impl Into<RawBsonRef<'a>>) {
    if let Ok(name) = CString::try_from(name) {
        options.append(name, value.into());
    }
}

fn read_view(
    request: &Request<'_>,
    view: Option<ViewDefinition<'_>>,
    snapshot: &Snapshot,
    changed: Option<&Arc<CollectionEntry>>,
    options: &mut RawDocumentBuf,
) -> Result<(), Failure> {
    let invalid = |message: &str| Err(Failure::new(Code::InvalidOptions, message));
    let Some(ViewDefinition { on, pipeline }) = view else {
        return Ok(());
    };
    if on == Some("") {
        return Err(Failure::bad_value("'viewOn' cannot be empty"));
    }
    if on.is_some_and(|on| on.starts_with(['.', '$']) || on.contains('\0')) {
        let message = "'viewOn' is not a valid collection name";
        return Err(Failure::new(Code::InvalidNamespace, message));
    }
    // If `collMod` omits `viewOn` or `pipeline`, the view keeps its current value.
    let before = changed.and_then(|collection| collection.rules.view.as_ref());
    let Some(source) = on.or(before.map(|view| view.on.as_str())) else {
        return invalid("'pipeline' requires 'viewOn' to also be specified");
    };
    if !options.is_empty() || request.document(OWN_OPTIONS)?.is_some() {
        return Err(for_collections_only());
    }
    let view = View {
        on: source.to_owned(),
        pipeline: match (pipeline, before) {
            (Some(pipeline), _) => pipeline.to_owned(),
            (None, Some(before)) => before.pipeline.clone(),
            (None, None) => RawArrayBuf::new(),
        },
    };
    query::check_pipeline(
        snapshot,
        &Namespace::new(request.database, source),
        &view.pipeline,
    )?;
    let namespace = Namespace::new(request.database, request.collection()?);
    snapshot.catalog().check_views_with(&namespace, &view)?;
    options.append(cstr!("viewOn"), source);
    options.append(cstr!("pipeline"), view.pipeline);
    Ok(())
}

/// Parses this server's extension options, `cstore: {autoIncrement, timestamps, required}`.
fn read_own(own: &RawDocument) -> Result<RawDocumentBuf, Failure> {
    let mut options = RawDocumentBuf::new();
    for element in own {
        let (name, value) = element?;
        match (name.as_str(), value) {
            (_, RawBsonRef::Null) => {}
            ("autoIncrement", value) => {
                let given = values::document("cstore.autoIncrement", value)?;
                append(&mut options, "autoIncrement", &*read_sequence(given)?);
            }
            ("timestamps", RawBsonRef::Boolean(true)) => {
                let mut names = RawDocumentBuf::new();
                names.append(cstr!("createdAt"), "createdAt");
                names.append(cstr!("updatedAt"), "updatedAt");
                append(&mut options, "timestamps", &*names);
            }
            ("timestamps", RawBsonRef::Boolean(false)) => {}
            ("timestamps", value) => {
                let given = values::document("cstore.timestamps", value)?;
                append(&mut options, "timestamps", &*read_timestamps(given)?);
            }
            ("required", value) => {
                let mut names = RawArrayBuf::new();
                for name in values::array("cstore.required", value)? {
                    names.push(field_name("cstore.required", name?)?);
                }
                append(&mut options, "required", &*names);
            }
            (other, _) => return Err(unknown_field(OWN_OPTIONS, other)),
        }
    }
    Ok(options)
}

fn read_sequence(given: &RawDocument) -> Result<RawDocumentBuf, Failure> {
    let (mut field, mut start, mut step) = (None, 1, 1);
    for element in given {
        let (name, value) = element?;
        match name.as_str() {
            "field" => field = Some(own_field("cstore.autoIncrement.field", value)?),
            "start" => start = values::integer("cstore.autoIncrement.start", value)?,
            "step" => step = values::integer("cstore.autoIncrement.step", value)?,
            other => return Err(unknown_field("cstore.autoIncrement", other)),
        }
    }
    let Some(field) = field else {
        return Err(Failure::bad_value(
            "cstore.autoIncrement requires 'field', the name of the auto-increment field",
        ));
    };
    if step < 1 {
        return Err(Failure::bad_value(format!(
            "cstore.autoIncrement.step must be 1 or more, got {step}"
        )));
    }
    let mut sequence = RawDocumentBuf::new();
    sequence.append(cstr!("field"), field);
    sequence.append(cstr!("start"), RawBson::Int64(start));
    sequence.append(cstr!("step"), RawBson::Int64(step));
    Ok(sequence)
}

fn read_timestamps(given: &RawDocument) -> Result<RawDocumentBuf, Failure> {
    let mut names = RawDocumentBuf::new();
    for element in given {
        let (name, value) = element?;
        match name.as_str() {
            "createdAt" | "updatedAt" => append(
                &mut names,
                name.as_str(),
                own_field(&format!("cstore.timestamps.{name}"), value)?,
            ),
            other => return Err(unknown_field("cstore.timestamps", other)),
        }
    }
    Ok(names)
}

/// Parses the name of a field whose value the server generates. It cannot be `_id`, which drivers
/// generate.
fn own_field<'a>(option: &str, value: RawBsonRef<'a>) -> Result<&'a str, Failure> {
    match field_name(option, value)? {
        "_id" => Err(Failure::bad_value(format!(
            "{option} cannot be '_id': drivers generate _id before sending a document"
        ))),
        name => Ok(name),
    }
}

fn field_name<'a>(option: &str, value: RawBsonRef<'a>) -> Result<&'a str, Failure> {
    let name = values::string(option, value)?;
    if name.is_empty() || name.contains(['.', '\0']) || name.starts_with('$') {
        return Err(Failure::bad_value(format!(
            "{option} must name a top-level field, got '{name}'"
        )));
    }
    Ok(name)
}
