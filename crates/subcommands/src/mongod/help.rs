//! The output of `--help`, `--version` and `--outputConfig`.

use bson::{Bson, Document};

use super::own_options;
use super::table::{Argument, Class, ROWS};

const FLAG_COLUMN: usize = 28;

/// The output of `--version`. Tools parse its first line, so that line and the `version` field
/// report the same MongoDB version as `buildInfo`.
pub(super) fn version() -> String {
    let version = server::mongodb_version();
    let info = serde_json::json!({
        "version": version,
        "gitVersion": "unknown",
        "product": "Collection Store (cstore), compatible with MongoDB",
        "cstoreVersion": env!("CARGO_PKG_VERSION"),
        "modules": [],
        "environment": { "distarch": std::env::consts::ARCH, "target_arch": std::env::consts::ARCH },
    });
    format!("db version v{version}\nBuild Info: {info:#}\n")
}

/// The output of `--help`. Every flag, even an unsupported one, begins a line: launchers such as
/// mlaunch drop the arguments that the help does not list, and a security option must not be
/// dropped silently.
pub(super) fn help() -> String {
    let mut text = "Collection Store (cstore), started with mongod's options.\n\n\
        Usage: mongod [OPTIONS]\n       cstore mongod [OPTIONS]\n"
        .to_owned();
    text += &section("Options:", |class| match class {
        Class::Mapped(help) => Some(help.to_owned()),
        Class::Satisfied => Some("Accepted; needs no change of behaviour".to_owned()),
        Class::Ignored | Class::Only(..) => None,
    });
    text += "\nOptions of `cstore serve` (see its --help). Each is also a key of the `cstore:` section in\n\
        the configuration file, and an environment variable such as CSTORE_INSECURE:\n";
    for option in own_options::OPTIONS.iter() {
        text += &line(&option.flag, !option.is_switch, "");
    }
    text += &section("Ignored, with a warning:", |class| {
        matches!(class, Class::Ignored).then(String::new)
    });
    text + &section(
        "Errors, unless they ask for what the server does anyway:",
        |class| match class {
            Class::Only(_, reason) => Some(reason.to_owned()),
            _ => None,
        },
    )
}

/// The options as a YAML file.
pub(super) fn yaml(document: &Document, indent: usize) -> String {
    let lines = document.iter().map(|(key, value)| match value {
        Bson::Document(inner) => format!("{:indent$}{key}:\n{}", "", yaml(inner, indent + 2)),
        _ if key == "outputConfig" || key == "config" => String::new(),
        value => format!(
            "{:indent$}{key}: {}\n",
            "",
            value.clone().into_relaxed_extjson()
        ),
    });
    lines.collect()
}

/// A section of the help, with one line per long flag. It lists the options for whose class
/// `describe` returns a text.
fn section(heading: &str, describe: fn(Class) -> Option<String>) -> String {
    let mut text = format!("\n{heading}\n");
    for row in ROWS {
        let Some(mut help) = describe(row.class) else {
            continue;
        };
        for (name, argument) in row.flags().filter(|(name, _)| name.len() > 1) {
            text += &line(name, argument == Argument::Required, &help);
            if matches!(row.class, Class::Mapped(_)) {
                help = format!(
                    "See --{}",
                    row.flags().next().map_or(name, |(first, _)| first)
                );
            }
        }
    }
    text
}

fn line(flag: &str, takes_value: bool, help: &str) -> String {
    let flag = format!("--{flag}{}", if takes_value { " arg" } else { "" });
    format!("  {flag:FLAG_COLUMN$} {help}")
        .trim_end()
        .to_owned()
        + "\n"
}
