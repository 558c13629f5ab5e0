//! Failures before a server runs. `testing/end_to_end/migration/sources.py` uses real servers.

use std::os::unix::fs::{PermissionsExt, symlink};

use tempfile::TempDir;

use super::*;

/// A data directory, an empty work directory, and a script in place of mongod.
struct Setting(TempDir);

impl Setting {
    fn new(script: &str) -> Setting {
        let setting = Setting(tempfile::tempdir().expect("a directory"));
        for name in ["data", "work"] {
            fs::create_dir(setting.path(name)).expect("writable");
        }
        for name in ["WiredTiger", "WiredTiger.wt", "_mdb_catalog.wt"] {
            fs::write(setting.path("data").join(name), name).expect("writable");
        }
        fs::write(setting.path("mongod"), format!("#!/bin/sh\n{script}\n")).expect("writable");
        fs::set_permissions(setting.path("mongod"), fs::Permissions::from_mode(0o755))
            .expect("ours");
        setting
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// The error of a start, which must leave no file behind.
    fn error(&self, work: &str) -> String {
        let directory = DataDirectory {
            path: &self.path("data"),
            mongod: &self.path("mongod"),
            work_dir: &self.path(work),
        };
        let error = PrivateServer::start(directory, &Progress::new(&|_| {})).err();
        assert_eq!(fs::read_dir(self.path("work")).expect("kept").count(), 0);
        error.expect("no server runs").to_string()
    }
}

// One test, because a script cannot be run while another thread's new process has it open.
#[test]
fn a_failed_start_is_explained_and_changes_nothing() {
    let wrong_version = r#"[ "$1" != --version ] || exit 0
        echo changed >"$2/WiredTiger"; echo changed >"$2/journal/log"
        echo '2020-01-01T00:00:00.000+0000 I  CONTROL  [main] starting'
        echo '2020-01-01T00:00:00.000+0000 F  CONTROL  [main] UPGRADE PROBLEM'; exit 62"#;
    let setting = Setting::new(wrong_version);
    fs::create_dir(setting.path("journal")).expect("writable");
    fs::write(setting.path("journal/log"), "log").expect("writable");
    symlink(setting.path("journal"), setting.path("data/journal")).expect("writable");
    let error = setting.error("work");
    assert!(
        error.contains("UPGRADE PROBLEM") && error.contains("62"),
        "{error}"
    );
    assert!(!error.contains("starting"), "{error}");
    for (name, content) in [("data/WiredTiger", "WiredTiger"), ("journal/log", "log")] {
        assert_eq!(
            fs::read_to_string(setting.path(name)).expect("kept"),
            content
        );
    }

    assert!(setting.error("data").contains("must be outside"));

    symlink(setting.path("data"), setting.path("data/cycle")).expect("writable");
    assert!(setting.error("work").contains("nested too deeply"));

    let lock = File::create(setting.path("data/mongod.lock")).expect("writable");
    lock.lock().expect("free");
    assert!(setting.error("work").contains("a mongod is running"));

    fs::remove_file(setting.path("data/_mdb_catalog.wt")).expect("ours");
    assert!(
        setting
            .error("work")
            .contains("not a MongoDB data directory")
    );

    assert!(Setting::new("kill -ILL $$").error("work").contains("AVX"));
    assert!(
        Setting::new("echo cstoreVersion")
            .error("work")
            .contains("this is Collection Store")
    );
}

#[test]
fn the_options_in_a_log_are_not_taken_for_the_cause_of_an_exit() {
    for options in [
        format!("T I  CONTROL  [main] options: {{ setParameter: {{ {REPLAY_OPLOG}: \"true\" }} }}"),
        format!(
            r#"{{"s":"I","attr":{{"options":{{"setParameter":{{"{REPLAY_OPLOG}":"true"}}}}}}}}"#
        ),
    ] {
        assert_eq!(errors_of(&format!("{options}\nKilled")), "  Killed");
    }
}
