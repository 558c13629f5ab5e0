//! Runs `cstore` subcommands that need no cluster.

use std::path::Path;
use std::process::{Command, Output, Stdio};

/// Runs `cstore` with an empty standard input.
pub fn run(arguments: &[&str]) -> Output {
    let mut command = Command::new(crate::cstore());
    command.args(arguments).stdin(Stdio::null());
    command.output().expect("cstore runs")
}

/// Asserts that `cstore` succeeds, and returns its standard output.
pub fn succeeds(arguments: &[&str]) -> String {
    let output = run(arguments);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {errors}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A path as an argument.
pub fn text(path: &Path) -> &str {
    path.to_str().expect("paths of tests are UTF-8")
}
