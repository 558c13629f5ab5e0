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
    let reference = read("docs/reference/metrics.md");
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
fn no_alert_or_dashboard_query_mixes_clusters() {
    let alerts =
        YamlLoader::load_from_str(&read("deploy/monitoring/alerts.yaml")).expect("valid YAML");
    for rule in alerts[0]["groups"][0]["rules"].as_vec().expect("rules") {
        let query = rule["expr"].as_str().expect("a query");
        let words = query.split([' ', '(']);
        let groupings =
            words.filter(|word| ["sum", "min", "max", "avg", "count", "on"].contains(word));
        assert_eq!(
            groupings.count(),
            query.matches("(cluster, namespace, job").count(),
            "{query}"
        );
    }
    let dashboard = read("deploy/monitoring/grafana.json");
    let scope = r#"{job=\"$job\", namespace=\"$namespace\", cluster=\"$cluster\""#;
    assert!(dashboard.contains(scope));
    for query in dashboard.lines().filter(|line| line.contains("\"expr\"")) {
        let selectors = query.matches("cstore_").count() + query.matches("up{").count();
        assert_eq!(selectors, query.matches(scope).count(), "{query}");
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
        "container/compose-migrate.yaml",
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
    assert!(budget["unhealthyPodEvictionPolicy"].is_badvalue());
    assert_eq!(budget["selector"], set["selector"]);
}

/// A stand-in for `kubectl` and `sleep`. The servers of the pods `$DOWN` are in the state `$SERVER`,
/// an eviction follows the budget, and a replaced pod becomes ready during the next pause. Each
/// state is a file named after the pod. The pods `$OLD` are outdated. The pod `$WITNESS`, if any,
/// is the third one, and has a StatefulSet and a revision of its own.
const KUBERNETES: &str = r#"
mkdir old down && (cd old && touch ${OLD:-0 1 2}) && (cd down && touch ${DOWN-0} .)
pauses=0
others() { echo $((3 - $(ls "$1" | wc -l))); }
lacks() { [ -e "$1" ] && echo 0 || echo 1; }
describe() {
    if [ -z "${WITNESS:-}" ]; then
        [ "$1" != cstore ] || echo "db,2,2,new,3,$(others old),$(others down),${CLAIMS-data},${DIAGNOSTIC:-}"
    elif [ "$1" = cstore ]; then
        echo "db,2,2,new,2,$(($(lacks old/0) + $(lacks old/1))),$(($(lacks down/0) + $(lacks down/1))),data,"
    else
        echo "db,5,5,newer,1,$(lacks "old/$WITNESS"),$(lacks "down/$WITNESS"),data,"
    fi
}
kubectl() {
    case "$1 $2" in
    "get poddisruptionbudget") ;;
    "get statefulset") describe "$3" ;;
    "get pods")
        for pod in ${WITNESS:-2} 1 0; do
            [ "$pod" = "${WITNESS:-}" ] && new=newer || new=new
            [ -e "down/$pod" ] && server=${SERVER:-down} || server=ready
            [ -e "old/$pod" ] && echo "$pod old $server" || echo "$pod $new $server ${STOPPED:-}"
        done ;;
    "create --raw")
        pod=${3#/api/v1/namespaces/db/pods/} && pod=${pod%/eviction}
        grep -q "\"name\": \"$pod\"" && [ -z "$(ls down | grep -v "$pod")" ] &&
            rm "old/$pod" && touch "down/$pod" || { echo "${REFUSAL:-TooManyRequests}"; false; } ;;
    "delete pod") rm "old/$3" && echo "deleted $3 after $pauses pauses" ;;
    *) exit 9 ;;
    esac
}
sleep() {
    for pod in $(ls down); do [ -e "old/$pod" ] || rm "down/$pod"; done
    [ $((pauses += 1)) -lt 15 ] || { echo stuck; exit 9; }
}
"#;
const DONE: &str = "all 3 members are ready at revision new";

/// Runs `roll.sh` after the shell assignments `variables`. Returns its output without the progress.
fn roll(variables: &str) -> Vec<String> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let roll = read("deploy/kubernetes/roll.sh");
    let script = format!("exec 2>&1; {variables}{KUBERNETES}{roll}");
    let mut shell = Command::new("sh");
    let output = shell.args(["-c", &script]).current_dir(&directory).output();
    let output = output.expect("sh runs");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.success(), printed.contains(DONE), "{printed}");
    let lines = printed.lines().filter(|it| !it.starts_with("waiting"));
    lines.map(str::to_owned).collect()
}

#[test]
fn a_rollout_replaces_the_pod_that_is_down_before_any_other() {
    let printed = roll("STOPPED='1:Error 0:PodInitializing'");
    assert_eq!(printed, ["evicted 0", "evicted 2", "evicted 1", DONE]);
}

#[test]
fn a_rollout_includes_the_witness_of_the_chart() {
    let with_witness = |variables| roll(&format!("WITNESS=cstore-arbiter-0; {variables}"));
    let evicted = "evicted cstore-arbiter-0";
    let all = with_witness("OLD=\"0 1 $WITNESS\"");
    assert_eq!(all, ["evicted 0", evicted, "evicted 1", DONE]);
    assert_eq!(with_witness("OLD=$WITNESS DOWN="), [evicted, DONE]);
    assert_eq!(with_witness("OLD=1 DOWN="), ["evicted 1", DONE]);
    let broken = with_witness("OLD='0 1' DOWN=$WITNESS STOPPED=0:ImagePullBackOff");
    assert_eq!(broken.len(), 1, "{broken:?}");
    assert!(broken[0].starts_with("cstore-arbiter-0 does not start"));
}

#[test]
fn a_rollout_deletes_only_pods_that_the_quorum_cannot_depend_on() {
    let deleted = |pod, pauses| format!("deleted {pod} after {pauses} pauses");
    let crashed = roll("DOWN='0 1'");
    assert_eq!(crashed, [&deleted(1, 0), &deleted(0, 0), "evicted 2", DONE]);
    let leaderless = roll("DOWN='0 1 2' SERVER=unready");
    assert_eq!(leaderless[..3], [2, 1, 0].map(|pod| deleted(pod, 12)));
    // The ready member has a quorum, so one of the others votes.
    assert_eq!(roll("DOWN='0 1' SERVER=unready"), ["stuck"]);
}

#[test]
fn a_rollout_that_would_do_harm_replaces_no_pod() {
    for (variables, reason) in [
        ("OLD='1 2' STOPPED=0:ImagePullBackOff", "0 does not start"),
        ("OLD=1 STOPPED=0:CreateContainerConfigError", "ConfigError"),
        ("CLAIMS=", "no volume claim"),
        ("CLAIMS= DOWN='0 1 2' SERVER=unready", "no volume claim"),
        ("DIAGNOSTIC=true", "diagnostic mode"),
    ] {
        let printed = roll(&format!("DOWN='0 1' {variables}"));
        assert_eq!(printed.len(), 1, "{printed:?}");
        assert!(printed[0].contains(reason), "{printed:?}");
    }
}

#[test]
fn a_rollout_that_cannot_finish_fails_with_the_reason() {
    for (variables, reason) in [
        ("STOPPED=10:Error", "0 does not start (Error)"),
        ("STOPPED=0:ImagePullBackOff", "(ImagePullBackOff)"),
        ("REFUSAL=Forbidden", "cannot evict 1: Forbidden"),
    ] {
        let printed = roll(variables);
        let last = printed.last().expect("an error");
        assert!(last.contains(reason), "{printed:?}");
    }
}
