//! `dataSize`: the size of a collection, or of an index range within it.

use std::time::Instant;

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use database::values;
use document::number::Numeric;
use document::raw::DocumentWriter;
use query::{FindRequest, Hint};
use state_machine::{CommandError, Namespace, Snapshot};

use super::count::write_long;
use super::{Command, Prepared};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::batches::long;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options::context;
use crate::mongo_wire::read_point;
use crate::request::{Fields, Request, Type};
use crate::security::Need;

/// The error of a query whose `min` is not below its `max`.
pub(super) const MIN_NOT_BELOW_MAX: Code = Code::Location(51175);

pub(super) static COMMAND: Command = Command {
    aliases: &["datasize"],
    fields: Some(Fields {
        known: &[
            "keyPattern",
            "min",
            "max",
            "maxSize",
            "maxObjects",
            "estimate",
        ],
        refused: &[],
    }),
    access: Access::Read,
    types: &[("dataSize", Type::String), ("keyPattern", Type::Object)],
    ..Command::parsed("dataSize", "report the size of a key range", prepare)
};

/// The limits (`maxSize`, `maxObjects`) at which counting stops; `None` means no limit.
struct Limits {
    bytes: Option<i64>,
    documents: Option<i64>,
}

/// The counted size.
#[derive(Default)]
struct Size {
    bytes: u64,
    documents: u64,
    is_cut: bool,
}

impl Limits {
    fn parse(request: &Request<'_>) -> Result<Self, Failure> {
        let limit = |name| {
            let value = request.field(name)?;
            let limit = value
                .map(|value| values::integer(name, value))
                .transpose()?;
            Ok::<_, Failure>(limit.filter(|limit| *limit != 0))
        };
        Ok(Limits {
            bytes: limit("maxSize")?,
            documents: limit("maxObjects")?,
        })
    }

    fn are_exceeded_by(&self, size: &Size) -> bool {
        let passed = |limit: Option<i64>, count: u64| {
            limit.is_some_and(|limit| {
                u64::try_from(limit).is_ok_and(|limit| count > limit) || limit < 0
            })
        };
        passed(self.bytes, size.bytes) || passed(self.documents, size.documents)
    }
}

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let began = Instant::now();
    let namespace = namespace(request)?;
    let limits = Limits::parse(request)?;
    let estimate = request.boolean("estimate")?;
    let range = match (request.document("min")?, request.document("max")?) {
        (Some(min), Some(max)) => Some((min, max)),
        (None, None) => None,
        (Some(_), None) => {
            return Err(Failure::bad_value("Max must be set if min is set."));
        }
        (None, Some(_)) => {
            return Err(Failure::bad_value("Max must not be set if min is not set."));
        }
    };
    let need = Need::read(&namespace);
    Ok(Prepared::new(need, async move {
        let snapshot = read_point::snapshot(invocation).await?;
        let mut fields = DocumentWriter::new();
        let Some(collection) = snapshot.collection(&namespace) else {
            write(&Size::default(), began, &mut fields);
            return Ok(fields.into());
        };
        if collection.is_view() || collection.time_series().is_some() {
            return Err(CommandError::NotOnView { namespace }.into());
        }
        let is_limited = limits.bytes.is_some() || limits.documents.is_some();
        let size = match range {
            None if !is_limited => {
                let counts = snapshot.counts(&namespace).unwrap_or_default();
                Size {
                    bytes: counts.bytes,
                    documents: counts.documents,
                    is_cut: false,
                }
            }
            _ => {
                let mut find = FindRequest::new(namespace.clone(), RawDocumentBuf::new());
                find.context = context(request)?;
                find.interrupt = invocation.context.interrupt();
                if let Some((min, max)) = range {
                    let pattern = request.document("keyPattern")?;
                    narrow(&mut find, &snapshot, pattern, min, max)?;
                }
                long(true, || count(&snapshot, find, &limits))?
            }
        };
        write(&size, began, &mut fields);
        // The flag is only echoed: counts are always exact.
        fields.bool("estimate", estimate);
        if size.is_cut {
            fields.bool("maxReached", true);
        }
        Ok(fields.into())
    }))
}

/// Parses the command's `database.collection` value.
pub(super) fn namespace(request: &Request<'_>) -> Result<Namespace, Failure> {
    let name = values::string(request.name, request.target)?;
    match name.split_once('.') {
        Some((database, collection)) if !database.is_empty() && !collection.is_empty() => {
            Ok(Namespace::new(database, collection))
        }
        _ => Err(Failure::new(
            Code::InvalidNamespace,
            format!("Namespace {name} is not a valid collection name"),
        )),
    }
}

/// Restricts the query to an index range. Uses the first index whose key starts with the fields of
/// `pattern` or, without a pattern, with the fields of the bounds.
fn narrow(
    find: &mut FindRequest,
    snapshot: &Snapshot,
    pattern: Option<&RawDocument>,
    min: &RawDocument,
    max: &RawDocument,
) -> Result<(), Failure> {
    let names = |document: &RawDocument| {
        let names = document.iter().map(|element| Ok(element?.0.to_string()));
        names.collect::<Result<Vec<String>, Failure>>()
    };
    let wanted = names(pattern.filter(|it| !it.is_empty()).unwrap_or(min))?;
    for bound in [min, max] {
        if names(bound)? != wanted {
            return Err(Failure::new(
                Code::Location(16634),
                format!("the fields of a bound do not match the key pattern: {wanted:?}"),
            ));
        }
    }
    let indexes = snapshot
        .collection(&find.namespace)
        .map(|collection| &collection.indexes[..])
        .unwrap_or_default();
    for index in indexes.iter().filter(|index| index.is_ready()) {
        let fields = names(&index.key)?;
        if !fields.starts_with(&wanted) {
            continue;
        }
        find.hint = Some(Hint::Name(index.name.clone()));
        find.min = Some(extended(min, &index.key)?);
        find.max = Some(extended(max, &index.key)?);
        return Ok(());
    }
    Err(Failure::new(
        Code::OperationFailed,
        "Couldn't find valid index containing key pattern",
    ))
}

/// Pads a bound that covers only a prefix of the index `key`: each remaining field gets the value
/// that sorts first in that field's direction.
pub(super) fn extended(bound: &RawDocument, key: &RawDocument) -> Result<RawDocumentBuf, Failure> {
    let mut extended = bound.to_owned();
    for element in key.iter().skip(bound.iter().count()) {
        let (name, direction) = element?;
        if is_descending(direction) {
            extended.append(name, RawBsonRef::MaxKey);
        } else {
            extended.append(name, RawBsonRef::MinKey);
        }
    }
    Ok(extended)
}

/// Whether a value of a key pattern is a negative number.
pub(super) fn is_descending(direction: RawBsonRef<'_>) -> bool {
    Numeric::of(direction).is_some_and(|number| number.as_double() < 0.0)
}

fn count(snapshot: &Snapshot, find: FindRequest, limits: &Limits) -> Result<Size, Failure> {
    let mut size = Size::default();
    let rows = match query::find(snapshot, find).map_err(Failure::from) {
        Err(failure) if failure.code == MIN_NOT_BELOW_MAX => return Ok(size),
        rows => rows?,
    };
    for row in rows {
        size.bytes += row?.as_bytes().len() as u64;
        size.documents += 1;
        if limits.are_exceeded_by(&size) {
            size.is_cut = true;
            break;
        }
    }
    Ok(size)
}

fn write(size: &Size, began: Instant, fields: &mut DocumentWriter) {
    let millis = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    write_long(fields, "size", size.bytes);
    write_long(fields, "numObjects", size.documents);
    write_long(fields, "millis", millis);
}
