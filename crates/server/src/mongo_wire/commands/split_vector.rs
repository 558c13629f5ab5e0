//! `splitVector`: the index keys that divide a collection into parts of similar size, which
//! connectors read in parallel.
//!
//! As in MongoDB, each part is half of `maxChunkSize`, estimated from the average document size,
//! and documents with the same key always stay in one part.

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use database::limits::DOCUMENT_BYTES_MAX;
use database::values;
use document::display;
use document::key_encoding::{self, Direction};
use document::number::Numeric;
use document::raw::DocumentWriter;
use query::{FindRequest, Hint};
use state_machine::{CollectionEntry, CommandError, IndexEntry, Namespace, Snapshot};

use super::data_size::{self, MIN_NOT_BELOW_MAX, extended, is_descending};
use super::{Command, Prepared};
use crate::command_entry::{Access, Threads};
use crate::failure::{Code, Failure};
use crate::mongo_wire::batches::long;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options::context;
use crate::mongo_wire::read_point;
use crate::request::Request;
use crate::security::{Need, actions};

const MIB: i64 = 1 << 20;
/// The default of `maxChunkObjects`.
const CHUNK_DOCUMENTS_MAX: u64 = 250_000;

pub(super) static COMMAND: Command = Command {
    fields: None,
    access: Access::Read,
    threads: Threads::Query,
    ..Command::parsed("splitVector", "find keys that split a collection", prepare)
};

struct Arguments<'a> {
    namespace: Namespace,
    pattern: &'a RawDocument,
    /// The key range to split, from `min` (inclusive) to `max` (exclusive).
    range: Option<(&'a RawDocument, &'a RawDocument)>,
    /// The maximum chunk size. `None` with `force`, which asks for the median key instead.
    chunk_bytes: Option<u64>,
    chunk_documents_max: u64,
    keys_max: usize,
}

impl<'a> Arguments<'a> {
    fn parse(request: &Request<'a>) -> Result<Self, Failure> {
        let namespace = data_size::namespace(request)?;
        let given = |name| Ok::<_, Failure>(request.document(name)?.filter(|it| !it.is_empty()));
        let Some(pattern) = given("keyPattern")? else {
            return Err(Failure::bad_value("no key pattern found in splitVector"));
        };
        let range = match (given("min")?, given("max")?) {
            (Some(min), Some(max)) => Some((min, max)),
            (None, None) => None,
            _ => {
                let message = "either provide both min and max or leave both empty";
                return Err(Failure::bad_value(message));
            }
        };
        for bound in range.into_iter().flat_map(<[_; 2]>::from) {
            if !names(bound).eq(names(pattern)) {
                let (bound, pattern) = (display::document(bound), display::document(pattern));
                return Err(Failure::new(
                    Code::Location(16634),
                    format!(
                        "field names of bound {bound} do not match those of keyPattern {pattern}"
                    ),
                ));
            }
        }
        let chunk_documents_max = match number(request, "maxChunkObjects")? {
            None => CHUNK_DOCUMENTS_MAX,
            Some(count @ 1..) => count.unsigned_abs(),
            Some(_) => return Err(invalid("maxChunkObjects must be greater than 0")),
        };
        Ok(Arguments {
            namespace,
            pattern,
            range,
            chunk_bytes: chunk_bytes(request)?,
            chunk_documents_max,
            keys_max: match number(request, "maxSplitPoints")? {
                None | Some(0) => usize::MAX,
                Some(count) => usize::try_from(count).unwrap_or(0),
            },
        })
    }
}

fn number(request: &Request<'_>, name: &str) -> Result<Option<i64>, Failure> {
    let value = request.field(name)?;
    Ok(value.map(|it| values::coerced(name, it)).transpose()?)
}

fn chunk_bytes(request: &Request<'_>) -> Result<Option<u64>, Failure> {
    let mib = number(request, "maxChunkSize")?.map(|mib| mib.saturating_mul(MIB));
    let bytes = mib.or(number(request, "maxChunkSizeBytes")?);
    if bytes.is_some_and(|bytes| !(MIB..=1024 * MIB).contains(&bytes)) {
        return Err(invalid(
            "maxChunkSize must lie within the range [1MB, 1024MB]",
        ));
    }
    match bytes {
        _ if request.boolean("force")? => Ok(None),
        Some(bytes) => Ok(Some(bytes.unsigned_abs())),
        None => Err(invalid(
            "splitVector requires maxChunkSize, maxChunkSizeBytes or force",
        )),
    }
}

fn invalid(message: &str) -> Failure {
    Failure::new(Code::InvalidOptions, message)
}

fn names(document: &RawDocument) -> impl Iterator<Item = &str> {
    document.iter().flatten().map(|(name, _)| name.as_str())
}

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let arguments = Arguments::parse(&invocation.request)?;
    let need = Need::collection(&arguments.namespace, actions!("splitVector"));
    Ok(Prepared::new(need, async move {
        let snapshot = read_point::snapshot(invocation).await?;
        let find = scan(invocation, &snapshot, &arguments)?;
        let keys = long(true, || split(&snapshot, find, &arguments))?;
        let mut fields = DocumentWriter::new();
        fields.open_array("splitKeys");
        keys.iter().for_each(|key| fields.push_document(key));
        fields.close();
        Ok(fields.into())
    }))
}

/// The query for the index keys in the range.
fn scan(
    invocation: &Invocation<'_>,
    snapshot: &Snapshot,
    arguments: &Arguments<'_>,
) -> Result<FindRequest, Failure> {
    let namespace = arguments.namespace.clone();
    let Some(collection) = snapshot.collection(&namespace) else {
        return Err(Failure::new(Code::NamespaceNotFound, "ns not found"));
    };
    if collection.is_view() || collection.time_series().is_some() {
        return Err(CommandError::NotOnView { namespace }.into());
    }
    let Some(index) = index_for(collection, arguments.pattern) else {
        let pattern = display::document(arguments.pattern);
        let message = format!("couldn't find index over splitting key {pattern}");
        return Err(Failure::new(Code::IndexNotFound, message));
    };
    let mut find = FindRequest::new(namespace, RawDocumentBuf::new());
    find.context = context(&invocation.request)?;
    find.interrupt = invocation.context.interrupt();
    find.hint = Some(Hint::Name(index.name.clone()));
    find.return_key = true;
    if let Some((min, max)) = arguments.range {
        find.min = Some(extended(min, &index.key)?);
        find.max = Some(extended(max, &index.key)?);
    }
    Ok(find)
}

/// Finds an index whose key starts with `pattern`, and that holds every document, with the
/// document's own values rather than hashes or collation keys.
fn index_for<'c>(collection: &'c CollectionEntry, pattern: &RawDocument) -> Option<&'c IndexEntry> {
    let order = |value: RawBsonRef<'_>| Numeric::of(value).map(|_| is_descending(value));
    let mut indexes = collection.indexes.iter().map(|index| &**index);
    indexes.find(|index| {
        let mut fields = index.key.iter().flatten();
        let has_prefix = pattern.iter().flatten().all(|(name, direction)| {
            let own = fields.next();
            own.is_some_and(|own| own.0 == name && order(own.1) == order(direction))
        });
        let is_complete = !index.sparse && index.partial.is_none();
        let is_usable = index.is_ready() && !index.hidden && index.kind.is_ordered();
        has_prefix && is_complete && is_usable && index.collation.is_none()
    })
}

fn split(
    snapshot: &Snapshot,
    find: FindRequest,
    arguments: &Arguments<'_>,
) -> Result<Vec<RawDocumentBuf>, Failure> {
    let open = || match query::find(snapshot, find.clone()).map_err(Failure::from) {
        Err(failure) if failure.code == MIN_NOT_BELOW_MAX => Ok(None),
        rows => rows.map(Some),
    };
    let counts = snapshot.counts(&arguments.namespace).unwrap_or_default();
    let (chunk_documents, keys_max) = match arguments.chunk_bytes {
        Some(bytes) if counts.bytes < bytes => return Ok(Vec::new()),
        Some(bytes) => {
            let average = (counts.bytes / counts.documents.max(1)).max(1);
            let documents = (bytes / (2 * average)).min(arguments.chunk_documents_max);
            (documents, arguments.keys_max)
        }
        None => {
            let mut rows = open()?.into_iter().flatten();
            let documents = rows.try_fold(0_u64, |count, row| row.map(|_| count + 1))?;
            (documents / 2, 1)
        }
    };
    let width = arguments.pattern.iter().count();
    // `keys[0]` is the start of the first part rather than a split point, and is removed at the
    // end.
    let mut keys: Vec<RawDocumentBuf> = Vec::new();
    let (mut documents, mut reply_bytes) = (0, 0);
    for row in open()?.into_iter().flatten() {
        let row = row?;
        documents += 1;
        if documents <= chunk_documents && !keys.is_empty() {
            continue;
        }
        let key: RawDocumentBuf = row.iter().flatten().take(width).collect();
        match keys.last() {
            Some(last) if is_same_key(last, &key) => continue,
            Some(_) => documents = 0,
            None => {}
        }
        // The extra 10 bytes cover the BSON type and key of the array element.
        reply_bytes += key.as_bytes().len() + 10;
        if keys.len() > keys_max || reply_bytes > DOCUMENT_BYTES_MAX {
            break;
        }
        keys.push(key);
    }
    Ok(keys.into_iter().skip(1).collect())
}

/// Compares keys by their index encoding, in which equal numbers of different types are the same.
fn is_same_key(left: &RawDocument, right: &RawDocument) -> bool {
    let encoded = |key| {
        let mut bytes = Vec::new();
        key_encoding::encode(RawBsonRef::Document(key), Direction::Ascending, &mut bytes);
        bytes
    };
    encoded(left) == encoded(right)
}
