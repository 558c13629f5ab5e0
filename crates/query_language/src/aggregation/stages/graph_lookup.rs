//! `$graphLookup`: follows references through another collection, breadth first, each document
//! once. The ids of the visited documents and the values to follow stay in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use bson::{RawArrayBuf, RawDocumentBuf};
use document::key_encoding::{self, Direction};
use document::path::Path;
use document::raw::{self, DocumentWriter};
use document::{DocumentError, ErrorKind};

use super::join::{self, Matcher};
use super::join_index::JoinIndex;
use super::matching;
use super::options::Options;
use super::other_collections::{ForeignCollection, write_any_of};
use crate::aggregation::nested_field::{join_values, with_field};
use crate::aggregation::stage::Stage;
use crate::context::{Context, DocumentStream};
use crate::expression::{Expression, Value, bytes_of};
use crate::field_path::check_path;
use crate::filter::Filter;
use crate::resources::{MEMORY_BYTES_MAX, MemoryShare};
use crate::wanted::ReadPaths;

#[derive(Debug)]
struct GraphLookup {
    from: ForeignCollection,
    context: Context,
    start_with: Expression,
    connect_from: Path,
    connect_to: String,
    max_depth: Option<u64>,
    depth_field: Option<Path>,
    restriction: Option<(RawDocumentBuf, Filter)>,
    index: JoinIndex,
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let mut options = Options::of("$graphLookup", argument, 9)?;
    let from = options.text_or("from", 9)?;
    let start_with = options.take("startWith");
    let connect_from = options.text_or("connectFromField", 40103)?;
    let connect_to = options.text_or("connectToField", 40103)?;
    let target_path = options.text_or("as", 40103)?;
    let max_depth = options.count_or("maxDepth", [40100, 40101, 40102])?;
    let depth_field = options.text_or("depthField", 40103)?.map(str::to_owned);
    let restriction = options
        .document_or("restrictSearchWithMatch", 40185)?
        .map(ToOwned::to_owned);
    options.finish(40104)?;
    let Some(from) = from else {
        return Err(DocumentError::failed_to_parse(
            "missing 'from' option to $graphLookup stage specification",
        ));
    };
    if from.is_empty() {
        return Err(DocumentError::new(
            ErrorKind::InvalidNamespace,
            "$graphLookup: 'from' must name a collection",
        ));
    }
    let (Some(start_with), Some(connect_from), Some(connect_to), Some(target_path)) =
        (start_with, connect_from, connect_to, target_path)
    else {
        return Err(DocumentError::location(
            40105,
            "$graphLookup requires 'from', 'as', 'startWith', 'connectFromField', and 'connectToField' to be specified.",
        ));
    };
    for path in [connect_from, connect_to, target_path]
        .into_iter()
        .chain(depth_field.as_deref())
    {
        check_path(path)?;
    }
    let restriction = match restriction {
        Some(specification) => {
            let filter = Filter::parse_in(&specification, context)?;
            filter.check_no_text()?;
            Some((specification, filter))
        }
        None => None,
    };
    let lookup = GraphLookup {
        from: ForeignCollection::declare(context, "$graphLookup", Some(from.to_owned()))?,
        context: context.clone(),
        start_with: Expression::parse(start_with, context)?,
        connect_from: Path::parse(connect_from),
        connect_to: connect_to.to_owned(),
        max_depth,
        depth_field: depth_field.map(Path::parse),
        index: JoinIndex::new(connect_to, restriction.is_none()),
        restriction,
    };
    Ok(join::stage(lookup, target_path))
}

impl Matcher for GraphLookup {
    fn stream(self: Arc<Self>, document: &RawDocument) -> Result<DocumentStream, DocumentError> {
        let mut search = Search::new(self, document)?;
        let matches = std::iter::from_fn(move || search.next_match().transpose());
        Ok(Box::new(matches.map(|found| Ok(found?.1))))
    }

    /// Returns the matches in `_id` order.
    fn array(self: Arc<Self>, document: &RawDocument) -> Result<Arc<RawArrayBuf>, DocumentError> {
        let mut search = Search::new(self, document)?;
        let mut found = BTreeMap::new();
        while let Some((id, row)) = search.next_match()? {
            search.charge(row.as_bytes().len())?;
            found.insert(id, row);
        }
        Ok(Arc::new(found.into_values().collect()))
    }

    fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        self.start_with.add_needs(fields)
    }
}

/// The traversal for one input document.
struct Search {
    lookup: Arc<GraphLookup>,
    /// The current depth of the search, and the documents still to be read at that depth.
    level: Option<(u64, DocumentStream)>,
    /// The values to query for at the next depth.
    frontier: Vec<RawBson>,
    /// The encoded keys of all values that have been in the frontier, so that each is queried once.
    queued: BTreeSet<Vec<u8>>,
    /// The encoded `_id`s of the documents found so far. They are compared without a collation.
    visited: BTreeSet<Vec<u8>>,
    bytes: usize,
    share: MemoryShare,
}

impl Search {
    fn new(lookup: Arc<GraphLookup>, document: &RawDocument) -> Result<Search, DocumentError> {
        let mut search = Search {
            lookup: Arc::clone(&lookup),
            level: None,
            frontier: Vec::new(),
            queued: BTreeSet::new(),
            visited: BTreeSet::new(),
            bytes: 0,
            share: lookup.context.resources().share(),
        };
        let start = lookup.start_with.evaluate(document)?;
        match start.as_ref().map(Value::as_ref) {
            Some(RawBsonRef::Array(array)) => search.enqueue(raw::members(array))?,
            start => search.enqueue(start)?,
        }
        Ok(search)
    }

    /// The next document that has not been visited, with the key of its `_id`.
    fn next_match(&mut self) -> Result<Option<(Vec<u8>, RawDocumentBuf)>, DocumentError> {
        while let Some((depth, row)) = self.next_row()? {
            let mut id = Vec::new();
            // The rows of a view or a virtual collection may have no `_id`.
            let value = raw::field(&row, "_id").unwrap_or(RawBsonRef::Document(&row));
            key_encoding::encode(value, Direction::Ascending, &mut id);
            if !self.visited.insert(id.clone()) {
                continue;
            }
            self.charge(id.len() + size_of::<Vec<u8>>())?;
            if self.lookup.max_depth.is_none_or(|max| depth < max) {
                self.enqueue(join_values(&row, &self.lookup.connect_from))?;
            }
            let depth = RawBsonRef::Int64(i64::try_from(depth).unwrap_or(i64::MAX));
            let row = match &self.lookup.depth_field {
                Some(field) => with_field(&row, field, Some(depth)),
                None => row,
            };
            return Ok(Some((id, row)));
        }
        Ok(None)
    }

    fn next_row(&mut self) -> Result<Option<(u64, RawDocumentBuf)>, DocumentError> {
        loop {
            if let Some((depth, rows)) = &mut self.level
                && let Some(row) = rows.next()
            {
                return Ok(Some((*depth, row?)));
            }
            let depth = self.level.take().map_or(0, |(depth, _)| depth + 1);
            let frontier = std::mem::take(&mut self.frontier);
            if frontier.is_empty() {
                return Ok(None);
            }
            let values: Vec<_> = frontier.iter().map(RawBson::as_raw_bson_ref).collect();
            self.bytes -= values.iter().copied().map(bytes_of).sum::<usize>();
            self.level = Some((depth, self.lookup.connected_to(&values)?));
        }
    }

    fn enqueue<'v>(
        &mut self,
        values: impl IntoIterator<Item = RawBsonRef<'v>>,
    ) -> Result<(), DocumentError> {
        let order = self.lookup.context.value_order();
        for value in values {
            let key = order.key(value);
            let bytes = key.len() + size_of::<Vec<u8>>() + bytes_of(value);
            if self.queued.insert(key) {
                self.frontier.push(raw::owned(value));
                self.charge(bytes)?;
            }
        }
        Ok(())
    }

    fn charge(&mut self, bytes: usize) -> Result<(), DocumentError> {
        self.bytes += bytes;
        if self.bytes > MEMORY_BYTES_MAX {
            return Err(DocumentError::new(
                ErrorKind::Location(40099),
                "$graphLookup reached maximum memory consumption",
            ));
        }
        self.share.require(self.bytes)
    }
}

fn has_null(values: &[RawBsonRef<'_>]) -> bool {
    let is_null = |it: &RawBsonRef| matches!(it, RawBsonRef::Null | RawBsonRef::Undefined);
    values.iter().any(is_null)
}

impl GraphLookup {
    fn connected_to(&self, values: &[RawBsonRef<'_>]) -> Result<DocumentStream, DocumentError> {
        let query = || (self.stages(values), self.context.clone());
        if !has_null(values)
            && let Some(rows) = self.index.matches(&self.from, values, query)?
        {
            return Ok(match &self.restriction {
                Some((_, filter)) => matching::run(filter.clone(), rows),
                None => rows,
            });
        }
        self.from.aggregate(&self.stages(values), &self.context)
    }

    fn stages(&self, values: &[RawBsonRef<'_>]) -> RawArrayBuf {
        let mut out = DocumentWriter::with_capacity(256);
        let stage = out.begin_document("$match");
        let both = out.begin_array("$and");
        let clause = out.begin_document("0");
        write_any_of(&mut out, &self.connect_to, values);
        out.end(clause);
        if let Some((restriction, _)) = &self.restriction {
            let restriction: &RawDocument = restriction;
            out.append("1", RawBsonRef::Document(restriction));
        }
        out.end(both);
        // Unlike in a filter, null does not match a missing field.
        if has_null(values) {
            let condition = out.begin_document(&self.connect_to);
            out.append("$exists", RawBsonRef::Boolean(true));
            out.end(condition);
        }
        out.end(stage);
        let mut stages = RawArrayBuf::new();
        stages.push(out.finish());
        stages
    }
}
