//! Links the functions of the common requests next to each other, as `hot_functions.ld` lists them.
//!
//! A request calls hundreds of functions, most of them once, and usually right after a context
//! switch. Scattered over the binary, they take hundreds of pages, and so cause cache and TLB
//! misses. The order changes no behavior, so it is left out wherever it does not apply.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs, io};

const SCRIPT: &str = "hot_functions.ld";
/// For a change of the linker that does not rerun this script, as with `mold -run`.
const DISABLE: &str = "CSTORE_NO_FUNCTION_ORDER";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={SCRIPT}");
    println!("cargo::rerun-if-env-changed={DISABLE}");
    let is_linux_release =
        variable("CARGO_CFG_TARGET_OS") == "linux" && variable("PROFILE") == "release";
    // A profile-guided build groups its functions by its own profile.
    let flags = variable("CARGO_ENCODED_RUSTFLAGS");
    let is_profile_guided = flags.contains("profile-use") || flags.contains("profile-generate");
    if !is_linux_release || is_profile_guided || !variable(DISABLE).is_empty() {
        return Ok(());
    }
    // Cargo reuses this script's output after the checkout has moved, so the linker gets a copy.
    let directory = PathBuf::from(variable("OUT_DIR"));
    let script = directory.join(SCRIPT);
    fs::write(&script, fs::read(SCRIPT)?)?;
    let argument = format!("-T{}", script.display());
    if links_empty_program(&directory, &argument)? {
        println!("cargo::rustc-link-arg-bins={argument}");
    } else {
        println!("cargo::warning=cannot link with {SCRIPT}; requests will take more CPU time");
    }
    Ok(())
}

/// GNU ld and LLD accept the script, but gold and mold do not.
fn links_empty_program(directory: &Path, argument: &str) -> io::Result<bool> {
    let source = directory.join("empty.rs");
    fs::write(&source, "fn main() {}")?;
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.arg(source).arg("--out-dir").arg(directory);
    rustc.args(["--cap-lints=allow", "--target", &variable("TARGET")]);
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={linker}"));
    }
    rustc.arg(format!("-Clink-arg={argument}"));
    rustc.args(variable("CARGO_ENCODED_RUSTFLAGS").split_terminator('\x1f'));
    let status = rustc.stdout(Stdio::null()).status();
    Ok(status.is_ok_and(|status| status.success()))
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}
