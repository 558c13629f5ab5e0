//! `filemd5`: the MD5 checksum of a GridFS file, which older drivers store after an upload.

use bson::raw::RawBsonRef;
use bson::rawdoc;
use document::number::Numeric;
use document::raw::{self, DocumentWriter};
use md5::{Digest, Md5};
use query::FindRequest;
use state_machine::{Namespace, Snapshot};

use super::count::write_count;
use super::{Command, Prepared};
use crate::command_entry::{Access, Threads};
use crate::failure::{Code, Failure};
use crate::mongo_wire::batches::long;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options::{context, spilling};
use crate::mongo_wire::read_point;
use crate::request::Fields;
use crate::security::Need;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["root"],
        // Only mongos sends these fields, to continue one checksum across shards.
        refused: &["partialOk", "startAt", "md5state"],
    }),
    access: Access::Read,
    threads: Threads::Query,
    ..Command::parsed("filemd5", "compute the checksum of a GridFS file", prepare)
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let root = request.string("root")?.filter(|root| !root.is_empty());
    let chunks = format!("{}.chunks", root.unwrap_or("fs"));
    let namespace = Namespace::new(request.database, &chunks);
    Ok(Prepared::new(Need::read(&namespace), async move {
        let filter =
            rawdoc! { "files_id": { "$eq": raw::owned(request.target) }, "n": { "$gte": 0 } };
        let find = FindRequest {
            // Sort in the order of the index that drivers create on the chunks.
            sort: Some(rawdoc! { "files_id": 1, "n": 1 }),
            context: spilling(invocation.server, request, context(request)?)?,
            interrupt: invocation.context.interrupt(),
            ..FindRequest::new(namespace, filter)
        };
        let snapshot = read_point::snapshot(invocation).await?;
        let (chunks, checksum) = long(true, || checksum(&snapshot, find))?;
        let mut fields = DocumentWriter::new();
        write_count(&mut fields, "numChunks", chunks.into());
        fields.string("md5", &checksum);
        Ok(fields.into())
    }))
}

/// The number of chunks, and the checksum of their data in hexadecimal.
fn checksum(snapshot: &Snapshot, find: FindRequest) -> Result<(u32, String), Failure> {
    let (mut chunks, mut hash) = (0_u32, Md5::new());
    for chunk in query::find(snapshot, find)? {
        let chunk = chunk?;
        let number = chunk.get("n")?.and_then(Numeric::of);
        if number.and_then(|number| number.as_whole()) != Some(chunks.into()) {
            let message = format!("chunks out of order: expected chunk {chunks}");
            return Err(Failure::new(Code::Location(10040), message));
        }
        match chunk.get("data")? {
            Some(RawBsonRef::Binary(data)) => hash.update(data.bytes),
            other => {
                let code = Code::Location(if other.is_some() { 50849 } else { 50848 });
                let message = format!("the field 'data' of chunk {chunks} must be of type BinData");
                return Err(Failure::new(code, message));
            }
        }
        chunks += 1;
    }
    Ok((chunks, node::hex(&hash.finalize())))
}
