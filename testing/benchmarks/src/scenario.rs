//! What the measurements share: their errors, their work directory and the server program.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cluster::ClusterError;
use crate::load::LoadError;

/// Why there are no figures.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScenarioError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error(transparent)]
    Engine(#[from] storage_engine::StorageFault),
    #[error("{}: {source}", path.display())]
    File {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("no workload or group matches {0:?}; see --list")]
    NoWorkload(String),
    #[error("the member has not caught up after {0} s; it lacks {1:?} entries")]
    NotCaughtUp(u64, Option<u64>),
    #[error("the member caught up from the WAL, without a snapshot transfer; raise --writes")]
    NoSnapshot,
    #[error("the member needed a snapshot transfer; lower --writes")]
    UnexpectedSnapshot,
    #[error("the node is not ready after {0:?}: {1}")]
    NotServing(Duration, LoadError),
    #[error("{what}: expected {expected}, got {answer}")]
    Wrong {
        what: &'static str,
        expected: String,
        answer: String,
    },
    #[error("the engine in {} holds {found} documents, not {expected}", path.display())]
    Lost {
        path: PathBuf,
        found: u64,
        expected: u64,
    },
}

/// Adds the path to an I/O error.
pub(crate) fn file(path: &Path) -> impl Fn(std::io::Error) -> ScenarioError + Copy {
    move |source| ScenarioError::File {
        path: path.to_owned(),
        source,
    }
}

/// Creates this process's directory under `work_dir`.
pub(crate) fn create_directory(work_dir: &Path) -> Result<PathBuf, ScenarioError> {
    let directory = work_dir.join(format!("run-{}", std::process::id()));
    std::fs::create_dir_all(&directory).map_err(file(&directory))?;
    Ok(directory)
}

/// The default server: the `cstore` next to this executable.
pub(crate) fn beside_this_program() -> PathBuf {
    std::env::current_exe()
        .unwrap_or_default()
        .with_file_name("cstore")
}
