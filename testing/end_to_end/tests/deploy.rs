//! What stands under `deploy/` fits the program: dashboards and alerts name metrics that there are, and packages and images
//! have its version.

use std::collections::BTreeSet;
use std::path::Path;

fn read(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    std::fs::read_to_string(root.join(path)).expect(path)
}

/// Words that look like metrics.
fn metrics_in(text: &str) -> BTreeSet<&str> {
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let words = text.split(|letter: char| !is_part(letter));
    words.filter(|word| word.starts_with("cstore_")).collect()
}

/// The metrics that a member always has, and those that depend on its options and stand in the code alone.
fn known() -> BTreeSet<String> {
    let always = read("crates/server/src/mongo_wire/tests/metrics.txt");
    let code = read("crates/server/src/admin_http/metrics.rs");
    let all = [&always, &code]
        .into_iter()
        .flat_map(|text| metrics_in(text));
    all.map(str::to_owned).collect()
}

#[test]
fn dashboards_and_alerts_name_metrics_that_there_are() {
    let known = known();
    for file in ["grafana.json", "alerts.yaml", "alerts_test.yaml"] {
        let text = read(&format!("deploy/monitoring/{file}"));
        let named = metrics_in(&text);
        assert!(named.len() > 10, "{file}: {named:?}");
        for name in named {
            // A histogram has three series.
            let parts = ["_bucket", "_sum", "_count"];
            let whole = parts.iter().find_map(|part| name.strip_suffix(part));
            let is_known = known.contains(name) || whole.is_some_and(|name| known.contains(name));
            assert!(is_known, "{file} asks for {name}, which no member has");
        }
    }
}

#[test]
fn images_have_the_version_of_the_program() {
    let manifest = read("Cargo.toml");
    let version = manifest
        .lines()
        .find_map(|line| line.strip_prefix("version = "));
    let version = version.expect("a version").trim_matches('"');
    for file in [
        "kubernetes/1-founding.yaml",
        "kubernetes/2-members.yaml",
        "container/Containerfile",
        "container/compose.yaml",
        "container/compose-cluster.yaml",
    ] {
        let text = read(&format!("deploy/{file}"));
        let tags: Vec<&str> = text.split("cstore:").skip(1).collect();
        let tags = tags
            .iter()
            .filter(|tag| tag.starts_with(|first: char| first.is_ascii_digit()));
        let tags: Vec<&str> = tags
            .filter_map(|tag| tag.split_whitespace().next())
            .map(|tag| tag.trim_end_matches("-mongo"))
            .collect();
        assert!(!tags.is_empty(), "{file} names no image");
        assert!(tags.iter().all(|tag| *tag == version), "{file}: {tags:?}");
    }
}
