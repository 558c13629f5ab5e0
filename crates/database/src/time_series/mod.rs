//! Validates the options of time series collections for `create`, `collMod`, `$out` and the
//! embedded library, and puts them into the form that MongoDB lists.

pub mod buckets;
mod column;
mod simple8b;
#[cfg(test)]
mod tests;

use bson::raw::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::raw::DocumentWriter;
use document::{DocumentError, ErrorKind};

use crate::values;

const GRANULARITY: &str = "granularity";
const SPAN: &str = "bucketMaxSpanSeconds";
const ROUNDING: &str = "bucketRoundingSeconds";
const BUCKET_SECONDS_MAX: u64 = 365 * 24 * 60 * 60;

/// The granularities, with the bucket span and rounding that each stands for.
const GRANULARITIES: [(&str, i32, i32); 3] = [
    ("seconds", 3_600, 60),
    ("minutes", 86_400, 3_600),
    ("hours", 2_592_000, 86_400),
];

/// The bucketing options, which may be incomplete or contradictory.
#[derive(Default, Clone, Copy)]
struct Bucketing {
    granularity: Option<(&'static str, i32, i32)>,
    span: Option<i32>,
    rounding: Option<i32>,
}

/// Validates the `timeseries` option of a new collection, and fills in its defaults. `parent` is
/// the option's path in error messages.
pub fn options(parent: &str, given: &RawDocument) -> Result<RawDocumentBuf, DocumentError> {
    let (mut time, mut meta, mut bucketing) = (None, None, Bucketing::default());
    let optional = &["timeField", "metaField", GRANULARITY, SPAN, ROUNDING];
    for element in values::given(given, optional) {
        match element? {
            ("timeField", value) => time = Some(field_name(parent, "timeField", value)?),
            ("metaField", value) => meta = Some(field_name(parent, "metaField", value)?),
            // Later versions of MongoDB list this property of their buckets.
            (name @ "fixedBucketing", value) => _ = values::strict_boolean(name, value)?,
            (name, value) => bucketing.read(parent, name, value)?,
        }
    }
    let time = time.ok_or_else(|| values::missing_field(parent, "timeField"))?;
    if meta == Some("_id") {
        return Err(invalid("'metaField' cannot be \"_id\""));
    }
    if meta == Some(time) {
        return Err(invalid("'metaField' cannot be the same as 'timeField'"));
    }
    bucketing.check()?;
    Ok(listed(time, meta, bucketing))
}

/// The `timeseries` option after a `collMod`, which may only make buckets coarser.
pub fn modified(
    current: &RawDocument,
    changes: &RawDocument,
) -> Result<RawDocumentBuf, DocumentError> {
    const PARENT: &str = "collMod.timeseries";
    let (mut before, mut after) = (Bucketing::default(), Bucketing::default());
    for element in values::given(changes, &[GRANULARITY, SPAN, ROUNDING]) {
        let (name, value) = element?;
        after.read(PARENT, name, value)?;
    }
    if after.granularity.is_none() && after.span.is_none() && after.rounding.is_none() {
        return Ok(current.to_owned());
    }
    after.check()?;
    for name in [GRANULARITY, SPAN, ROUNDING] {
        if let Some(value) = current.get(name)? {
            before.read(PARENT, name, value)?;
        }
    }
    let ((span, rounding), (old_span, old_rounding)) = (after.seconds(), before.seconds());
    if span < old_span || rounding < old_rounding {
        return Err(invalid(format!(
            "Invalid transition for timeseries: '{GRANULARITY}', '{SPAN}' and '{ROUNDING}' cannot \
             decrease"
        )));
    }
    let meta = current.get_str("metaField").ok();
    Ok(listed(current.get_str("timeField")?, meta, after))
}

/// Validates the collection option `expireAfterSeconds`. `field` is the option's path in error
/// messages.
pub fn expire_after_seconds(
    field: &str,
    value: RawBsonRef<'_>,
    now_ms: i64,
) -> Result<i64, DocumentError> {
    // MongoDB's usual conversion reads NaN as 0, which would delete every measurement, so treat NaN
    // as `i32::MAX` seconds (68 years).
    if values::number(field, value)?.as_double().is_nan() {
        return Ok(i32::MAX.into());
    }
    match values::coerced(field, value)? {
        ..0 => Err(invalid("'expireAfterSeconds' cannot be less than 0")),
        seconds if seconds > now_ms / 1_000 => Err(invalid(format!(
            "'expireAfterSeconds' cannot exceed the time since the epoch, found {seconds}"
        ))),
        seconds => Ok(seconds),
    }
}

impl Bucketing {
    fn read(
        &mut self,
        parent: &str,
        name: &str,
        value: RawBsonRef<'_>,
    ) -> Result<(), DocumentError> {
        let field = format!("{parent}.{name}");
        let seconds = || match values::positive(&field, value)? {
            seconds @ ..=BUCKET_SECONDS_MAX => Ok(Some(seconds as i32)),
            seconds => Err(DocumentError::bad_value(format!(
                "BSON field '{field}' value must be <= {BUCKET_SECONDS_MAX}, actual value \
                 '{seconds}'"
            ))),
        };
        match name {
            SPAN => self.span = seconds()?,
            ROUNDING => self.rounding = seconds()?,
            GRANULARITY => {
                let given = values::string(&field, value)?;
                self.granularity = GRANULARITIES.into_iter().find(|known| known.0 == given);
                if self.granularity.is_none() {
                    return Err(DocumentError::bad_value(format!(
                        "Enumeration value '{given}' for field '{field}' is not a valid value."
                    )));
                }
            }
            other => return Err(values::unknown_field(parent, other)),
        }
        Ok(())
    }

    fn check(&self) -> Result<(), DocumentError> {
        let message = match self.granularity {
            Some((_, default, _)) if self.span.is_some_and(|span| span != default) => format!(
                "Time-series '{SPAN}' cannot be set to a value other than the default of \
                 {default} for the provided granularity"
            ),
            Some(_) if self.rounding.is_some() => format!(
                "Time-series '{ROUNDING}' cannot be set alongside the '{GRANULARITY}' parameter"
            ),
            None if self.span != self.rounding => {
                format!("Time-series '{ROUNDING}' must be equal to '{SPAN}'")
            }
            _ => return Ok(()),
        };
        Err(invalid(message))
    }

    /// The bucket span and rounding in seconds. The options must have passed `check`.
    fn seconds(&self) -> (i32, i32) {
        let (_, span, rounding) = self.granularity.unwrap_or(GRANULARITIES[0]);
        self.rounding.map_or((span, rounding), |both| (both, both))
    }
}

fn listed(time: &str, meta: Option<&str>, bucketing: Bucketing) -> RawDocumentBuf {
    let mut options = DocumentWriter::new();
    options.string("timeField", time);
    if let Some(meta) = meta {
        options.string("metaField", meta);
    }
    let (granularity, ..) = bucketing.granularity.unwrap_or(GRANULARITIES[0]);
    match bucketing.rounding {
        Some(seconds) => options.i32(ROUNDING, seconds),
        None => options.string(GRANULARITY, granularity),
    }
    options.i32(SPAN, bucketing.seconds().0);
    options.finish()
}

fn field_name<'a>(
    parent: &str,
    option: &str,
    value: RawBsonRef<'a>,
) -> Result<&'a str, DocumentError> {
    match values::string(&format!("{parent}.{option}"), value)? {
        name if name.contains('\0') => Err(DocumentError::bad_value(format!(
            "'{option}' cannot contain embedded null bytes"
        ))),
        name if name.contains('.') => Err(invalid(format!(
            "'{option}' must be a top-level field and not contain a '.'"
        ))),
        name => Ok(name),
    }
}

fn invalid(message: impl Into<String>) -> DocumentError {
    DocumentError::new(ErrorKind::InvalidOptions, message)
}
