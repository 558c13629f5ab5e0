//! Detects point reads: finds of one `_id` or one key of a unique index. They take microseconds, so
//! an async caller can run them inline instead of treating them as blocking work.
//!
//! The check is conservative and does not plan. It relies on the planner preferring a unique key to
//! any other access.

use bson::raw::RawBsonRef;
use state_machine::ReadableState;

use crate::planner::index_filters::IndexFilters;
use crate::request::FindRequest;

impl FindRequest {
    /// Whether the find reads at most one document, by `_id` or by a unique index key.
    pub fn is_point_read(&self, state: &dyn ReadableState) -> bool {
        let is_restricted = self.hint.is_some() || self.min.is_some() || self.max.is_some();
        let Some(collection) = state.catalog().collection(&self.namespace) else {
            return false;
        };
        if is_restricted || collection.is_view() || collection.time_series().is_some() {
            return false;
        }
        // A collation may treat different strings as equal.
        let has_collation = self.context.collation().is_some() || collection.collation.is_some();
        if has_collation {
            return false;
        }
        let mut names = Vec::with_capacity(4);
        for element in document::raw::elements(&self.filter) {
            if !is_plain(element.value()) {
                return false;
            }
            names.push(element.name);
        }
        if names.contains(&"_id") {
            return true;
        }
        // An index filter may exclude the unique index.
        if IndexFilters::of(collection).is_any_set() {
            return false;
        }
        let mut indexes = collection.ready_indexes().filter(|index| {
            index.unique
                && !index.hidden
                && index.kind.is_ordered()
                && index.partial.is_none()
                && index.collation.is_none()
        });
        indexes.any(|index| {
            let mut fields = index.fields.iter();
            !index.is_id() && fields.all(|(path, _)| names.contains(&path.as_str()))
        })
    }
}

/// Whether an equality with this value is a lookup of a single key.
fn is_plain(value: RawBsonRef<'_>) -> bool {
    matches!(
        value,
        RawBsonRef::ObjectId(_)
            | RawBsonRef::String(_)
            | RawBsonRef::Int32(_)
            | RawBsonRef::Int64(_)
            | RawBsonRef::Double(_)
            | RawBsonRef::Decimal128(_)
            | RawBsonRef::Boolean(_)
            | RawBsonRef::DateTime(_)
            | RawBsonRef::Timestamp(_)
            | RawBsonRef::Binary(_)
    )
}
