//! Answers the commonest find, an equality on `_id` without options, without parsing or planning it.
//! It reports the same plan and work as the planner's path, to which it leaves every error.

use bson::RawBsonRef;
use document::raw;
use state_machine::{CollectionEntry, IdKey, ReadableState};

use crate::cursor::FindCursor;
use crate::plan_summary::PlanSummary;
use crate::request::FindRequest;
use crate::row::Row;
use crate::{large_rows, usage};

/// `None` if the find has to be planned.
pub(crate) fn read(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    request: &FindRequest,
) -> Option<FindCursor> {
    let id = sought_id(request)?;
    // A virtual collection has no indexes.
    let is_ordinary = !collection.indexes.is_empty()
        && collection.time_series().is_none()
        && collection.collation.is_none();
    // Large documents wait for their admission in the cursor.
    let is_small = |bytes| bytes <= large_rows::SMALL_BYTES_MAX;
    let interrupt = &request.interrupt;
    if !is_ordinary
        || !is_small(collection.average_document_bytes())
        || interrupt.reason().is_some()
    {
        return None;
    }
    let found = collection.find_by_id(&IdKey::of(id), |key| state.get_key(key));
    let row = found
        .ok()?
        .map(|it| Row::stored(it.bytes))
        .transpose()
        .ok()?;
    if let Some(usage) = usage::of_id(collection) {
        usage.count();
    }
    interrupt.planned(&|| PlanSummary::ExpressId);
    interrupt.examined(1, row.is_some().into());
    Some(FindCursor::of_row(row))
}

fn sought_id(request: &FindRequest) -> Option<RawBsonRef<'_>> {
    // Every field is named, so that a new option cannot be ignored here.
    let FindRequest {
        namespace: _,
        filter,
        parsed_filter: None,
        sort: None,
        skip: 0,
        limit: None | Some(1..),
        projection: None,
        hint: None,
        min: None,
        max: None,
        return_key: false,
        show_record_id: false,
        is_in_batches: false,
        is_of_write: false,
        context,
        interrupt: _,
    } = request
    else {
        return None;
    };
    let id = raw::elements(filter).next().filter(|it| it.name == "_id")?;
    let is_alone = filter.as_bytes().len() == size_of::<i32>() + id.bytes.len() + 1;
    let value = id.value();
    let is_plain = matches!(
        value,
        RawBsonRef::ObjectId(_)
            | RawBsonRef::String(_)
            | RawBsonRef::Int32(_)
            | RawBsonRef::Int64(_)
            | RawBsonRef::Binary(_)
    );
    (is_alone && is_plain && context.collation().is_none()).then_some(value)
}
