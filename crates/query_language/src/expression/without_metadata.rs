//! `$$ROOT` and `$$CURRENT` of a row that carries metadata.

use bson::raw::RawBsonRef;
use document::raw;

use super::environment::Environment;
use super::tree::Compute;
use super::value::Computation;
use crate::metadata;

#[derive(Debug)]
pub(super) enum WithoutMetadata {
    Root,
    Current,
}

impl Compute for WithoutMetadata {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation {
        let value = match self {
            WithoutMetadata::Root => RawBsonRef::Document(environment.root()),
            WithoutMetadata::Current => environment.current,
        };
        Ok(Some(match value {
            // Only the root has metadata. In `$redact`, `$$CURRENT` may be an embedded document,
            // which must keep all of its fields.
            RawBsonRef::Document(row) if std::ptr::eq(row, environment.root()) => {
                metadata::detach(row).into()
            }
            other => raw::owned(other),
        }))
    }
}
