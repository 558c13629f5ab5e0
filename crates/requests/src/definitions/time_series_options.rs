//! The options `timeseries` and `expireAfterSeconds` of `create` and `collMod`.

use bson::raw::cstr;
use bson::{RawBsonRef, RawDocumentBuf};
use database::{time_series, values, wall_ms};
use document::Edition;
use state_machine::{CollectionEntry, OWN_OPTIONS};

use super::storage_options;
use crate::failure::{Code, Failure};
use crate::request::Request;

const EXPIRY: &str = "expireAfterSeconds";
/// An option that is accepted but has no effect, because it describes MongoDB's internal buckets.
pub const MIXED_SCHEMA: &str = "timeseriesBucketsMayHaveMixedSchemaData";

/// Options that a time series collection cannot have.
const EXCLUDED: &[&str] = &[
    "autoIndexId",
    "changeStreamPreAndPostImages",
    "clusteredIndex",
    "idIndex",
    "pipeline",
    "validationAction",
    "validationLevel",
    "validator",
    "viewOn",
    OWN_OPTIONS,
];

/// Fails if `create` asks for a time series together with an incompatible option.
pub(super) fn check_create(request: &Request<'_>) -> Result<(), Failure> {
    if request.field("timeseries")?.is_none() {
        return Ok(());
    }
    if request.boolean("capped")? {
        return Err(not_allowed("capped"));
    }
    check_excluded(request)
}

/// Adds the time series options to those of a new collection.
pub fn add(
    request: &Request<'_>,
    edition: Edition,
    options: &mut RawDocumentBuf,
) -> Result<(), Failure> {
    let expiry = request.field(EXPIRY)?;
    let Some(given) = request.document("timeseries")? else {
        if let Some(value) = expiry {
            check_id_expiry(storage_options::is_clustered(request)?, edition)?;
            let seconds = time_series::expire_after_seconds(EXPIRY, value, wall_ms())?;
            options.append(cstr!("expireAfterSeconds"), seconds);
        }
        return Ok(());
    };
    let series = time_series::options("create.timeseries", given)?;
    if let Some(value) = expiry {
        let seconds = time_series::expire_after_seconds(EXPIRY, value, wall_ms())?;
        options.append(cstr!("expireAfterSeconds"), seconds);
    }
    options.append(cstr!("timeseries"), series);
    Ok(())
}

/// Adds the time series options to the changes of a `collMod`.
pub fn add_changes(
    request: &Request<'_>,
    collection: &CollectionEntry,
    edition: Edition,
    changes: &mut RawDocumentBuf,
) -> Result<(), Failure> {
    // Read the body directly: `Request::field` treats null as missing, but here null is an error.
    let expiry = request.body.get(EXPIRY)?;
    if let Some(value) = expiry.filter(|value| value.as_str().is_none()) {
        values::number("collMod.expireAfterSeconds", value)?;
    }
    let Ok(current) = collection.options.get_document("timeseries") else {
        for option in ["timeseries", MIXED_SCHEMA] {
            if request.field(option)?.is_some() {
                let message =
                    format!("option only supported on a time-series collection: {option}");
                return Err(Failure::new(Code::InvalidOptions, message));
            }
        }
        if expiry.is_some() {
            let is_clustered = collection.options.get_document("clusteredIndex").is_ok();
            check_id_expiry(is_clustered, edition)?;
        }
        return change_expiry(expiry, changes);
    };
    check_excluded(request)?;
    change_expiry(expiry, changes)?;
    if let Some(given) = request.document("timeseries")? {
        changes.append(cstr!("timeseries"), time_series::modified(current, given)?);
    }
    Ok(())
}

fn change_expiry(
    expiry: Option<RawBsonRef<'_>>,
    changes: &mut RawDocumentBuf,
) -> Result<(), Failure> {
    match expiry {
        None => {}
        Some(RawBsonRef::String("off")) => {
            changes.append(cstr!("expireAfterSeconds"), RawBsonRef::Null);
        }
        Some(RawBsonRef::String(other)) => {
            let message = format!("'{EXPIRY}' must be a number or 'off', got '{other}'");
            return Err(Failure::new(Code::InvalidOptions, message));
        }
        Some(value) => {
            let seconds = time_series::expire_after_seconds(EXPIRY, value, wall_ms())?;
            changes.append(cstr!("expireAfterSeconds"), seconds);
        }
    }
    Ok(())
}

fn check_excluded(request: &Request<'_>) -> Result<(), Failure> {
    for option in EXCLUDED {
        if request.field(option)?.is_some() {
            return Err(not_allowed(option));
        }
    }
    Ok(())
}

fn not_allowed(option: &str) -> Failure {
    let message = format!("option not supported on a time-series collection: {option}");
    Failure::new(Code::InvalidOptions, message)
}

/// Checks `expireAfterSeconds` on a collection that is not a time series.
fn check_id_expiry(is_clustered: bool, edition: Edition) -> Result<(), Failure> {
    if !is_clustered {
        let message =
            format!("'{EXPIRY}' is only supported on time-series and clustered collections");
        return Err(Failure::new(Code::InvalidOptions, message));
    }
    // A leader of an older release would never delete the expired documents.
    if edition < Edition::Fourth {
        let what = format!("below feature level 9, '{EXPIRY}' on a clustered collection");
        return Err(Failure::not_supported(what));
    }
    Ok(())
}
