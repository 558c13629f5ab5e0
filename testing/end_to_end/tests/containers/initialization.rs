//! First initialization: the root user and the scripts in `/docker-entrypoint-initdb.d`.

use std::path::Path;

use bson::doc;

use super::engine::{Engine, Run};
use super::{PASSWORD, assert_contains, count, insert, uri, with_root};

const SCRIPTS: &str = "/docker-entrypoint-initdb.d";

#[test]
#[ignore = "needs root; .ci/run runs it"]
fn the_root_user_is_created_once_and_stays_dropped() {
    let Some(engine) = Engine::new(&["db"]) else {
        return;
    };
    let secret = engine.file("secret", &format!("{PASSWORD}\n"), 0, 0o444);
    let run = Run::new("db", "")
        .env("MONGO_INITDB_ROOT_USERNAME", "admin")
        .env("MONGO_INITDB_ROOT_PASSWORD_FILE", "/run/secrets/root")
        .mount(&secret, "/run/secrets/root")
        .mount(&engine.volume("data", "/data/db"), "/data/db");
    let admin = uri(engine.address("db"), "");
    let db = engine.start_healthy(&run);
    engine
        .ask_as_neighbor(&admin, doc! { "dropUser": "admin" })
        .expect("dropped");
    db.stop();
    let _db = engine.start_healthy(&run);
    let refusal = engine
        .ask_as_neighbor(&admin, insert())
        .expect_err("no such user");
    assert_contains(&refusal, "Authentication failed");
}

#[test]
#[ignore = "needs root; .ci/run runs it"]
fn an_existing_directory_gets_authentication_and_no_user() {
    let Some(engine) = Engine::new(&["db"]) else {
        return;
    };
    let run = Run::new("db", "").mount(&engine.volume("data", "/data/db"), "/data/db");
    engine
        .start_healthy(&run.clone().env("CSTORE_INSECURE", "1"))
        .stop();
    let db = engine.start_healthy(&with_root(run));
    let refusal = engine.ask_as_neighbor(&uri(engine.address("db"), ""), insert());
    assert_contains(&refusal.expect_err("no such user"), "Authentication failed");
    assert_contains(&db.stop(), "no user was created");
}

#[test]
#[ignore = "needs root; .ci/run runs it"]
fn a_kill_during_initialization_does_not_lose_the_root_user() {
    let Some(engine) = Engine::new(&["db"]) else {
        return;
    };
    for file in ["initializing", "identity", "engine"] {
        let data = engine.volume(file, "/data/db");
        let run = with_root(Run::new("db", "")).mount(&data, "/data/db");
        // A slow test may miss the moment, and then kills a running server.
        let has_passed = || data.join(file).exists() || data.join("engine").exists();
        engine.start(&run).wait_until(file, |_| has_passed());
        let _db = engine.start_healthy(&run);
        let admin = uri(engine.address("db"), "");
        assert_eq!(count(engine.ask_as_neighbor(&admin, insert())), 1, "{file}");
    }
}

#[test]
#[ignore = "needs root; .ci/run runs it"]
fn bad_input_leaves_the_volume_empty() {
    let Some(engine) = Engine::new(&["db"]) else {
        return;
    };
    let data = engine.volume("data", "/data/db");
    let run = with_root(Run::new("db", "")).mount(&data, "/data/db");
    let password = |value| run.clone().env("MONGO_INITDB_ROOT_PASSWORD", value);
    let script = |source: &Path, name| run.clone().mount(source, &format!("{SCRIPTS}/{name}"));
    let (file, directory) = (engine.file("a", "", 0, 0o644), engine.directory("b", 0));
    let without_shell = script(&file, "a.sh").default_image().user("999:999");
    for (run, expected) in [
        (password(""), "set both or neither"),
        (password("a\u{7}b"), "SCRAM-SHA-256"),
        (script(&directory, "a.js"), "is a directory"),
        (without_shell.arguments("mongod"), "sh is not on PATH"),
    ] {
        assert_contains(&engine.run(&run, 2), expected);
        assert_eq!(data.read_dir().expect("readable").count(), 0, "{expected}");
    }
}

#[test]
#[ignore = "needs root; .ci/run runs it"]
fn scripts_run_in_order_before_clients_connect_and_resume_after_a_failure() {
    let Some(engine) = Engine::new(&["db"]) else {
        return;
    };
    let (scripts, shared) = (
        engine.directory("scripts", 0),
        engine.directory("shared", 999),
    );
    let script = |name, text| engine.file(&format!("scripts/{name}"), text, 0, 0o644);
    script(
        "1.sh",
        r#"echo '[{}]' | mongoimport -h localhost -u admin -p "$MONGO_INITDB_ROOT_PASSWORD" \
           --authenticationDatabase admin -d "$MONGO_INITDB_DATABASE" -c c --jsonArray"#,
    );
    script("1a.js", "db.c.insertOne({ after: db.c.findOne()._id })");
    script("2.sh", "false; echo unreachable");
    script(
        "3.sh",
        r#"echo "$MONGO_INITDB_ROOT_USERNAME" >>/shared/last"#,
    );
    let run = with_root(Run::new("db", "--port 27020"))
        .env("MONGO_INITDB_DATABASE", "shop")
        .mount(&scripts, SCRIPTS)
        .mount(&shared, "/shared")
        .mount(&engine.volume("data", "/data/db"), "/data/db");
    assert_contains(&engine.run(&run, 1), "2.sh failed");

    let fifo = shared.join("never");
    let made = std::process::Command::new("mkfifo").arg(&fifo).status();
    assert!(made.expect("mkfifo runs").success());
    script("2.sh", "echo blocked; read line </shared/never");
    let mut db = engine.start(&run);
    db.wait_until("in the script", |db| db.log().contains("blocked"));
    assert!(!db.is_healthy());
    assert!(!engine.is_reachable("db", 27017) && !engine.is_reachable("db", 27020));
    db.stop();
    assert!(!shared.join("last").exists());

    script("2.sh", "true");
    engine.start_healthy(&run).stop();
    let _db = engine.start_healthy(&run);
    let shop = uri(
        format!("{}:27020", engine.address("db")),
        "shop?authSource=admin",
    );
    assert_eq!(
        count(engine.ask_as_neighbor(&shop, doc! { "count": "c" })),
        2
    );
    let last = std::fs::read_to_string(shared.join("last"));
    assert_eq!(last.expect("the last script ran"), "admin\n");
}

#[test]
#[ignore = "needs root; .ci/run runs it"]
fn only_a_mongod_that_a_script_starts_ignores_the_root_user() {
    let Some(engine) = Engine::new(&["db"]) else {
        return;
    };
    let anonymous = format!("mongodb://{}:27020", engine.address("db"));
    let options = "--bind_ip_all --port 27020";
    let run = |arguments| with_root(Run::new("db", arguments));
    let script = |shell, text: String| run("").entry_point(&[shell, "-c", &text]);
    for run in [
        script("sh", format!("mongod {options}; exit")),
        script("bash", format!("exec mongod {options}")),
    ] {
        let db = engine.start_healthy(&run);
        assert_eq!(count(engine.ask_as_neighbor(&anonymous, insert())), 1);
        assert_contains(&db.log(), "ignoring MONGO_INITDB_ROOT_*");
        assert_contains(&db.log(), "any client with a loopback or private address");
    }
    for run in [
        run(options).entry_point(&["mongod"]),
        script("sh", format!("docker-entrypoint.sh mongod {options}; exit")),
    ] {
        let db = engine.start_healthy(&run);
        let refusal = engine.ask_as_neighbor(&anonymous, insert());
        assert_contains(&refusal.expect_err("no login"), "requires authentication");
        assert_contains(&db.log(), "created the user admin");
    }
}
