//! The builds that continue without the request that started them, as after a failover.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use state_machine::{CollectionEntry, IndexEntry, Namespace};

use crate::Database;

/// A build that no request on this leader drives.
#[derive(Debug, Clone)]
pub struct UnattendedBuild {
    /// The same on every leader.
    pub id: u32,
    /// The collection.
    pub namespace: Namespace,
    /// The indexes that it builds, or the ready index whose uniqueness it changes.
    pub indexes: Vec<Arc<IndexEntry>>,
    /// The time since this leader has noticed it.
    pub running: Duration,
    /// Whether it is about to be aborted.
    pub is_killed: bool,
}

impl UnattendedBuild {
    /// False for `forceNonUnique`, which no log command cancels.
    pub fn can_be_aborted(&self) -> bool {
        !(self.indexes[0].is_ready() && self.indexes[0].unique)
    }
}

/// Which builds have a request on this member.
#[derive(Default)]
pub(crate) struct BuildRegistry(Mutex<State>);

#[derive(Default)]
struct State {
    /// The index ids of each request; `None` until it knows them.
    requests: Vec<Option<Vec<u32>>>,
    /// When each unattended build was noticed, and whether it was killed.
    noticed: BTreeMap<u32, (Instant, bool)>,
}

/// One request in the [`BuildRegistry`], until it is dropped.
pub(crate) struct Attendance<'a> {
    registry: &'a BuildRegistry,
    ids: Option<Vec<u32>>,
}

impl BuildRegistry {
    /// Call before the command that may start a build.
    pub(crate) fn attend(&self) -> Attendance<'_> {
        self.register(None)
    }

    /// Whether a request is known to drive the build `id`.
    pub(crate) fn has_request(&self, id: u32) -> bool {
        let state = self.0.lock();
        state.requests.iter().flatten().any(|ids| ids.contains(&id))
    }

    fn register(&self, ids: Option<Vec<u32>>) -> Attendance<'_> {
        self.0.lock().requests.push(ids.clone());
        Attendance {
            registry: self,
            ids,
        }
    }
}

impl Attendance<'_> {
    /// Records the ids whose build the request has started.
    pub(crate) fn started(self, ids: &[u32]) -> Self {
        self.registry.register(Some(ids.to_vec()))
    }
}

impl Drop for Attendance<'_> {
    fn drop(&mut self) {
        let requests = &mut self.registry.0.lock().requests;
        let position = requests.iter().position(|it| *it == self.ids);
        requests.swap_remove(position.expect("it was registered"));
    }
}

/// The unattended builds; none unless this member leads.
pub fn unattended(database: &Database) -> Vec<UnattendedBuild> {
    let leads = database.topology.view().is_primary();
    let mut state = database.builds.0.lock();
    let (catalog, now) = (database.catalog(), database.runtime.now());
    let before = std::mem::take(&mut state.noticed);
    let mut builds = Vec::new();
    for (id, collection) in catalog.building_indexes().filter(|_| leads) {
        let indexes = indexes_of(id, collection);
        let is_attended = state.requests.iter().any(|request| match request {
            Some(ids) => ids.contains(&id),
            None => !before.contains_key(&id),
        });
        if is_attended || indexes.is_empty() {
            continue;
        }
        let (since, is_killed) = before.get(&id).copied().unwrap_or((now, false));
        state.noticed.insert(id, (since, is_killed));
        builds.push(UnattendedBuild {
            id,
            namespace: collection.namespace.clone(),
            indexes,
            running: now.saturating_duration_since(since),
            is_killed,
        });
    }
    builds
}

/// Has the unattended build `id` aborted in the background, if there is one.
pub fn kill_unattended(database: &Database, id: u32) {
    if let Some((_, is_killed)) = database.builds.0.lock().noticed.get_mut(&id) {
        *is_killed = true;
    }
}

/// Empty unless `id` is that of a build's first index, or of a ready index's shadow.
fn indexes_of(id: u32, collection: &CollectionEntry) -> Vec<Arc<IndexEntry>> {
    let belongs = |index: &&Arc<IndexEntry>| {
        if index.is_ready() {
            index.shadow_id() == Some(id)
        } else {
            index.build().unwrap_or(index.id) == id
        }
    };
    collection.indexes.iter().filter(belongs).cloned().collect()
}
