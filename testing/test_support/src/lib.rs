//! What tests of several crates need from their environment: the `cstore` program, an S3 server,
//! and a way to report that the machine cannot run a test.
#![forbid(unsafe_code)]

mod minio;

use std::fmt::Display;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

pub use minio::Minio;

/// Reports that the calling test lacks a privilege, a program or a kernel feature.
///
/// # Panics
/// If the environment variable `CI` is set: there, every test must run.
#[track_caller]
pub fn skip(reason: impl Display) {
    let in_ci = std::env::var_os("CI").is_some_and(|value| !value.is_empty());
    assert!(!in_ci, "a test cannot be skipped in CI: {reason}");
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    // The harness would capture `eprintln!`, and the test would appear to have passed.
    writeln!(std::io::stderr(), "skipped: {test}: {reason}").ok();
}

/// The program under test: `CSTORE_UNDER_TEST` if that is set, and otherwise built by Cargo in the
/// profile of the running executable.
pub fn cstore() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| std::env::var_os("CSTORE_UNDER_TEST").map_or_else(build, PathBuf::from))
}

fn build() -> PathBuf {
    let mut profile = std::env::current_exe().expect("an executable has a path");
    profile.pop();
    if profile.ends_with("deps") {
        profile.pop();
    }
    let target = profile.parent().expect("profiles are in target/");
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--quiet", "--target-dir"]).arg(target);
    if profile.ends_with("release") {
        cargo.args(["--release", "--package", "cstore"]);
    } else {
        // Building an integration test of `cstore` builds the program too, with the dependency
        // features of `cargo test --workspace`. `--package cstore` selects other features, and
        // would compile every crate a second time.
        cargo.args(["--workspace", "--test", "command_line"]);
    }
    // Cargo sets these for the running test; build scripts that watch them would run again.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    let status = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).status();
    assert!(status.expect("cargo runs").success(), "cstore builds");
    profile.join("cstore")
}
