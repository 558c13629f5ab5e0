//! `dataSize`: the size of a collection, or of an index range within it.

use std::time::Instant;

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use cold_sort::ColdSort;
use database::values;
use document::number::Numeric;
use document::order;
use document::raw::{self, DocumentWriter};
use query::{FindRequest, Hint};
use query_language::Context;
use query_language::filter::Filter;
use state_machine::{CommandError, IndexEntry, Namespace, Snapshot};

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

/// Restricts the query to an index range. Uses an index whose key starts with the fields of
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
    let pattern = pattern.filter(|it| !it.is_empty());
    let model = pattern.unwrap_or(min);
    let wanted = names(model)?;
    for bound in [min, max] {
        if names(bound)? != wanted {
            return Err(Failure::new(
                Code::Location(16634),
                format!(
                    "the fields of a bound do not match the key pattern: {}",
                    document::display::document(model)
                ),
            ));
        }
    }
    let indexes = snapshot
        .collection(&find.namespace)
        .map(|collection| &collection.indexes[..])
        .unwrap_or_default();
    let directions = |key: &RawDocument| -> Vec<bool> {
        let fields = raw::elements(key).take(wanted.len());
        fields.map(|it| is_descending(it.value())).collect()
    };
    let wanted_directions = pattern.map_or_else(|| vec![false; wanted.len()], directions);
    let is_reversed = |index: &IndexEntry| directions(&index.key) != wanted_directions;
    let usable = indexes.iter().filter(|index| {
        names(&index.key).is_ok_and(|fields| fields.starts_with(&wanted))
            && holds_range(index, min, max)
            && (!is_reversed(index) || are_in_order(index, min, max))
    });
    // MongoDB rejects an index with any of these properties. Earlier releases accepted it, so it is
    // the last choice.
    let best = usable.min_by_key(|it| (is_reversed(it), it.collation.is_some(), it.multikey));
    let Some(index) = best else {
        let message = "Couldn't find valid index containing key pattern";
        return Err(Failure::new(Code::OperationFailed, message));
    };
    find.hint = Some(Hint::Name(index.name.clone()));
    find.min = Some(extended(min, &index.key)?);
    find.max = Some(extended(max, &index.key)?);
    Ok(())
}

/// Whether a scan of `index` finds every document between the bounds. The documents that a sparse
/// index omits would have null as their key.
fn holds_range(index: &IndexEntry, min: &RawDocument, max: &RawDocument) -> bool {
    let is_above_null = |bound| {
        let first = raw::elements(bound).next();
        first.is_some_and(|it| order::compare(it.value(), RawBsonRef::Null).is_gt())
    };
    let is_usable = index.is_ready() && !index.hidden && index.kind.is_ordered();
    is_usable
        && passes_partial_filter(index, min, max)
        && (!index.sparse || is_above_null(min) && is_above_null(max))
}

/// Whether the range of the first field implies the partial filter, if there is one.
fn passes_partial_filter(index: &IndexEntry, min: &RawDocument, max: &RawDocument) -> bool {
    let (Some(partial), Some((min, max))) = (
        &index.partial,
        raw::elements(min).zip(raw::elements(max)).next(),
    ) else {
        return index.partial.is_none();
    };
    let mut ends = [min.value(), max.value()];
    ends.cold_sort_by(|left, right| order::compare(*left, *right));
    let mut range = DocumentWriter::new();
    range.open_document(min.name);
    range.append("$gte", ends[0]);
    range.append("$lte", ends[1]);
    range.close();
    let context = Context::none().with_collation(index.collation.clone());
    // Unlike bounds, a filter matches values of only one type.
    order::type_class(ends[0]) == order::type_class(ends[1])
        && Filter::parse_in(&range.finish(), &context).is_ok_and(|it| partial.is_implied_by(&it))
}

/// Whether `index` sorts `min` no later than `max`.
fn are_in_order(index: &IndexEntry, min: &RawDocument, max: &RawDocument) -> bool {
    let pairs = raw::elements(min).zip(raw::elements(max));
    let orders = pairs.map(|(min, max)| order::compare(min.value(), max.value()));
    let deciding = orders
        .zip(raw::elements(&index.key))
        .find(|it| it.0.is_ne());
    deciding.is_none_or(|(order, field)| order.is_gt() == is_descending(field.value()))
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
