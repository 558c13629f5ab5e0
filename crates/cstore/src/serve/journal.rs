//! Severities for systemd's journal: a line of a service that begins with `<3>` is an error there,
//! and `journalctl --priority=err` finds it. Everywhere else lines stay as they are.

use std::ffi::OsStr;
use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::sync::LazyLock;

use node::Severity;

/// What a line of this severity begins with on standard error.
pub(super) fn prefix(severity: Severity) -> &'static str {
    match is_read_by_journal() {
        true => priority(severity),
        false => "",
    }
}

/// As syslog counts them; the journal takes the number away.
fn priority(severity: Severity) -> &'static str {
    match severity {
        Severity::Error => "<3>",
        Severity::Warning => "<4>",
        Severity::Info => "<6>",
        Severity::Debug => "<7>",
    }
}

/// Whether standard error is the stream that systemd names to services. One that was redirected since
/// is another.
fn is_read_by_journal() -> bool {
    static IS_READ: LazyLock<bool> = LazyLock::new(|| {
        let Some(named) = std::env::var_os("JOURNAL_STREAM") else {
            return false;
        };
        let error = std::io::stderr().as_fd().try_clone_to_owned();
        error.is_ok_and(|error| is_named(&File::from(error), &named))
    });
    *IS_READ
}

/// Whether `DEVICE:INODE` are the file's.
fn is_named(file: &File, named: &OsStr) -> bool {
    let found = file.metadata();
    found.is_ok_and(|found| named == &*format!("{}:{}", found.dev(), found.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_file_is_the_journal() {
        let (one, other) = (tempfile::tempfile(), tempfile::tempfile());
        let (one, other) = (one.expect("a file"), other.expect("a file"));
        let found = one.metadata().expect("its numbers");
        let named = format!("{}:{}", found.dev(), found.ino());
        assert!(is_named(&one, OsStr::new(&named)));
        assert!(!is_named(&other, OsStr::new(&named)));
        assert!(!is_named(&one, OsStr::new("")));
    }
}
