//! `--repair`, which some applications run before every start, or after a crash.
//!
//! It only checks the data directory. A crash needs no repair, because every start replays the WAL.
//! Recovery from corruption discards data, so that is left to `cstore recover`, which asks first.

use std::path::Path;

use node::directory::layout::{engine_root, log_dir};
use node::{Notice, Part, Severity};
use platform::OsDisk;

use super::error::Error;
use crate::serve::{self, ServeOptions};

/// Checks the locked directory `path`, and writes the findings to the server log.
pub(super) fn check(path: &Path, options: &ServeOptions) -> Result<(), Error> {
    let notices = serve::server_log(options)?.notices();
    let shown = path.display();
    if !has_data(path) {
        notices.say(Part::Storage, format!("--repair: {shown} has no data yet"));
        return Ok(());
    }
    let report = offline_tools::examine_directory(&OsDisk, path)
        .map_err(|error| Error::Data(error.to_string()))?;
    for line in report.lines {
        notices.say(Part::Storage, line);
    }
    for corruption in &report.damage {
        notices.tell(&Notice::new(Severity::Error, Part::Storage, corruption));
    }
    if let Some(first) = report.damage.first() {
        return Err(Error::Data(format!(
            "--repair found corruption and changed nothing: {first}; restore a backup, or run \
             `cstore recover --data-dir {shown}`, which shows what would be lost"
        )));
    }
    notices.say(Part::Storage, "--repair: no corruption found");
    Ok(())
}

fn has_data(path: &Path) -> bool {
    let mut entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    entries.any(|it| node::tells_of_member(&it.file_name().to_string_lossy()))
        || log_dir(path).exists()
        || engine_root(path).exists()
}
