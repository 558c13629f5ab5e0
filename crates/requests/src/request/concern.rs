//! The BSON form of a write concern.

use bson::raw::{RawBsonRef, RawDocument};
use database::{Acknowledgement, WriteConcern, values};
use document::raw::DocumentWriter;
use node::TagCounts;

use super::{bounded_name, unknown_field};
use crate::failure::{Code, Failure};

/// The maximum number of tags in `w: {tag: count, …}`, which bounds the work of checking it.
const TAGS_MAX: usize = 64;

/// Reads a write concern.
pub fn write_concern(value: RawBsonRef<'_>) -> Result<WriteConcern, Failure> {
    let mut concern = WriteConcern::default();
    let given = values::document("writeConcern", value)?;
    for element in values::given(given, &["w"]) {
        let (name, value) = element?;
        match name {
            "w" => concern.w = acknowledgement(value)?,
            "wtimeout" | "wtimeoutMS" => concern.timeout_ms = timeout_ms(value)?,
            // `j` and `fsync` have no effect: every acknowledged write is already durable on a
            // majority.
            "j" | "fsync" => {
                values::boolean(name, value)?;
            }
            "provenance" => check_provenance(value)?,
            // Old drivers send the whole `getLastError` command as the write concern.
            "getLastError" | "getlasterror" => {}
            other => return Err(unknown_field("writeConcern", other)),
        }
    }
    Ok(concern)
}

/// Checks the `provenance` of a read or write concern, which only describes its origin.
pub(super) fn check_provenance(value: RawBsonRef<'_>) -> Result<(), Failure> {
    if values::is_absent(value) {
        return Ok(());
    }
    match values::string("provenance", value)? {
        "clientSupplied"
        | "implicitDefault"
        | "customDefault"
        | "getLastErrorDefaults"
        | "internalWriteDefault" => Ok(()),
        other => Err(Failure::bad_value(format!(
            "Enumeration value '{}' for field 'provenance' is not a valid value.",
            bounded_name(other)
        ))),
    }
}

/// Parses `wtimeout`. As in MongoDB, a value that is not a number means no timeout.
fn timeout_ms(value: RawBsonRef<'_>) -> Result<Option<u64>, Failure> {
    let ms = values::coerced("wtimeout", value).unwrap_or(0);
    if ms > i64::from(i32::MAX) {
        let message = "wtimeout must be a 32-bit integer";
        return Err(Failure::new(Code::FailedToParse, message));
    }
    Ok(u64::try_from(ms).ok().filter(|ms| *ms > 0))
}

fn acknowledgement(value: RawBsonRef<'_>) -> Result<Acknowledgement, Failure> {
    match value {
        RawBsonRef::String("majority") => Ok(Acknowledgement::Majority),
        RawBsonRef::String(name) => Ok(Acknowledgement::Tagged(name.to_owned())),
        RawBsonRef::Document(tags) => tag_counts(tags).map(Acknowledgement::Tags),
        other => {
            let is_nan = values::number("w", other).is_ok_and(|it| it.as_double().is_nan());
            match values::coerced("w", other) {
                Ok(members @ 0..=50) if !is_nan => Ok(Acknowledgement::Members(members)),
                _ => Err(Failure::new(
                    Code::FailedToParse,
                    "w has to be a string, an object, or a non-negative number not greater than 50",
                )),
            }
        }
    }
}

fn tag_counts(tags: &RawDocument) -> Result<TagCounts, Failure> {
    let invalid = |message: String| Failure::new(Code::FailedToParse, message);
    let mut counts = TagCounts::default();
    for (position, element) in tags.iter().enumerate() {
        let (name, value) = element?;
        let name = name.as_str();
        if position == TAGS_MAX {
            return Err(invalid(format!("w may name at most {TAGS_MAX} tags")));
        }
        let count = values::integer("w", value).map_err(|_| {
            invalid(format!(
                "tags must be a single level document with only number values; found: {}",
                bounded_name(name)
            ))
        })?;
        counts.0.insert(name.to_owned(), count);
    }
    if counts.0.is_empty() {
        return Err(invalid("tagged write concern requires tags".to_owned()));
    }
    Ok(counts)
}

/// Writes the field `w`.
pub fn write_w(w: &Acknowledgement, fields: &mut DocumentWriter) {
    match w {
        Acknowledgement::Majority => fields.string("w", "majority"),
        Acknowledgement::Tagged(name) => fields.string("w", name),
        Acknowledgement::Tags(counts) => write_tag_counts("w", counts, fields),
        Acknowledgement::Members(members) => write_number("w", *members, fields),
    }
}

/// Writes `{tag: count, …}` as the field `name`.
pub fn write_tag_counts(name: &str, counts: &TagCounts, fields: &mut DocumentWriter) {
    fields.open_document(name);
    for (tag, count) in &counts.0 {
        write_number(tag, *count, fields);
    }
    fields.close();
}

fn write_number(name: &str, number: i64, fields: &mut DocumentWriter) {
    match i32::try_from(number) {
        Ok(number) => fields.i32(name, number),
        Err(_) => fields.i64(name, number),
    }
}
