//! `cstore shell` under its three names. `drivers/run.sh` also runs the scripts for mongosh in it, and
//! an interactive session.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use end_to_end::{Cluster, cstore};

const SEPARATOR: &str = "----";

fn shell(name: &str, address: &str) -> Command {
    let mut command = Command::new(cstore());
    command
        .arg0(name)
        .args((name == "cstore").then_some("shell"));
    command.arg(address).env_remove("CSTORE_PASSWORD");
    command
}

/// The exit code, and standard output followed by standard error.
fn run(command: &mut Command, input: &[u8]) -> (i32, String) {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(input).expect("written");
    let output = command.stdin(file.reopen().expect("readable")).output();
    let output = output.expect("the shell runs");
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    let code = output.status.code().expect("no signal");
    (code, text.expect("UTF-8"))
}

/// Runs the lines of a transcript that start with `> `, and compares the other lines with their
/// output. `CSTORE_ACCEPT=1` rewrites it.
async fn check_transcript(name: &str) {
    let cluster = Cluster::start(1).await;
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/shell/{name}.txt"));
    let expected = std::fs::read_to_string(&path).expect("readable");
    let is_input = |line: &&str| line.starts_with("> ");
    let inputs: Vec<&str> = expected.lines().filter(is_input).collect();
    let statements = inputs
        .iter()
        .map(|line| format!("{}\nprint('{SEPARATOR}')\n", &line[2..]));
    let (_, output) = run(
        &mut shell(name, &cluster.uri()),
        statements.collect::<String>().as_bytes(),
    );
    let separator = format!("{SEPARATOR}\n");
    assert_eq!(output.matches(&separator).count(), inputs.len(), "{output}");
    let pairs = inputs.iter().zip(output.split(&separator));
    let actual: String = pairs
        .map(|(input, output)| format!("{input}\n{output}"))
        .collect();
    if std::env::var_os("CSTORE_ACCEPT").is_some() {
        return std::fs::write(&path, actual).expect("written");
    }
    for (actual, expected) in actual.split("\n> ").zip(expected.split("\n> ")) {
        assert_eq!(actual, expected);
    }
    assert_eq!(actual, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_give_the_results_of_mongosh() {
    check_transcript("mongosh").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn under_the_name_mongo_statements_give_the_results_of_the_legacy_shell() {
    check_transcript("mongo").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_store_the_values_that_mongosh_stores() {
    let cluster = Cluster::start(1).await;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("shell/mongosh_values.js");
    let mut command = shell("mongosh", &cluster.uri());
    let outcome = run(command.arg(script).env("TZ", "UTC"), b"");
    assert_eq!(outcome, (0, "all values are as expected\n".to_owned()));
}

#[test]
fn local_times_are_right_around_a_change_to_or_from_daylight_saving_time() {
    let script = "
        const moved = new Date(2024, 2, 9, 5);
        moved.setDate(10);
        const [skipped, repeated] = [new Date('2024-03-10 02:30'), new Date('2024-11-03T01:30')];
        [new Date(2024, 2, 10, 5), moved, skipped, repeated, new Date(2024, 10, 3, 3)]
            .map(it => it.toISOString().slice(11, 16)).join()";
    let mut command = shell("mongosh", "--nodb");
    command.env("TZ", "EST5EDT,M3.2.0,M11.1.0");
    let outcome = run(command.args(["--eval", script]), b"");
    assert_eq!(outcome, (0, "09:00,09:00,07:30,05:30,08:00\n".to_owned()));
}

#[test]
fn local_times_are_right_when_an_offset_lasts_only_four_days() {
    let script = "[9, 12, 15].map(day => new Date(2023, 0, day, 12).getUTCHours()).join()";
    let mut command = shell("mongosh", "--nodb");
    command.env("TZ", "AAA0BBB,J10,J14");
    let outcome = run(command.args(["--eval", script]), b"");
    assert_eq!(outcome, (0, "12,11,12\n".to_owned()));
}

#[test]
fn an_iso_date_can_have_an_offset_without_minutes() {
    let script = "new Date('2024-01-05T10:30:00+01').toISOString()";
    let outcome = run(shell("mongosh", "--nodb").args(["--eval", script]), b"");
    assert_eq!(outcome, (0, "2024-01-05T09:30:00.000Z\n".to_owned()));
}

#[test]
fn a_caught_stack_overflow_does_not_fail_a_later_call() {
    let script =
        "async function f() { await f() }; f().catch(() => {}); Buffer.from('ba').indexOf('a')";
    let outcome = run(shell("mongosh", "--nodb").args(["--eval", script]), b"");
    assert_eq!(outcome, (0, "1\n".to_owned()));
}

#[test]
fn the_legacy_dialect_writes_a_function_as_code_in_extended_json() {
    let script = "EJSON.stringify([function(){}, new Date(NaN)])";
    let outcome = run(
        shell("mongo", "--nodb").args(["--quiet", "--eval", script]),
        b"",
    );
    let expected = r#"[{"$code":"function(){}"},{"$date":"1970-01-01T00:00:00Z"}]"#;
    assert_eq!(outcome, (0, format!("{expected}\n")));
}

#[test]
fn locale_methods_and_the_environment_convert_any_value() {
    let script = "process.env.D = Symbol(); [(0).toLocaleString.call('1234'), 'a'.localeCompare(Symbol())].join(' ')";
    let outcome = run(shell("mongosh", "--nodb").args(["--eval", script]), b"");
    assert_eq!(outcome, (0, "1,234 -1\n".to_owned()));
}

#[test]
fn after_a_script_selects_another_time_zone_only_local_time_fails() {
    let evaluate = |zone: &str, expression: &str| {
        let script = format!("process.env.TZ = '{zone}'; {expression}");
        let mut command = shell("mongosh", "--nodb");
        run(command.env("TZ", "UTC").args(["--eval", &script]), b"")
    };
    let zero = (0, "0\n".to_owned());
    let unset = "process.env.TZ = 'Asia/Tokyo'; delete process.env.TZ; new Date(0).getSeconds() + 0 * new Date(0).getHours()";
    let mut command = shell("mongosh", "--nodb");
    assert_eq!(
        run(command.env_remove("TZ").args(["--eval", unset]), b""),
        zero
    );
    let absolute = "+ISODate('1970-01-01') + +new Date('1970-01-01T01:00+01:00')";
    assert_eq!(evaluate("Asia/Tokyo", absolute), zero);
    for local in [
        "+new Date(1970, 0)",
        "+new Date('1970-01-01 00:00')",
        "new Date(0).getHours()",
        "new Date(0).setDate(1)",
    ] {
        for utc in ["Etc/GMT", "utc", "UTC0", "", "undefined"] {
            assert_eq!(evaluate(utc, local), zero);
        }
        let restored = format!("process.env.TZ = 'UTC'; {local}");
        assert_eq!(evaluate("Asia/Tokyo", &restored), zero);
        let (code, output) = evaluate("Asia/Tokyo", local);
        assert!(code == 1 && output.contains("process.env.TZ"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_codes_follow_the_dialect_and_the_kind_of_input() {
    let cluster = Cluster::start(1).await;
    let directory = tempfile::tempdir().expect("a directory");
    for (name, text) in [
        (
            "a.js",
            &b"\xEF\xBB\xBFuse shop\r\nconst db = db.getSiblingDB(db + '2')\r\nload('b.js')"[..],
        ),
        ("b.js", b"// caf\xE9\nprint(db, path.basename(__filename))"),
        (
            "fails.js",
            b"print(1)\ndb.c.insertOnce({a: db.d.findOne()})\nprint(2)",
        ),
        ("latin.js", b"print(1)\ndb.c.insertOne({a: 'caf\xE9'})"),
    ] {
        std::fs::write(directory.path().join(name), text).expect("written");
    }
    let failing = "db.runCommand({unknown: 1}).code";
    for (name, arguments, input, code, expected) in [
        ("cstore", &["--eval", "1", "--eval", "2"][..], "3", 0, "2\n"),
        (
            "mongosh",
            &["--eval", "a = 1", "--shell"],
            "a + 1",
            0,
            "1\n2\n",
        ),
        (
            "mongosh",
            &["--eval", "passwordPrompt()"],
            "a\r\nb",
            0,
            "a\n",
        ),
        ("mongosh", &[], "process.exitCode = 3", 3, "3\n"),
        (
            "mongosh",
            &["--evl"],
            "",
            1,
            "cstore shell: the option --evl is not supported; did you mean --eval?\n",
        ),
        ("mongosh", &["--eval", "quit(3)"], "", 3, ""),
        (
            "mongosh",
            &["--json", "--eval", "[1]"],
            "",
            0,
            "[\n  {\n    \"$numberInt\": \"1\"\n  }\n]\n",
        ),
        (
            "mongosh",
            &["--eval", "throw 'a'", "b.js"],
            "",
            1,
            "Error: a\n",
        ),
        (
            "mongosh",
            &["--eval", "Promise.reject(Error('a')); 1"],
            "",
            1,
            "1\nError: a\n",
        ),
        (
            "mongosh",
            &["--eval", "new Promise(it => setTimeout(it, 1, 5))"],
            "",
            0,
            "5\n",
        ),
        ("mongosh", &["a.js"], "", 0, "shop2 b.js\n"),
        (
            "mongosh",
            &["fails.js"],
            "",
            1,
            "1\nTypeError: insertOnce is not a function\n    at fails.js:2\n",
        ),
        (
            "mongosh",
            &["latin.js"],
            "",
            1,
            "1\nBSONError: a string has invalid characters, because latin.js is not UTF-8; convert it to UTF-8\n    at latin.js:2\n",
        ),
        (
            "mongosh",
            &["--oidcFlows"],
            "",
            1,
            "cstore shell: the option --oidcFlows is not supported; see --help\n",
        ),
        (
            "mongosh",
            &[],
            "a\nif (1)\n  print([\n2]) // (\nb",
            0,
            "Uncaught ReferenceError: a is not defined\n[ 2 ]\nUncaught ReferenceError: b is not defined\n",
        ),
        (
            "mongosh",
            &["--eval", failing],
            "",
            1,
            "MongoServerError: no such command: 'unknown'\n",
        ),
        ("mongo", &["--eval", failing], "", 0, "59\n"),
        (
            "mongo",
            &["--eval", "throw Error('a')"],
            "",
            252,
            "Error: a\n",
        ),
        (
            "mongo",
            &[],
            "1\nthrow Error('a')",
            1,
            "1\nUncaught Error: a\n",
        ),
    ] {
        let mut command = shell(name, cluster.listen(0));
        command.args(arguments).current_dir(directory.path());
        let outcome = run(&mut command, input.as_bytes());
        assert_eq!(
            outcome,
            (code, expected.to_owned()),
            "{name} {arguments:?} {input}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_transactions_and_streams_continue_across_a_failover() {
    let mut cluster = Cluster::start(3).await;
    cluster.wait_for_voters(3).await;
    let script = "
        db.counter.insertOne({_id: 1, n: 0});
        const stream = db.counter.watch(), session = db.getMongo().startSession();
        const add = db => db.counter.updateOne({_id: 1}, {$inc: {n: 1}});
        const term = () => db.getSiblingDB('admin')._read({hello: 1}).electionId.toString(), first = term();
        let count = 0;
        for (let rest = 20; rest > 0; rest -= term() !== first) {
            add(db);
            session.withTransaction(() => add(session.getDatabase('test')));
            if ((count += 2) === 20) print('running');
        }
        for (let n = 1; n <= count; n++) assert.eq(stream.next().updateDescription.updatedFields, {n});
        db.counter.findOne().n === count";
    let mut command = shell("mongosh", &cluster.uri());
    let child = command
        .args(["--eval", script])
        .stdout(Stdio::piped())
        .spawn();
    let mut child = child.expect("the shell runs");
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    let mut line = || lines.next().expect("a line").expect("readable");
    assert_eq!(line(), "running");
    let leader = cluster.leader().await;
    cluster.kill(leader);
    assert_eq!(line(), "true");
    assert!(child.wait().expect("it ends").success());
}
