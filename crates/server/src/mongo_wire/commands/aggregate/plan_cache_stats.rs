//! `$planCacheStats`: this member's cached plans for a collection.

use bson::RawDocumentBuf;
use bson::raw::RawBsonRef;
use database::values;
use document::raw::DocumentWriter;

use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;

/// A row for each cached plan.
pub(super) async fn rows(
    invocation: &Invocation<'_>,
    options: RawBsonRef<'_>,
) -> Result<Vec<RawDocumentBuf>, Failure> {
    check(options)?;
    let (snapshot, namespace) = super::described(invocation, "$planCacheStats").await?;
    let Some(plans) = query::cached_plans(&snapshot, &namespace)? else {
        return Err(Failure::new(
            Code::Location(50933),
            format!("collection '{namespace}' does not exist"),
        ));
    };
    let host = &invocation.server.settings.advertise;
    let rows = plans.into_iter().map(|plan| {
        let mut row = DocumentWriter::new();
        for (key, value) in &plan {
            values::write_bson(&mut row, key, value)?;
        }
        row.string("host", host);
        Ok(row.finish())
    });
    rows.collect()
}

fn check(options: RawBsonRef<'_>) -> Result<(), Failure> {
    let RawBsonRef::Document(options) = options else {
        return Err(Failure::new(
            Code::FailedToParse,
            format!(
                "$planCacheStats value must be an object. Found: {}",
                values::type_name(options)
            ),
        ));
    };
    if options.iter().nth(1).is_some() {
        return Err(Failure::new(
            Code::FailedToParse,
            "$planCacheStats parameters object may contain at most one field",
        ));
    }
    for option in options {
        match option? {
            (name, RawBsonRef::Boolean(false)) if name == "allHosts" => {}
            (name, RawBsonRef::Boolean(true)) if name == "allHosts" => {
                return Err(Failure::new(
                    Code::Location(4503200),
                    "$planCacheStats stage supports allHosts parameter only for sharded clusters",
                ));
            }
            (name, _) if name == "allHosts" => {
                return Err(Failure::new(
                    Code::Location(13111),
                    "'allHosts' must be a boolean",
                ));
            }
            (name, _) => {
                return Err(Failure::new(
                    Code::FailedToParse,
                    format!(
                        "$planCacheStats parameters object may contain only 'allHosts' field. Found: {}",
                        name.as_str()
                    ),
                ));
            }
        }
    }
    Ok(())
}
