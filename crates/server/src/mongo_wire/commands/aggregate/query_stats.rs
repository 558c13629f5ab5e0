//! `$queryStats`: this member's statistics per query shape.

use bson::{RawBsonRef, RawDocumentBuf};
use document::{display, raw};

use crate::failure::{Code, Failure};
use crate::mongo_wire::batches;
use crate::mongo_wire::invocation::Invocation;
use crate::request::unknown_field;

pub(super) fn rows(
    invocation: &Invocation<'_>,
    options: RawBsonRef<'_>,
) -> Result<Vec<RawDocumentBuf>, Failure> {
    let Some(options) = options.as_document() else {
        let found = display::type_name(options.element_type());
        return Err(Failure::new(
            Code::FailedToParse,
            format!("$queryStats value must be an object. Found: {found}"),
        ));
    };
    match raw::elements(options).next().map(|it| it.name) {
        Some("transformIdentifiers") => {
            return Err(Failure::new(
                Code::CommandNotSupported,
                "$queryStats.transformIdentifiers is not supported",
            ));
        }
        Some(other) => return Err(unknown_field("$queryStats", other)),
        None => {}
    }
    if invocation.request.database != "admin" || invocation.request.target.as_str().is_some() {
        let message = "$queryStats must be run against the 'admin' database with {aggregate: 1}";
        return Err(Failure::new(Code::InvalidNamespace, message));
    }
    let rows = invocation
        .server
        .diagnostics
        .query_statistics
        .rows(database::wall_ms());
    batches::long(true, || {
        rows.map(|it| Ok(RawDocumentBuf::try_from(&it)?)).collect()
    })
}
