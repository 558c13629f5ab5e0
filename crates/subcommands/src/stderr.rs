//! Messages on standard error. `eprintln!` panics if the stream is closed, which would abandon the
//! work and replace its exit code.

use std::fmt::Display;
use std::io::Write;

/// Writes one line, and ignores a failure, which cannot be reported anywhere.
pub(crate) fn line(text: impl Display) {
    let _ = writeln!(std::io::stderr().lock(), "{text}");
}
