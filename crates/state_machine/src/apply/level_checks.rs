//! Rejects definitions that are newer than the format of their command.
//!
//! A member of an earlier release rejects them at the same step, before it has written anything.
//! Only the message differs, which is neither stored nor part of the checksum.

use bson::RawDocument;

use super::overlay::Overlay;
use crate::catalog::{IndexRequest, Namespace, PartialFilter};
use crate::error::{CommandError, cannot_create};
use crate::feature_level::{FEATURE_LEVEL_PARTIAL_FILTERS, FEATURE_LEVEL_SCRIPTS};

pub(super) fn new_collection(
    overlay: &Overlay<'_>,
    namespace: &Namespace,
    options: &RawDocument,
) -> Result<(), CommandError> {
    let has = |option| document::raw::field(options, option).is_some();
    let reason = if !namespace.is_client_system_collection() {
        return Ok(());
    } else if has("viewOn") || has("timeseries") {
        "a system collection cannot be a view or a time series"
    } else if overlay.format_level < FEATURE_LEVEL_SCRIPTS {
        "creating this collection needs feature level 11, and no transaction"
    } else {
        return Ok(());
    };
    let namespace = namespace.clone();
    Err(CommandError::InvalidNamespace { namespace, reason })
}

pub(super) fn new_indexes(
    overlay: &Overlay<'_>,
    requests: &[IndexRequest],
) -> Result<(), CommandError> {
    // Members of earlier releases reject the option with any value.
    if !overlay.new_indexes_have_types() && requests.iter().any(|it| it.per_series.is_some()) {
        let message =
            "the index option 'perSeries' needs feature level 10, and no transaction".to_owned();
        return Err(CommandError::InvalidIndexSpecificationOption { message });
    }
    // A transaction's view has no format. Its commit has one, and comes here again.
    let mut filters = requests.iter().filter_map(|it| it.partial.as_ref());
    if !overlay.is_transaction_view
        && overlay.format_level < FEATURE_LEVEL_PARTIAL_FILTERS
        && filters.any(PartialFilter::is_extended)
    {
        return Err(cannot_create(
            "a partial filter with $all, $comment or a DBRef needs feature level 11",
        ));
    }
    Ok(())
}
