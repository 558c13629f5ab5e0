//! Prepares the data of the supplemented collations, which would otherwise delay the first query that
//! uses one.

mod ideographs;
mod orders;
mod rules;

use std::path::PathBuf;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build");
    let output = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets it"));
    let mut source = String::new();
    let mut define = |name: &str, lines: &[&'static str], ranks: &str| {
        let rules = rules::compile(lines);
        source += &format!(
            "static {name}: Changes = \
             Changes {{ name: {name:?}, {rules}, ideograph_ranks: {ranks} }};\n"
        );
    };
    for (name, lines) in orders::all() {
        define(name, &lines, "&[]");
    }
    for (name, ranks) in [
        ("BIG5_ORDER", ideographs::in_big5()),
        ("GB2312_ORDER", ideographs::in_gb2312()),
    ] {
        fs::write(output.join(name), ranks)?;
        define(name, &[], &format!("include_bytes!({name:?})"));
    }
    fs::write(output.join("changes.rs"), source)
}
