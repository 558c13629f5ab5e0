//! Stops the private mongod and removes its files, even if this process is killed.
//!
//! A shell does that when its input ends, which the kernel guarantees at our exit. It has a process
//! group of its own, so that Ctrl-C does not reach it.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// Each line of the input replaces the process group to kill. A dying server can still create a
/// file, so a failed removal is repeated.
const SCRIPT: &str = r#"trap '' HUP INT TERM
while read -r line; do group=$line; done
[ -z "$group" ] || kill -s KILL -- "-$group"
rm -rf -- "$@" || { sleep 1; rm -rf -- "$@"; }"#;

pub(super) struct Janitor(Child);

impl Janitor {
    pub fn start(directories: &[PathBuf]) -> io::Result<Janitor> {
        let mut command = Command::new("sh");
        command
            .args(["-c", SCRIPT, "sh"])
            .args(directories)
            .env_remove("group")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0);
        let spawned = command.spawn().inspect_err(|_| {
            directories
                .iter()
                .for_each(|it| drop(std::fs::remove_dir(it)));
        });
        spawned.map(Janitor)
    }

    /// Names the leader of the process group to kill; `None` once its id may be reused.
    pub fn watch(&mut self, leader: Option<u32>) {
        let id = leader.map(|it| it.to_string()).unwrap_or_default();
        if let Some(input) = &mut self.0.stdin {
            writeln!(input, "{id}").ok();
        }
    }

    /// Cleans up now.
    pub fn finish(&mut self) {
        // This closes the input first.
        self.0.wait().ok();
    }
}
