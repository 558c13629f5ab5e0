//! The syntax of keys. It is the same for every store, and a valid key cannot refer to anything
//! outside the store's location.

/// The name prefix of a store's own temporary and lock files, which listings omit.
pub(crate) const RESERVED_PREFIX: &str = ".cstore-partial";

/// Checks the key of an object, and returns the reason if it is invalid.
pub(crate) fn check(key: &str) -> Result<(), &'static str> {
    key.split('/').try_for_each(|segment| match segment {
        "" => Err("the path has an empty segment"),
        "." | ".." => Err("the path contains '.' or '..'"),
        _ if segment.contains(char::is_control) => Err("the path contains a control character"),
        _ if segment.starts_with(RESERVED_PREFIX) => {
            Err("the name is reserved for temporary files")
        }
        _ => Ok(()),
    })
}

/// The start of every key below a directory: empty for the root, and otherwise ending in `/`.
pub(crate) fn directory_prefix(directory: &str) -> Result<String, &'static str> {
    if directory.is_empty() {
        return Ok(String::new());
    }
    let directory = directory.strip_suffix('/').unwrap_or(directory);
    check(directory).map(|()| format!("{directory}/"))
}
