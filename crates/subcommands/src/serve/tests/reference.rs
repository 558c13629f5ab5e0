//! Generates `docs/reference/settings.md` from the flags of `serve`. `CSTORE_ACCEPT=1` rewrites the
//! page.

use std::path::Path;

use clap::{Arg, Args, Command};

use super::super::options::ServeOptions;

const INTRODUCTION: &str = "\
# Settings

<!-- Generated from crates/subcommands/src/serve/options.rs: CSTORE_ACCEPT=1 cargo test -p subcommands --lib reference -->

The flags of `cstore serve`, with their keys in the configuration file and their environment variables.
[Configuration](../operations/configuration.md) explains which takes precedence.
";

fn row(flag: &Arg) -> String {
    let help = flag.get_long_help().or(flag.get_help());
    let help = help.expect("every flag has help").to_string();
    let mut help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    let id = flag.get_id().as_str();
    let mut keys = Vec::new();
    if id != "config" {
        keys.push(format!("`{id}`"));
    }
    let variable = format!("CSTORE_{}", id.to_uppercase());
    if help.contains(&variable) {
        keys.push(format!("`${variable}`"));
    }
    let default = flag.get_default_values().first();
    let mut default = default.map_or(String::new(), |it| format!("`{}`", it.display()));
    // A default that depends on the machine or on other flags is described in the help.
    if let Some((before, rest)) = help.split_once(" [default: ") {
        let (described, after) = rest.split_once(']').expect("a closing bracket");
        (default, help) = (described.to_owned(), format!("{before}{after}"));
    }
    let mut usage = format!("--{}", flag.get_long().expect("a long name"));
    if flag.get_action().takes_values() {
        usage += &format!(" {}", flag.get_value_names().expect("a value name")[0]);
        for value in flag.get_possible_values() {
            let meaning = value.get_help().map(|it| format!(": {it}"));
            help += &format!(". `{}`{}", value.get_name(), meaning.unwrap_or_default());
        }
    } else {
        default = "off".to_owned();
    }
    let help = help.trim_end_matches('.').replace('<', "\\<");
    let cells = [format!("`{usage}`"), keys.join(", "), default, help + "."];
    format!(
        "| {} |\n",
        cells.map(|it| it.replace('|', "\\|")).join(" | ")
    )
}

fn page() -> String {
    let command = ServeOptions::augment_args(Command::new("serve"));
    let mut sections: Vec<(&str, String)> = Vec::new();
    for flag in command.get_arguments().filter(|flag| !flag.is_hide_set()) {
        let heading = flag.get_help_heading().unwrap_or("General");
        match sections.iter_mut().find(|(name, _)| *name == heading) {
            Some((_, rows)) => *rows += &row(flag),
            None => sections.push((heading, row(flag))),
        }
    }
    let head = "| Flag | Key, variable | Default | Description |\n|---|---|---|---|";
    let mut page = INTRODUCTION.to_owned();
    for (heading, rows) in sections {
        page += &format!("\n## {heading}\n\n{head}\n{rows}");
    }
    page
}

#[test]
fn the_reference_of_settings_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/settings.md");
    if std::env::var_os("CSTORE_ACCEPT").is_some() {
        std::fs::write(&path, page()).expect("writable");
    }
    let is_current = std::fs::read_to_string(&path).is_ok_and(|text| text == page());
    assert!(
        is_current,
        "docs/reference/settings.md is stale; run with CSTORE_ACCEPT=1"
    );
}
