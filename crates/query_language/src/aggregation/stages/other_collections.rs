//! Access to foreign collections, and the equality filter that joins run on them.

use std::sync::Arc;

use bson::raw::{RawArray, RawBson, RawBsonRef};
use document::raw::{self, DocumentWriter};
use document::{DocumentError, ErrorKind};

use super::nesting;
use crate::context::{Collections, Context, DocumentStream, EqualityIndex, JoinQuery};

/// A stage's access to the one collection that it declared during parsing.
#[derive(Debug, Clone)]
pub(super) struct ForeignCollection {
    collections: Arc<dyn Collections>,
    /// `None` for a pipeline that produces its own documents.
    name: Option<String>,
}

impl ForeignCollection {
    /// Declares that `stage` reads the collection `name`. Fails if the context does not allow
    /// reading other collections.
    pub(super) fn declare(
        context: &Context,
        stage: &str,
        name: Option<String>,
    ) -> Result<Self, DocumentError> {
        let collections = collections(context, stage)?;
        if let Some(name) = &name {
            let is_invalid = name.is_empty() || name.starts_with('.') || name.contains('\0');
            if is_invalid && context.is_strict() {
                let message = format!("invalid {stage} namespace: {name:?}");
                return Err(DocumentError::new(ErrorKind::InvalidNamespace, message));
            }
            collections.declare(name);
        }
        Ok(ForeignCollection { collections, name })
    }

    pub(super) fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    pub(super) fn aggregate(
        &self,
        pipeline: &RawArray,
        context: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        let rows = self.collections.aggregate(self.name(), pipeline, context)?;
        Ok(nesting::bound_output(rows))
    }

    pub(super) fn narrows_join(&self, field: &str, other: &str) -> bool {
        let narrows = |name| self.collections.narrows_join(name, field, other);
        self.name().is_some_and(narrows)
    }

    pub(super) fn equality_index(
        &self,
        query: &JoinQuery<'_>,
    ) -> Result<Option<Arc<dyn EqualityIndex>>, DocumentError> {
        self.name().map_or(Ok(None), |name| {
            self.collections.equality_index(name, query)
        })
    }
}

fn collections(context: &Context, stage: &str) -> Result<Arc<dyn Collections>, DocumentError> {
    context.collections().cloned().ok_or_else(|| {
        DocumentError::new(
            ErrorKind::CommandNotSupported,
            format!("{stage} is not supported in this context: other collections cannot be read"),
        )
    })
}

/// Writes a filter for `field` equal to any of `values`; regular expressions are compared
/// literally.
pub(super) fn write_any_of(out: &mut DocumentWriter, field: &str, values: &[RawBsonRef<'_>]) {
    let value_or_null = |value: RawBsonRef<'_>| match value {
        RawBsonRef::Undefined => RawBson::Null,
        other => raw::owned(other),
    };
    let patterns = values
        .iter()
        .any(|value| matches!(value, RawBsonRef::RegularExpression(_)));
    if !patterns {
        let condition = out.begin_document(field);
        let list = out.begin_array("$in");
        for (index, value) in values.iter().enumerate() {
            out.append(&index.to_string(), value_or_null(*value).as_raw_bson_ref());
        }
        out.end(list);
        out.end(condition);
        return;
    }
    let any = out.begin_array("$or");
    for (index, value) in values.iter().enumerate() {
        let clause = out.begin_document(&index.to_string());
        let condition = out.begin_document(field);
        out.append("$eq", value_or_null(*value).as_raw_bson_ref());
        out.end(condition);
        out.end(clause);
    }
    out.end(any);
}
