//! The built program's exit status and output. `test_support::cstore` builds this test by name to
//! obtain the program.

use std::process::{Command, Output};

fn cstore(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cstore"));
    command.args(arguments).output().expect("cstore runs")
}

#[test]
fn the_version_is_printed() {
    let output = cstore(&["--version"]);
    assert!(output.status.success());
    assert!(String::from_utf8_lossy(&output.stdout).contains(env!("CARGO_PKG_VERSION")));
}

#[test]
fn a_mistyped_flag_is_a_usage_error_with_a_suggestion() {
    let output = cstore(&["serve", "--data-dri", "data"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("--data-dir"));
}
