//! Links the functions of the common requests next to each other, as `hot_functions.ld` lists them.
//!
//! A request calls hundreds of functions, most of them once, and usually right after a context
//! switch. Scattered over the binary, nearly each of them is on a page of its own, and fetching
//! them costs more than running them. The order changes no behavior, so it is left out wherever it
//! does not apply.

use std::env;
use std::path::PathBuf;
use std::process::{Command, Stdio};

const SCRIPT: &str = "hot_functions.ld";

fn main() {
    println!("cargo::rerun-if-changed={SCRIPT}");
    let is_linux_release =
        variable("CARGO_CFG_TARGET_OS") == "linux" && variable("PROFILE") == "release";
    // A profile-guided build groups its functions by its own profile.
    let has_profile = variable("CARGO_ENCODED_RUSTFLAGS").contains("profile-use");
    if !is_linux_release || has_profile {
        return;
    }
    let script = PathBuf::from(variable("CARGO_MANIFEST_DIR")).join(SCRIPT);
    let argument = format!("-T{}", script.display());
    if linker_accepts(&argument) {
        println!("cargo::rustc-link-arg-bins={argument}");
    } else {
        println!("cargo::warning=the linker rejects {SCRIPT}; requests will take more CPU time");
    }
}

/// Links an empty program. GNU ld and LLD support the script's `INSERT`, but other linkers do not.
fn linker_accepts(argument: &str) -> bool {
    let directory = PathBuf::from(variable("OUT_DIR"));
    let source = directory.join("empty.rs");
    if std::fs::write(&source, "fn main() {}").is_err() {
        return false;
    }
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.arg(source).arg("--out-dir").arg(directory);
    rustc.args(["--target", &variable("TARGET")]);
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={linker}"));
    }
    rustc.arg(format!("-Clink-arg={argument}"));
    rustc.args(variable("CARGO_ENCODED_RUSTFLAGS").split_terminator('\x1f'));
    let status = rustc.stdout(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}
