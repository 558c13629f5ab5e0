//! Clusters whose members run different `cstore` binaries.

use std::path::Path;

use crate::{Cluster, cstore};

impl Cluster {
    /// As [`Cluster::start_with`], with another binary than the one under test.
    pub async fn start_program(program: &Path, count: usize, arguments: &[&str]) -> Cluster {
        let mut cluster = Cluster::new(cstore(), Vec::new(), arguments);
        cluster.set_program(program);
        let first = cluster.plan_member(&[]);
        cluster.members[first].join = None;
        for _ in 1..count {
            cluster.plan_member(&[first]);
        }
        cluster.start_all().await;
        cluster
    }

    /// Sets the binary for [`Cluster::cstore`] and for the members that start from now on.
    pub fn set_program(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
    }
}
