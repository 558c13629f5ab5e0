//! The objects that an unfinished verification has found intact, so that the next one need not
//! download them again. Each line has a time and an object's name. The journal is best effort.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};

use object_storage::ResumeFile;
use platform::{Clock, OsClock};

use crate::policy;
use crate::repository::ClusterDirectory;

pub(crate) struct Journal {
    resume: Option<ResumeFile>,
    intact: BTreeSet<String>,
}

impl Journal {
    pub fn open(cluster: &ClusterDirectory) -> Journal {
        let task = cluster.remote_id().map(|id| format!("verify {id}"));
        let resume = task.and_then(|task| ResumeFile::open(Some(&task)).ok());
        // A job that is interrupted every night must not trust the same check for ever.
        let now_ms = OsClock::new().wall_ms();
        let recent = policy::start_ms(ResumeFile::LIFETIME, now_ms)..=now_ms;
        let parse = |line: String| {
            let (time_ms, name) = line.split_once(' ')?;
            recent
                .contains(&time_ms.parse().ok()?)
                .then(|| name.to_owned())
        };
        let lines = resume
            .iter()
            .flat_map(|it| BufReader::new(&it.file).lines());
        let intact = lines.map_while(Result::ok).filter_map(parse).collect();
        Journal { resume, intact }
    }

    pub fn has(&self, name: &str) -> bool {
        self.intact.contains(name)
    }

    pub fn add(&mut self, name: &str) {
        if let Some(resume) = &mut self.resume {
            let line = format!("{} {name}\n", OsClock::new().wall_ms());
            resume.file.write_all(line.as_bytes()).ok();
        }
    }

    pub fn finish(self) {
        self.resume.map(ResumeFile::finish);
    }
}
