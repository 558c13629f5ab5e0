//! The server log's formats, levels and retained lines.

use super::*;

fn log_with(format: LogFormat, options: &[&str]) -> (Arc<ProgramLog>, Arc<Mutex<Vec<String>>>) {
    let written: Arc<Mutex<Vec<String>>> = Arc::default();
    let to = written.clone();
    let options: Vec<LevelOption> = options
        .iter()
        .map(|option| option.parse().expect("sound"))
        .collect();
    let write = move |_, line: &str| to.lock().push(line.to_owned());
    (
        ProgramLog::new(format, Levels::of(&options), write),
        written,
    )
}

fn election() -> Notice {
    Notice::new(Severity::Info, Part::Election, "member 2 leads\nin term 5")
        .with("term", 5_u64)
        .with("cause", "a \"word\"")
}

#[test]
fn a_line_of_text_is_one_line() {
    let (log, written) = log_with(LogFormat::Text, &[]);
    log.notices().tell(&election());
    let line = written.lock()[0].clone();
    let (time, rest) = line.split_once(' ').expect("a time first");
    assert_eq!(time.len(), "2026-01-01T00:00:00.000Z".len(), "{line}");
    assert_eq!(rest, "I  ELECTION member 2 leads in term 5");
}

#[test]
fn a_line_of_json_has_mongodbs_fields() {
    let (log, written) = log_with(LogFormat::Json, &[]);
    log.notices().tell(&election());
    let line: serde_json::Value = serde_json::from_str(&written.lock()[0]).expect("JSON");
    assert!(line["t"]["$date"].is_string(), "{line}");
    assert_eq!((&line["s"], &line["c"]), (&"I".into(), &"ELECTION".into()));
    assert_eq!(line["attr"]["term"], 5);
    assert_eq!(line["attr"]["cause"], "a \"word\"");
}

#[test]
fn a_component_uses_its_own_level_or_inherits_one() {
    let written = |options: &[&str]| {
        let (log, written) = log_with(LogFormat::Text, options);
        let notices = log.notices();
        for part in [Part::Election, Part::Replication, Part::Network] {
            for severity in [Severity::Warning, Severity::Info, Severity::Debug] {
                notices.tell(&Notice::new(severity, part, ""));
            }
        }
        written.lock().len()
    };
    assert_eq!(written(&[]), 6);
    assert_eq!(written(&["debug"]), 9);
    assert_eq!(written(&["error"]), 0);
    assert_eq!(written(&["warning", "network=1"]), 5);
    // Election inherits the level of replication, unless it has its own.
    assert_eq!(written(&["replication=debug"]), 8);
    assert_eq!(written(&["replication=debug", "election=error"]), 5);
}

#[test]
fn an_unknown_level_or_component_is_named_in_the_error() {
    let said = |text: &str| text.parse::<LevelOption>().expect_err("wrong").to_string();
    assert!(said("loud").starts_with("unknown log level \"loud\"; expected error"));
    assert!(said("6").starts_with("unknown log level \"6\""));
    assert!(said("disk=debug").starts_with("unknown log component \"disk\""));
}

#[test]
fn the_latest_lines_are_kept_and_cluster_events_outlive_them() {
    let (log, _) = log_with(LogFormat::Text, &[]);
    let notices = log.notices();
    notices.warn(Part::Storage, "at the start");
    log.started();
    notices.warn(Part::Network, "later");
    notices.tell(&election());
    for _ in 0..LINES_MAX {
        notices.say(Part::Command, "é".repeat(LINE_BYTES_MAX));
    }
    let (lines, total) = log.latest();
    assert_eq!((lines.len(), total), (LINES_MAX, 3 + LINES_MAX as i64));
    assert!(lines.iter().all(|line| line.len() <= LINE_BYTES_MAX));
    assert_eq!(log.start_warnings().len(), 1);
    let happened = log.happenings();
    let happened: Vec<&str> = happened
        .iter()
        .map(|it| it.notice.sentence.as_str())
        .collect();
    assert_eq!(happened, ["at the start", "member 2 leads\nin term 5"]);
}
