//! Validation of field paths in sorts, projections, expressions and stages, but not in filters.

use document::validate::check_field_name;
use document::{DocumentError, Edition, ErrorKind};

use crate::interruption;

/// MongoDB's limit on path components. It bounds the recursion depth of traversals.
const PATH_NAMES_MAX: usize = 200;

/// Validates a path that is used outside a filter.
pub fn check_path(path: &str) -> Result<(), DocumentError> {
    check_field_name(path)?;
    check_names(path)
}

/// Like `check_path`, for paths that are parsed again when a log entry is applied. `Edition::First`
/// allows NUL bytes.
pub(crate) fn check_path_in(path: &str, edition: Edition) -> Result<(), DocumentError> {
    match edition {
        Edition::First => check_names(path),
        Edition::Second | Edition::Third | Edition::Fourth => check_path(path),
    }
}

/// Checks a single field name.
pub(crate) fn check_name(name: &str) -> Result<(), DocumentError> {
    let (code, problem) = match name {
        "" => (15998, "be empty strings"),
        _ if name.starts_with('$') => (16410, "start with '$'"),
        _ if name.contains('.') => (16412, "contain '.'"),
        _ => return Ok(()),
    };
    let message = format!("FieldPath field names may not {problem}.");
    Err(DocumentError::location(code, message))
}

fn check_names(path: &str) -> Result<(), DocumentError> {
    if interruption::is_for_client() && path.split('.').count() > PATH_NAMES_MAX {
        return Err(DocumentError::new(
            ErrorKind::Overflow,
            format!("FieldPath is too long: it has more than {PATH_NAMES_MAX} names"),
        ));
    }
    if path.is_empty() {
        return Err(DocumentError::location(
            40352,
            "FieldPath cannot be constructed with empty string",
        ));
    }
    if path.ends_with('.') {
        return Err(DocumentError::location(
            40353,
            "FieldPath must not end with a '.'.",
        ));
    }
    for part in path.split('.') {
        if part.is_empty() {
            return Err(DocumentError::location(
                15998,
                "FieldPath field names may not be empty strings.",
            ));
        }
        if part.starts_with('$') && !matches!(part, "$id" | "$ref" | "$db") {
            return Err(DocumentError::location(
                16410,
                "FieldPath field names may not start with '$'. Consider using $getField or $setField.",
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::interruption::{Requester, during};

    struct ActiveClient;

    impl Requester for ActiveClient {
        fn has_given_up(&self) -> bool {
            false
        }
    }

    fn code(checked: Result<(), DocumentError>) -> Option<i32> {
        checked.err().map(|error| error.kind.code())
    }

    #[test]
    fn invalid_paths_are_rejected() {
        for (path, refused) in [
            ("a", None),
            ("a.b.0", None),
            ("a.$id", None),
            ("$ref", None),
            ("", Some(40352)),
            ("a.", Some(40353)),
            (".a", Some(15998)),
            ("a..b", Some(15998)),
            ("$a", Some(16410)),
            ("a.$b", Some(16410)),
        ] {
            assert_eq!(code(check_path(path)), refused, "{path}");
            assert_eq!(code(check_path_in(path, Edition::First)), refused, "{path}");
        }
        assert_eq!(code(check_path("a\0")), Some(16411));
        assert_eq!(code(check_path_in("a\0", Edition::First)), None);
    }

    /// Log entries are applied regardless of their path length.
    #[test]
    fn the_path_length_limit_applies_only_to_clients() {
        let longest = vec!["a"; PATH_NAMES_MAX].join(".");
        let longer = format!("{longest}.a");
        assert_eq!(code(check_path(&longer)), None);
        let for_client = |path: &str| during(Arc::new(ActiveClient), || code(check_path(path)));
        assert_eq!(for_client(&longest), None);
        assert_eq!(for_client(&longer), Some(ErrorKind::Overflow.code()));
    }
}
