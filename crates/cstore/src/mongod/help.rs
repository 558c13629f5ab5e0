//! The output of `--help`, `--version` and `--outputConfig`.

use bson::{Bson, Document};

use super::own_options;
use super::table::{Argument, Class, ROWS, Row};

const WIDTH: usize = 100;
const FLAG_COLUMN: usize = 34;

/// Tools parse the first line; it and `version` agree with `buildInfo`.
pub(super) fn version() -> String {
    let [major, minor, patch, _] = server::MONGODB_VERSION;
    let version = format!("{major}.{minor}.{patch}");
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

pub(super) fn help() -> String {
    let mut text = "Collection Store (cstore), started with mongod's options.\n\n\
        Usage: mongod [OPTIONS]\n       cstore mongod [OPTIONS]\n\nOptions:\n"
        .to_owned();
    for row in ROWS {
        if let (Class::Mapped(help), Some((_, argument))) = (row.class, row.flags().next()) {
            let value = if argument == Argument::Required {
                " arg"
            } else {
                ""
            };
            let flags = flags(row).collect::<Vec<_>>().join(", ") + value;
            if flags.len() < FLAG_COLUMN && FLAG_COLUMN + help.len() < WIDTH {
                text += &format!("  {flags:FLAG_COLUMN$}{help}\n");
            } else {
                text += &format!("  {flags}\n      {help}\n");
            }
        }
    }
    let of_class = |is_wanted: fn(Class) -> bool| {
        let rows = ROWS.iter().filter(move |row| is_wanted(row.class));
        rows.flat_map(flags)
    };
    text += &paragraph(
        "Options of `cstore serve` (see its --help); also as keys of a `cstore:` section in the\n\
         configuration file, and as environment variables such as CSTORE_INSECURE=1:",
        own_options::OPTIONS
            .iter()
            .map(|it| format!("--{}", it.flag)),
    );
    text += &paragraph(
        "Accepted, without effect:",
        of_class(|it| matches!(it, Class::Satisfied)),
    );
    text += &paragraph(
        "Ignored with a warning:",
        of_class(|it| matches!(it, Class::Ignored)),
    );
    text + "\nOther options are errors, unless they ask for what the server does anyway (--journal).\n"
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

/// Without the `--ssl*` spellings.
fn flags(row: &Row) -> impl Iterator<Item = String> {
    let names = row.flags().map(|(name, _)| name);
    let names = names.filter(|name| !name.starts_with("ssl"));
    names.map(|name| format!("{}{name}", if name.len() == 1 { "-" } else { "--" }))
}

fn paragraph(heading: &str, words: impl Iterator<Item = String>) -> String {
    let mut text = format!("\n{heading}");
    let mut column = WIDTH;
    for word in words {
        if column + 1 + word.len() > WIDTH {
            text += "\n ";
            column = 1;
        }
        text += &format!(" {word}");
        column += 1 + word.len();
    }
    text + "\n"
}
