//! The source of `{$meta: "geoNearDistance"}` and `{$meta: "geoNearPoint"}`.
//!
//! Neither value is stored as metadata: both are recomputed from the location in the document.

use std::sync::Arc;

use document::{DocumentError, ErrorKind};

use super::Context;
use crate::near::Near;

/// The proximity search that found the documents.
#[derive(Debug, Clone, Default)]
pub(crate) enum NearSource {
    /// There is no proximity search.
    #[default]
    None,
    /// The search is invalid, and will fail when it is planned.
    Unavailable,
    /// A stage after the search may have changed the documents' locations.
    Changed,
    Of(Arc<Near>),
}

impl Context {
    /// Sets the field that `$geoNear` searches if its `key` option is omitted, or the error to
    /// return if there is no default field.
    pub fn with_default_near_key(mut self, key: Result<String, DocumentError>) -> Context {
        self.default_near_key = Some(Arc::new(key));
        self
    }

    pub(crate) fn default_near_key(&self) -> Result<&str, DocumentError> {
        match self.default_near_key.as_deref() {
            Some(key) => key.as_deref().map_err(Clone::clone),
            None => Err(DocumentError::new(
                ErrorKind::IndexNotFound,
                "$geoNear requires a 2d or 2dsphere index, but none were found",
            )),
        }
    }

    pub(crate) fn with_near_source(mut self, source: NearSource) -> Context {
        self.near_source = source;
        self
    }

    /// The context after a stage; `preserves` returns whether the stage leaves a path unchanged.
    pub(crate) fn with_near_source_after_stage(
        mut self,
        preserves: impl Fn(&str) -> bool,
    ) -> Context {
        if matches!(&self.near_source, NearSource::Of(near) if !preserves(near.path().as_str())) {
            self.near_source = NearSource::Changed;
        }
        self
    }

    /// The proximity search that `{$meta: name}` refers to; `None` if the search will fail before
    /// it returns a document.
    pub(crate) fn near_for(&self, name: &str) -> Result<Option<Arc<Near>>, DocumentError> {
        self.note_use(|uses| uses.reads_metadata = true);
        match &self.near_source {
            NearSource::Of(near) => Ok(Some(Arc::clone(near))),
            NearSource::Unavailable => Ok(None),
            NearSource::None => {
                let what = if name == "geoNearPoint" {
                    "point"
                } else {
                    "distance"
                };
                let message =
                    format!("query requires $geoNear {what} metadata, but it is not available");
                Err(DocumentError::location(40218, message))
            }
            NearSource::Changed => Err(DocumentError::new(
                ErrorKind::CommandNotSupported,
                format!(
                    "$meta: \"{name}\" is not supported after a stage that removes or changes \
                     the location; use distanceField or includeLocs of $geoNear"
                ),
            )),
        }
    }
}
