//! Checks that this version accepts the options in the files under `deploy/`.

use super::super::options::ServeOptions;
use super::*;

fn shipped(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy");
    std::fs::read_to_string(root.join(path)).expect(path)
}

/// The commented-out settings of a configuration file.
fn mentioned(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().filter_map(|line| line.strip_prefix('#'));
    lines.filter(|line| line.starts_with(|first: char| first.is_ascii_lowercase()))
}

#[test]
fn the_shipped_configuration_is_valid_with_all_settings_uncommented() {
    let text = shipped("service/cstore.toml");
    let settings = started_with(&[], &text).expect("nothing has to be changed");
    assert!(
        settings.contains(r#"data_dir: "/var/lib/cstore/data""#),
        "{settings}"
    );
    let mentioned: Vec<&str> = mentioned(&text).collect();
    assert!(mentioned.len() > 10, "{mentioned:?}");
    let everything = format!("{text}\n{}", mentioned.join("\n"));
    let options: ServeOptions = toml::from_str(&everything).expect("each is known");
    assert!(options.auth && options.join.len() == 3, "{options:?}");
}

/// Each commented-out numeric setting shows its default, so uncommenting it changes nothing.
#[test]
fn commented_out_numeric_settings_equal_the_defaults() {
    let text = shipped("service/cstore.toml");
    let numbers =
        mentioned(&text).filter(|line| line.ends_with(|last: char| last.is_ascii_digit()));
    let numbers = numbers.collect::<Vec<_>>().join("\n");
    assert!(numbers.contains("connections_max"), "{numbers}");
    let options: ServeOptions = toml::from_str(&numbers).expect("each is known");
    let defaults = ServeOptions::default();
    assert_eq!(format!("{options:?}"), format!("{defaults:?}"));
}

#[test]
fn the_flags_in_the_kubernetes_manifest_are_accepted() {
    let members = shipped("kubernetes/2-members.yaml");
    let items = members
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- "));
    let flags = items.filter(|item| item.starts_with("--"));
    let flags = CommandLine::try_parse_from(std::iter::once("serve").chain(flags));
    let options = flags.expect("each is known").flags.options();
    assert_eq!(options.expect("no file").join.len(), 3);
}
