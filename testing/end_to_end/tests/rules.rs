//! The rules of the workspace that a program can check: who may use whom, how long files may be, what deterministic crates
//! must not touch, and that every third-party dependency says why it is there.

mod allowed_dependencies;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use allowed_dependencies::{MAY_USE, THIRD_PARTY};

const DETERMINISTIC: &[&str] = &[
    "splitmix",
    "consensus",
    "document",
    "geometry",
    "query_language",
    "state_machine",
    "query",
    "writes",
    "legacy_writes",
    "vector_index",
    "vector_search",
    "search_syntax",
    "text_analysis",
    "text_search",
];
/// What a deterministic crate must not name outside its tests.
const BANNED: &[&str] = &[
    "std::time::",
    "SystemTime",
    "Instant::now",
    "std::thread",
    "std::fs",
    "std::net",
    "std::env",
    "HashMap",
    "HashSet",
    "rand::",
    "ObjectId::new()",
    "DateTime::now()",
    "async fn",
];
const FILE_LINES_MAX: usize = 700;
const TEST_FILE_LINES_MAX: usize = 1_200;

/// The folders of the product's crates, and of those that only test or measure it.
const FOLDERS: [&str; 2] = ["crates", "testing"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn crate_dir(name: &str) -> PathBuf {
    let mut places = FOLDERS.iter().map(|it| root().join(it).join(name));
    places.find(|it| it.exists()).expect("the crate exists")
}

fn crates() -> Vec<String> {
    let listed = |folder| std::fs::read_dir(root().join(folder)).expect("readable");
    let paths = FOLDERS.into_iter().flat_map(listed);
    paths
        .map(|entry| entry.expect("readable").path())
        .filter(|path| path.join("Cargo.toml").exists())
        .map(|path| path.file_name().expect("named").display().to_string())
        .collect()
}

fn all_sources() -> Vec<PathBuf> {
    let mut files = Vec::new();
    for folder in FOLDERS {
        sources(&root().join(folder), &mut files);
    }
    files
}

/// Names under `[dependencies]` of a crate's manifest.
fn dependencies(name: &str) -> BTreeSet<String> {
    let manifest = std::fs::read_to_string(crate_dir(name).join("Cargo.toml")).expect("readable");
    let mut inside = false;
    let mut found = BTreeSet::new();
    for line in manifest.lines().map(str::trim) {
        if line.starts_with('[') {
            inside = line == "[dependencies]";
        } else if inside && !line.is_empty() && !line.starts_with('#') {
            let end = line
                .find(|c: char| !(c.is_alphanumeric() || c == '_' || c == '-'))
                .unwrap_or(line.len());
            found.insert(line[..end].to_owned());
        }
    }
    found
}

fn sources(directory: &Path, found: &mut Vec<PathBuf>) {
    let Ok(entries) = std::fs::read_dir(directory) else {
        return;
    };
    for path in entries.map(|entry| entry.expect("readable").path()) {
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

fn is_test(path: &Path) -> bool {
    let text = path.strip_prefix(root()).unwrap_or(path).to_string_lossy();
    text.contains("/tests/") || text.ends_with("tests.rs") || text.contains("/tests_")
}

#[test]
fn arrows_between_crates_go_down_only() {
    let known: BTreeMap<&str, &[&str]> = MAY_USE.iter().copied().collect();
    let ours: BTreeSet<String> = crates().into_iter().collect();
    for name in &ours {
        let allowed = known
            .get(name.as_str())
            .unwrap_or_else(|| panic!("{name}: say in this table what it may use"));
        for used in dependencies(name).intersection(&ours) {
            assert!(
                allowed.contains(&used.as_str()),
                "{name} must not use {used}"
            );
        }
    }
}

#[test]
fn deterministic_crates_bring_in_nothing_more() {
    let ours: BTreeSet<String> = crates().into_iter().collect();
    for (name, allowed) in THIRD_PARTY {
        for used in dependencies(name).difference(&ours) {
            assert!(
                allowed.contains(&used.as_str()),
                "{name} must not use the third-party crate {used}"
            );
        }
    }
}

#[test]
fn deterministic_crates_touch_no_clock_no_chance_no_machine() {
    for name in DETERMINISTIC {
        let mut files = Vec::new();
        sources(&crate_dir(name).join("src"), &mut files);
        assert!(!files.is_empty(), "{name} has sources");
        for path in files.iter().filter(|path| !is_test(path)) {
            let text = std::fs::read_to_string(path).expect("readable");
            let code = text
                .lines()
                .enumerate()
                .filter(|(_, line)| !line.trim_start().starts_with("//"));
            for (number, line) in code {
                for banned in BANNED {
                    let named = line.match_indices(banned).any(|(at, _)| {
                        let before = line[..at].chars().next_back();
                        !before.is_some_and(|before| before.is_alphanumeric() || before == '_')
                    });
                    assert!(!named, "{}:{}: {banned}", path.display(), number + 1);
                }
            }
        }
    }
}

/// Otherwise the query language would be part of the log format again.
#[test]
fn only_the_frozen_part_of_apply_knows_the_query_language() {
    let apply = crate_dir("state_machine").join("src/apply");
    let mut files = Vec::new();
    sources(&apply, &mut files);
    files.retain(|path| !path.starts_with(apply.join("legacy")));
    assert!(files.contains(&apply.join("results.rs")));
    for path in files {
        let text = std::fs::read_to_string(&path).expect("readable");
        for name in ["query_language", "document_rules"] {
            assert!(!text.contains(name), "{} names {name}", path.display());
        }
    }
}

/// Other code works on the parsed filter or plan, or on the typed views of `syntax`. It may
/// write a query, but not read one.
#[test]
#[rustfmt::skip]
fn only_parsers_recognize_operators_and_stages() {
    const NAMES: &[&str] = &[
        "and", "or", "nor", "not", "expr", "eq", "ne", "gt", "gte", "lt", "lte", "in", "nin", "all", "exists", "elemMatch", "match", "sort",
        "limit", "skip", "project", "unset", "group", "unwind", "lookup", "graphLookup", "unionWith", "facet", "documents", "out", "merge",
    ];
    const READERS: &[&str] = &["query", "query_statistics", "writes", "search", "database", "server", "collection_store"];
    // These parse the stages that write, those of a change stream, and `currentOp`'s options.
    const PARSERS: &[&str] = &["src/pipeline_output", "src/change_streams/stream.rs", "commands/current_op.rs"];
    const WRITERS: &[&str] = &["cstr!(", "append(", " field(", "(field(", "single(", "open_document("];
    let (mut files, mut found) = (Vec::new(), Vec::new());
    READERS.iter().for_each(|name| sources(&crate_dir(name).join("src"), &mut files));
    files.retain(|path| !is_test(path) && !PARSERS.iter().any(|it| path.to_string_lossy().contains(it)));
    for path in files {
        let text = std::fs::read_to_string(&path).expect("readable");
        let code = text.split("#[cfg(test)]\nmod tests {").next().expect("there is a first part");
        for literal in NAMES.iter().map(|name| format!("\"${name}\"")) {
            let is_read = |at: usize| !code[at + literal.len()..].starts_with(':') && !WRITERS.iter().any(|it| code[..at].ends_with(it));
            if code.match_indices(&literal).any(|(at, _)| is_read(at)) {
                found.push(format!("{}: {literal}", path.display()));
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

/// What differs below feature level 9 belongs in `legacy_writes`.
#[test]
fn writes_have_one_home_that_knows_no_old_edition() {
    assert!(!crate_dir("query").join("src/write").exists());
    assert!(!crate_dir("state_machine").join("src/evaluation").exists());
    let mut files = Vec::new();
    sources(&crate_dir("writes").join("src"), &mut files);
    assert!(!files.is_empty());
    for path in files {
        let text = std::fs::read_to_string(&path).expect("readable");
        let text = text.replace("Edition::CURRENT", "").to_lowercase();
        for name in [
            "legacy",
            "frozen",
            "edition::",
            "feature level",
            "feature_level",
            "writecommand",
        ] {
            assert!(!text.contains(name), "{} names {name}", path.display());
        }
    }
}

#[test]
fn feature_levels_stand_in_one_table() {
    let mut files = Vec::new();
    sources(&root().join("crates"), &mut files);
    files.retain(|path| {
        std::fs::read_to_string(path)
            .expect("readable")
            .contains("const FEATURE_LEVEL")
    });
    assert_eq!(
        files,
        [crate_dir("state_machine").join("src/feature_level.rs")]
    );
}

/// Methods of `f64` and `f32` whose results differ between platforms or Rust versions.
const PLATFORM_MATH: &str = "acos acosh asin asinh atan atan2 atanh cbrt cos cosh exp exp2 exp_m1 hypot \
    ln ln_1p log log10 log2 powf powi sin sin_cos sinh tan tanh to_degrees to_radians";

#[test]
fn deterministic_crates_do_not_use_the_platform_math_library() {
    let mut files = Vec::new();
    // `consensus` has no floating-point numbers, and its `log()` is the Raft log.
    for name in DETERMINISTIC.iter().filter(|name| **name != "consensus") {
        sources(&crate_dir(name).join("src"), &mut files);
    }
    for path in files.iter().filter(|path| !is_test(path)) {
        let text = std::fs::read_to_string(path).expect("readable");
        for method in PLATFORM_MATH.split_whitespace() {
            for call in [
                format!(".{method}("),
                format!("f64::{method}"),
                format!("f32::{method}"),
            ] {
                assert!(
                    !text.contains(&call),
                    "{}: {call} depends on the platform; use query_language's `Math`",
                    path.display()
                );
            }
        }
    }
}

/// Crates whose files may hardly know each other in circles, and how many files may stand in one.
const LAYERED: &[&str] = &["document", "query_language", "query"];
const CIRCLE_FILES_MAX: usize = 5;

/// The module that a file holds: `[filter, operators]` for `filter/operators/mod.rs`.
fn module_of(path: &Path, source: &Path) -> Vec<String> {
    let inside = path.strip_prefix(source).expect("a source file");
    let names = inside.with_extension("");
    let names = names.iter().map(|name| name.to_string_lossy().into_owned());
    names
        .filter(|name| name != "mod" && name != "lib")
        .collect()
}

/// Reads the paths of `a::{b, c::d}` at the start of `text`; returns what follows.
fn read_paths<'t>(text: &'t str, before: &[&'t str], found: &mut Vec<Vec<&'t str>>) -> &'t str {
    let mut path = before.to_vec();
    let mut rest = text.trim_start();
    loop {
        if let Some(mut list) = rest.strip_prefix('{') {
            while !list.trim_start().starts_with('}') {
                list = read_paths(list, &path, found).trim_start();
                list = list.strip_prefix(',').unwrap_or(list);
            }
            return &list.trim_start()[1..];
        }
        let is_name = |c: char| c.is_alphanumeric() || c == '_' || c == '*';
        let end = rest.find(|c| !is_name(c)).unwrap_or(rest.len());
        path.push(&rest[..end]);
        match rest[end..].strip_prefix("::") {
            Some(next) => rest = next,
            None => {
                found.push(path);
                return &rest[end..];
            }
        }
    }
}

/// The modules that a file names. What the crate's face offers is no file of its own: it is named where it stands.
fn modules_named(
    module: &[String],
    modules: &BTreeMap<Vec<String>, String>,
) -> BTreeSet<Vec<String>> {
    let code = modules[module].split("#[cfg(test)]\nmod tests {").next();
    let code = code.expect("there is a first part");
    let children = modules
        .keys()
        .filter(|other| other.split_last().is_some_and(|(_, above)| above == module));
    let beginnings = children.filter_map(|child| child.last().map(String::as_str));
    let mut paths = Vec::new();
    for beginning in beginnings.chain(["crate", "super"]) {
        for (at, _) in code.match_indices(&format!("{beginning}::")) {
            let before = code[..at].chars().next_back();
            if !before.is_some_and(|c| c.is_alphanumeric() || matches!(c, '_' | ':' | '.')) {
                read_paths(&code[at..], &[], &mut paths);
            }
        }
    }
    let named = paths.into_iter().map(|path| {
        let mut base = match path[0] {
            "crate" => Vec::new(),
            _ => module.to_vec(),
        };
        for name in path.into_iter().filter(|name| *name != "crate") {
            if name == "super" {
                base.pop();
                continue;
            }
            base.push(name.to_owned());
            if !modules.contains_key(&base) {
                base.pop();
                break;
            }
        }
        base
    });
    named
        .filter(|other| !other.is_empty() && other != module)
        .collect()
}

type Imports = BTreeMap<Vec<String>, BTreeSet<Vec<String>>>;

/// The modules that each file of a crate names, tests aside.
fn imports(name: &str) -> Imports {
    let source = crate_dir(name).join("src");
    let mut files = Vec::new();
    sources(&source, &mut files);
    files.retain(|path| !is_test(path) && !path.ends_with("testing.rs"));
    let code = |path: &PathBuf| {
        let text = std::fs::read_to_string(path).expect("readable");
        let lines = text
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"));
        (
            module_of(path, &source),
            lines.collect::<Vec<_>>().join("\n"),
        )
    };
    let modules: BTreeMap<Vec<String>, String> = files.iter().map(code).collect();
    let named = |module: &Vec<String>| (module.clone(), modules_named(module, &modules));
    modules.keys().map(named).collect()
}

/// The largest set of modules that all depend on each other.
fn largest_cycle(imports: &Imports) -> Vec<String> {
    let reached = |from| {
        let (mut reached, mut open) = (BTreeSet::new(), vec![from]);
        while let Some(module) = open.pop() {
            let next = imports.get(module).into_iter().flatten();
            open.extend(next.filter(|next| reached.insert(*next)));
        }
        (from, reached)
    };
    let reached: BTreeMap<_, _> = imports.keys().map(reached).collect();
    let cycles = reached.iter().map(|(module, others)| {
        let returns =
            |other: &&&Vec<String>| reached.get(*other).is_some_and(|it| it.contains(module));
        others
            .iter()
            .filter(returns)
            .map(|other| other.join("::"))
            .collect::<Vec<_>>()
    });
    cycles.max_by_key(Vec::len).unwrap_or_default()
}

#[test]
fn files_know_each_other_one_way() {
    for name in LAYERED {
        let circle = largest_cycle(&imports(name));
        assert!(
            circle.len() <= CIRCLE_FILES_MAX,
            "{name}: these files use each other in a circle: {circle:?}"
        );
    }
}

/// An import counts between the two sibling modules that contain its ends, at whatever depth they
/// are. A module may use the items of its own parent.
fn sibling_imports(name: &str) -> Imports {
    let mut siblings = Imports::new();
    for (from, named) in imports(name) {
        for to in named {
            let common = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
            if let (Some(from), Some(to)) = (from.get(..=common), to.get(..=common)) {
                siblings
                    .entry(from.to_vec())
                    .or_default()
                    .insert(to.to_vec());
            }
        }
    }
    siblings
}

/// Items that are named through the crate's root, such as `crate::Database`, do not count.
#[test]
fn modules_form_no_cycle() {
    for (name, from, to) in [
        ("database", "write_path", "proposals"),
        ("node", "startup", "workers"),
        ("offline_tools", "backup", "disaster_recovery"),
        ("query", "planner", "scan"),
        ("requests", "definitions", "request"),
        ("server", "mongo_wire", "security"),
        ("state_machine", "apply", "catalog"),
        ("writes", "planner", "evaluate"),
    ] {
        let siblings = sibling_imports(name);
        let is_seen = siblings[&vec![from.to_owned()]].contains(&vec![to.to_owned()]);
        assert!(is_seen, "{name}: imports are recognized");
        assert_eq!(largest_cycle(&siblings), [""; 0], "{name}");
    }
}

/// Otherwise the simulator could not reproduce a run.
#[test]
fn the_database_layer_uses_only_its_injected_runtime() {
    let mut files = Vec::new();
    sources(&crate_dir("database").join("src"), &mut files);
    let adapters = [
        "tokio_executor.rs",
        "tokio_executor/hand_off.rs",
        "testing.rs",
    ];
    files.retain(|path| !is_test(path) && !adapters.iter().any(|it| path.ends_with(it)));
    for path in files {
        let text = std::fs::read_to_string(&path).expect("readable");
        let code = text
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .expect("a first part");
        let banned = "Instant::now SystemTime .elapsed() ObjectId::new tokio::time tokio::spawn \
            task::spawn task::block_in_place";
        for banned in banned.split_whitespace() {
            assert!(!code.contains(banned), "{}: {banned}", path.display());
        }
        let (selects, biased) = (code.matches("select!"), code.matches("biased;"));
        assert_eq!(selects.count(), biased.count(), "{}", path.display());
    }
}

/// The other code asks `Database` for what it needs.
#[test]
fn the_server_uses_the_node_only_for_administration_and_diagnostics() {
    let allowed = "admin_http/ diagnostics/ replica_set/ forwarded_output/ server_status/ \
        /repl_set_ /cstore_member.rs /cstore_status.rs /conn_pool_stats.rs /compact.rs /running.rs";
    let mut files = Vec::new();
    sources(&crate_dir("server").join("src"), &mut files);
    for path in files.iter().filter(|path| !is_test(path)) {
        let text = std::fs::read_to_string(path).expect("readable");
        let name = path.to_string_lossy();
        let is_allowed = allowed.split_whitespace().any(|it| name.contains(it));
        let uses_node = text.contains(".node()") || text.contains("diagnostics.node");
        assert!(is_allowed || !uses_node, "{name} uses the node");
    }
}

#[test]
fn files_hold_one_thought() {
    let files = all_sources();
    for path in files {
        let lines = std::fs::read_to_string(&path)
            .expect("readable")
            .lines()
            .count();
        let limit = if is_test(&path) {
            TEST_FILE_LINES_MAX
        } else {
            FILE_LINES_MAX
        };
        assert!(
            lines <= limit,
            "{} has {lines} lines, more than {limit}",
            path.display()
        );
    }
}

#[test]
fn files_open_with_their_contract() {
    let files = all_sources();
    for path in files.iter().filter(|path| !is_test(path)) {
        let text = std::fs::read_to_string(path).expect("readable");
        assert!(
            text.starts_with("//!"),
            "{} does not say what it promises",
            path.display()
        );
    }
}

#[test]
fn unsafe_code_is_forbidden() {
    let exempt = ["platform", "shell_shortcuts"];
    for name in crates()
        .iter()
        .filter(|name| !exempt.contains(&name.as_str()))
    {
        for root in ["src/lib.rs", "src/main.rs"] {
            let path = crate_dir(name).join(root);
            if let Ok(text) = std::fs::read_to_string(&path) {
                assert!(
                    text.contains("#![forbid(unsafe_code)]"),
                    "{}",
                    path.display()
                );
            }
        }
    }
}

#[test]
fn every_dependency_says_why_it_is_there() {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).expect("readable");
    let section = manifest
        .split("[workspace.dependencies]")
        .nth(1)
        .expect("the section")
        .split("\n[")
        .next()
        .expect("text");
    let mut explained = false;
    for line in section.lines().map(str::trim) {
        if line.starts_with('#') {
            explained = true;
        } else if line.is_empty() {
            explained = false;
        } else if !line.contains("path =") {
            assert!(explained, "say why this dependency is there: {line}");
        }
    }
}

/// With `autotests = false`, Cargo silently ignores a test file that nothing lists.
#[test]
fn every_test_file_is_compiled() {
    for name in crates() {
        let root = crate_dir(&name);
        let Ok(main) = std::fs::read_to_string(root.join("tests/main.rs")) else {
            continue;
        };
        let manifest = std::fs::read_to_string(root.join("Cargo.toml")).expect("readable");
        for entry in std::fs::read_dir(root.join("tests")).expect("readable") {
            let path = entry.expect("readable").path();
            if path.extension().is_some_and(|it| it == "rs") || path.join("mod.rs").exists() {
                let module = path.file_stem().expect("a name").to_string_lossy();
                assert!(
                    main.contains(&format!("mod {module};"))
                        || manifest.contains(&format!("name = \"{module}\"")),
                    "{name}: add `mod {module};` to tests/main.rs"
                );
            }
        }
    }
}

/// Empty test executables and doctest passes cost time, so manifests turn them off. Cargo then
/// silently ignores a test that is added later.
#[test]
fn no_manifest_turns_off_an_existing_test() {
    for name in crates() {
        let root = crate_dir(&name);
        let manifest = std::fs::read_to_string(root.join("Cargo.toml")).expect("readable");
        let mut files = Vec::new();
        sources(&root.join("src"), &mut files);
        for file in files {
            let text = std::fs::read_to_string(&file).expect("readable");
            let fences = text.lines().filter_map(|line| {
                let (comment, language) = line.split_once("```")?;
                ["///", "//!"].contains(&comment.trim()).then_some(language)
            });
            let has_doctest = fences.step_by(2).any(|it| !["text", "sh"].contains(&it));
            let has_test = text.contains("#[test]") || text.contains("#[tokio::test");
            for (key, exists) in [("doctest", has_doctest), ("test", has_test)] {
                assert!(
                    !(exists && manifest.contains(&format!("\n{key} = false"))),
                    "{}: remove `{key} = false` from the manifest",
                    file.display()
                );
            }
        }
    }
}
