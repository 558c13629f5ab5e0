//! Severity prefixes for the systemd journal: a line that begins with `<3>` is an error, which
//! `journalctl --priority=err` finds. Lines get no prefix unless stderr is the journal.

use std::ffi::OsStr;
use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::sync::LazyLock;

use node::Severity;

/// The prefix for a line of this severity on stderr.
pub(super) fn prefix(severity: Severity) -> &'static str {
    match is_read_by_journal() {
        true => priority(severity),
        false => "",
    }
}

/// The syslog priority prefix, which the journal strips.
fn priority(severity: Severity) -> &'static str {
    match severity {
        Severity::Error => "<3>",
        Severity::Warning => "<4>",
        Severity::Info => "<6>",
        Severity::Debug => "<7>",
    }
}

/// Whether stderr is the stream in `JOURNAL_STREAM`, and so has not been redirected.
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

/// Whether `named` is the file's `DEVICE:INODE`.
fn is_named(file: &File, named: &OsStr) -> bool {
    let found = file.metadata();
    found.is_ok_and(|found| named == &*format!("{}:{}", found.dev(), found.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_journal_stream_is_matched_by_device_and_inode() {
        let (one, other) = (tempfile::tempfile(), tempfile::tempfile());
        let (one, other) = (one.expect("a file"), other.expect("a file"));
        let found = one.metadata().expect("its numbers");
        let named = format!("{}:{}", found.dev(), found.ino());
        assert!(is_named(&one, OsStr::new(&named)));
        assert!(!is_named(&other, OsStr::new(&named)));
        assert!(!is_named(&one, OsStr::new("")));
    }
}
