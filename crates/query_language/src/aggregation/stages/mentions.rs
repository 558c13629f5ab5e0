//! Searches the text of a stage. A search also finds literals and hidden variables, so it proves only
//! that something is absent.

use bson::raw::RawBsonRef;
use document::raw;

/// Whether a string or field name at any depth passes `test`. The nesting of requests is limited.
pub(super) fn mentions(value: RawBsonRef<'_>, test: &impl Fn(&str) -> bool) -> bool {
    let mut elements = raw::as_container(value).into_iter().flat_map(raw::elements);
    value.as_str().is_some_and(test)
        || elements.any(|it| test(it.name) || mentions(it.value(), test))
}

/// Whether `value` may refer to one of `variables`.
pub(super) fn mentions_variable(value: RawBsonRef<'_>, variables: &[&str]) -> bool {
    mentions(value, &|text| {
        let name = text.strip_prefix("$$").and_then(|it| it.split('.').next());
        name.is_some_and(|it| variables.contains(&it))
    })
}
