//! The top-level fields on which the text of a filter depends.

use bson::{RawBsonRef, RawDocument};

/// Whether a filter may read a top-level field that passes `test`.
pub fn may_read_any(filter: &RawDocument, test: &dyn Fn(&str) -> bool) -> bool {
    filter.iter().any(|condition| {
        let Ok((name, value)) = condition else {
            return true;
        };
        match (name.as_str(), value) {
            ("$and" | "$or" | "$nor", RawBsonRef::Array(branches)) => {
                branches.into_iter().any(|branch| match branch {
                    Ok(RawBsonRef::Document(branch)) => may_read_any(branch, test),
                    _ => true,
                })
            }
            ("$comment", _) => false,
            (name, _) if name.starts_with('$') => true,
            (path, _) => test(path.split('.').next().unwrap_or(path)),
        }
    })
}
