//! `collStats` and `$collStats` for a member's virtual collections.

use bson::RawDocumentBuf;
use bson::raw::RawBsonRef;
use database::{values, wall_ms};
use document::raw::DocumentWriter;

use super::collection_stats_options::Sections;
use super::count::write_count;
use crate::failure::Failure;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::member_collections::{self, MemberCollectionSize};

/// Parses `scale`, the divisor of reported sizes. The default is 1.
pub(super) fn scale(value: Option<RawBsonRef<'_>>) -> Result<u64, Failure> {
    Ok(match value {
        Some(scale) if !values::is_absent(scale) => values::positive("scale", scale)?,
        _ => 1,
    })
}

/// The fields of `collStats`; `None` for an ordinary collection.
pub(super) fn of_command(invocation: &Invocation<'_>) -> Result<Option<DocumentWriter>, Failure> {
    let request = &invocation.request;
    let Some(size) = size(invocation)? else {
        return Ok(None);
    };
    let mut fields = DocumentWriter::new();
    write_name(invocation, &mut fields)?;
    write(&size, scale(request.field("scale")?)?, &mut fields);
    Ok(Some(fields))
}

/// The document of `$collStats`; `None` for an ordinary collection.
pub(super) fn of_stage(
    invocation: &Invocation<'_>,
    sections: &Sections,
) -> Result<Option<RawDocumentBuf>, Failure> {
    let Some(size) = size(invocation)? else {
        return Ok(None);
    };
    let mut fields = DocumentWriter::new();
    write_name(invocation, &mut fields)?;
    fields.string("host", &invocation.server.settings.advertise);
    fields.date("localTime", wall_ms());
    if sections.latencies.is_some() || sections.scans {
        return Err(Failure::not_supported(
            "'latencyStats' or 'queryExecStats' of $collStats on a member-local collection",
        ));
    }
    if let Some(scale) = sections.storage {
        fields.open_document("storageStats");
        write(&size, scale, &mut fields);
        fields.close();
    }
    if let Some(documents) = size.documents.filter(|_| sections.count) {
        write_count(&mut fields, "count", documents);
    }
    Ok(Some(fields.finish()))
}

fn size(invocation: &Invocation<'_>) -> Result<Option<MemberCollectionSize>, Failure> {
    let request = &invocation.request;
    let (database, collection) = (request.database, request.collection()?);
    Ok(member_collections::size(
        invocation.server,
        database,
        collection,
    ))
}

fn write_name(invocation: &Invocation<'_>, fields: &mut DocumentWriter) -> Result<(), Failure> {
    let request = &invocation.request;
    let name = format!("{}.{}", request.database, request.collection()?);
    fields.string("ns", &name);
    Ok(())
}

fn write(size: &MemberCollectionSize, scale: u64, fields: &mut DocumentWriter) {
    write_count(fields, "size", size.bytes / scale);
    if let Some(documents) = size.documents {
        write_count(fields, "count", documents);
        if let Some(average) = size.bytes.checked_div(documents) {
            write_count(fields, "avgObjSize", average);
        }
    }
    write_count(fields, "storageSize", size.bytes / scale);
    fields.bool("capped", size.bytes_max.is_some());
    if let Some(bytes_max) = size.bytes_max {
        write_count(fields, "maxSize", bytes_max / scale);
    }
    fields.i32("nindexes", 0);
    fields.open_document("indexDetails");
    fields.close();
    fields.open_document("indexSizes");
    fields.close();
    fields.i32("totalIndexSize", 0);
    write_count(fields, "totalSize", size.bytes / scale);
    write_count(fields, "scaleFactor", scale);
}
