//! The objects that an unfinished verification has found intact, so that the next one need not
//! download them again. Each line has a time, and an object's name, size and modification time. An
//! object that is no longer listed like that is checked again. The journal is best effort.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Write};

use object_storage::ResumeFile;
use platform::{Clock, OsClock};

use crate::error::Error;
use crate::policy;
use crate::repository::{ClusterDirectory, DATA, WAL};

pub(crate) struct Journal {
    resume: Option<ResumeFile>,
    intact: BTreeSet<String>,
    /// Sizes and modification times by name, from before the downloads.
    listed: BTreeMap<String, (u64, i64)>,
}

impl Journal {
    pub fn open(cluster: &ClusterDirectory) -> Result<Journal, Error> {
        let task = cluster.remote_id().map(|id| format!("verify {id}"));
        let resume = task.and_then(|task| ResumeFile::open(Some(&task)).ok());
        // A job that is interrupted every night must not trust the same check for ever.
        let now_ms = OsClock::new().wall_ms();
        let recent = policy::start_ms(ResumeFile::LIFETIME, now_ms)..=now_ms;
        let parse = |line: String| {
            let (time_ms, version) = line.split_once(' ')?;
            recent
                .contains(&time_ms.parse().ok()?)
                .then(|| version.to_owned())
        };
        let lines = resume
            .iter()
            .flat_map(|it| BufReader::new(&it.file).lines());
        let intact = lines.map_while(Result::ok).filter_map(parse).collect();
        let mut listed = BTreeMap::new();
        if resume.is_some() {
            let data = cluster.list(DATA, None)?.into_iter().map(|it| (DATA, it));
            let segments = cluster
                .list_history(WAL, None)?
                .into_iter()
                .map(|it| (WAL, it.1));
            for (directory, it) in data.chain(segments) {
                listed.insert(
                    format!("{directory}/{}", it.key),
                    (it.bytes, it.modified_ms),
                );
            }
        }
        Ok(Journal {
            resume,
            intact,
            listed,
        })
    }

    pub fn has(&self, name: &str) -> bool {
        self.version(name)
            .is_some_and(|it| self.intact.contains(&it))
    }

    pub fn add(&mut self, name: &str) {
        if let Some(version) = self.version(name)
            && let Some(resume) = &mut self.resume
        {
            let line = format!("{} {version}\n", OsClock::new().wall_ms());
            resume.file.write_all(line.as_bytes()).ok();
        }
    }

    pub fn finish(self) {
        self.resume.map(ResumeFile::finish);
    }

    fn version(&self, name: &str) -> Option<String> {
        let (bytes, modified_ms) = self.listed.get(name)?;
        Some(format!("{name} {bytes} {modified_ms}"))
    }
}
