//! Fails a stream that requires a pre- or post-image which a change does not have.
//!
//! As in MongoDB, this applies only to events that the stream's filter may select. A stream on a
//! database can therefore require images and filter on one collection, even if the other
//! collections record no images.

use bson::raw::RawDocument;
use query_language::aggregation::{PartialFilter, Pipeline};
use state_machine::{Change, ChangeKind};

use super::options::{Image, StreamOptions};
use crate::{Database, Error, ErrorKind};

/// Finds the events of one stream that lack a required image.
pub(super) struct RequiredImages {
    requires_after: bool,
    requires_before: bool,
    filter: Option<PartialFilter>,
}

impl RequiredImages {
    pub fn new(options: &StreamOptions, pipeline: Option<&Pipeline>) -> RequiredImages {
        let requires_after = options.full_document == Image::Required;
        let requires_before = options.before_change == Image::Required;
        let pipeline = pipeline.filter(|_| requires_after || requires_before);
        RequiredImages {
            requires_after,
            requires_before,
            filter: pipeline.map(Pipeline::partial_filter),
        }
    }

    /// Returns true if the event of `change` has the required images. If an image is missing,
    /// returns false when the filter would reject the event whatever its images are, and fails
    /// otherwise.
    pub fn admit(
        &self,
        database: &Database,
        change: &Change,
        event: &RawDocument,
    ) -> Result<bool, Error> {
        let (lacks_after, lacks_before) = match &change.kind {
            ChangeKind::Update { images, .. } => (images.is_none(), images.is_none()),
            ChangeKind::Replace { before, .. } | ChangeKind::Delete { before, .. } => {
                (false, before.is_none())
            }
            _ => (false, false),
        };
        let lacking = (
            lacks_after && self.requires_after,
            lacks_before && self.requires_before,
        );
        let (image, unknown): (_, &[&str]) = match lacking {
            (false, false) => return Ok(true),
            (true, false) => ("post-image", &["fullDocument"]),
            (true, true) => ("post-image", &["fullDocument", "fullDocumentBeforeChange"]),
            (false, true) => ("pre-image", &["fullDocumentBeforeChange"]),
        };
        let rejects = |filter: &PartialFilter| {
            let runtime = &database.runtime;
            runtime.blocking(true, || filter.rejects(event, unknown))
        };
        if self.filter.as_ref().is_some_and(rejects) {
            return Ok(false);
        }
        Err(ErrorKind::MissingImage(image, change.namespace.clone()).into())
    }
}
