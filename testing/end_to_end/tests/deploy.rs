//! What stands under `deploy/` fits the program: dashboards and alerts name metrics that there are, and packages and images
//! have its version.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use yaml_rust2::YamlLoader;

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

#[test]
fn dashboards_and_alerts_name_metrics_that_there_are() {
    let reference = read("docs/metrics.md");
    let known = metrics_in(&reference);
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

/// With `Parallel`, a rolling update deletes the last pod even if another is down. `OrderedReady`
/// cannot recover from a full outage, because no pod is ready without a majority.
#[test]
fn only_evictions_within_the_disruption_budget_stop_kubernetes_members() {
    let objects = YamlLoader::load_from_str(&read("deploy/kubernetes/2-members.yaml"));
    let objects = objects.expect("valid YAML");
    let spec = |kind| {
        let object = objects.iter().find(|it| it["kind"].as_str() == Some(kind));
        &object.expect(kind)["spec"]
    };
    let (set, budget) = (spec("StatefulSet"), spec("PodDisruptionBudget"));
    assert_eq!(set["podManagementPolicy"].as_str(), Some("Parallel"));
    assert_eq!(set["updateStrategy"]["type"].as_str(), Some("OnDelete"));
    assert_eq!(budget["maxUnavailable"].as_i64(), Some(1));
    assert_eq!(budget["selector"], set["selector"]);
}

/// A stand-in for `kubectl` and `sleep`: pod 0 is down, an eviction follows the budget, and an
/// evicted pod becomes ready during the next pause. Each state is a file named after the pod.
const KUBERNETES: &str = r#"
mkdir old down && touch old/cstore-0 old/cstore-1 old/cstore-2 down/cstore-0
others() { echo $((3 - $(ls "$1" | wc -l))); }
kubectl() {
    case "$1 $2" in
    "get poddisruptionbudget") ;;
    "get statefulset") echo "db,2,2,new,3,$(others old),$(others down)" ;;
    "get pods") ls -r old ;;
    "create --raw")
        pod=${3#/api/v1/namespaces/db/pods/} && pod=${pod%/eviction}
        grep -q "\"name\": \"$pod\"" && [ -z "$(ls down | grep -v "$pod")" ] &&
            rm "old/$pod" && touch "down/$pod" ;;
    *) exit 9 ;;
    esac
}
sleep() {
    for pod in $(ls down); do [ -e "old/$pod" ] || rm "down/$pod"; done
    [ $((pauses = ${pauses:-0} + 1)) -lt 9 ] || exit 9
}
"#;

#[test]
fn a_rollout_replaces_the_pod_that_is_down_before_any_other() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let script = KUBERNETES.to_owned() + &read("deploy/kubernetes/roll.sh");
    let mut shell = Command::new("sh");
    let output = shell.args(["-c", &script]).current_dir(&directory).output();
    let output = output.expect("sh runs");
    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8_lossy(&output.stdout);
    let evicted = printed.lines().filter_map(|it| it.strip_prefix("evicted "));
    assert_eq!(
        evicted.collect::<Vec<_>>(),
        ["cstore-0", "cstore-2", "cstore-1"]
    );
    assert!(printed.ends_with("all 3 members are ready at revision new\n"));
}
