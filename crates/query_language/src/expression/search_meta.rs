//! `$$SEARCH_META`: unlike the other variables, it has no value until the pipeline runs.

use std::sync::Arc;

use bson::raw::RawBsonRef;

use super::environment::Environment;
use super::tree::{Compute, follow};
use super::value::{Computation, Value};
use crate::context::SearchMeta;

/// A path in `$$SEARCH_META`.
#[derive(Debug)]
pub(super) struct SearchMetaPath {
    pub meta: Arc<SearchMeta>,
    pub names: Vec<String>,
}

// This reads no field, but `add_needs` must keep its default of false. Otherwise the expression
// would be treated as a constant and evaluated before the search has run.
impl Compute for SearchMetaPath {
    fn compute(&self, _: Environment<'_, '_>) -> Computation {
        let meta = self.meta.value.get();
        let value = meta.and_then(|meta| follow(RawBsonRef::Document(meta), &self.names));
        Ok(value.map(Value::into_owned))
    }
}
