//! A collection that an operation fills under a temporary name, and renames at its end.
//!
//! Such an operation runs on the leader. So a new leader drops the temporary collections that it finds,
//! and any leader retries a drop that has failed.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::oid::ObjectId;
use parking_lot::Mutex;
use state_machine::{CollectionEntry, Command, CommandError, Namespace};

use crate::{Database, Error, OperationContext, catalog, proposals, read_point};

/// The middle parts of the names.
const PURPOSES: [&str; 2] = ["agg_out", "capped"];

/// The temporary collections of one member.
#[derive(Default)]
pub(crate) struct TemporaryCollections {
    in_use: Mutex<BTreeSet<Namespace>>,
    /// The term in which no others are left.
    clean_term: Mutex<Option<u64>>,
}

/// A guard that drops the collection unless `keep` is called, even if the operation is cancelled.
pub(crate) struct TemporaryCollection {
    database: Arc<Database>,
    namespace: Namespace,
    needs_drop: bool,
}

impl TemporaryCollection {
    /// Chooses the name `tmp.<purpose>.<unique id>` in the database `name`.
    pub(crate) fn new(database: &Arc<Database>, name: &str, purpose: &str) -> Self {
        assert!(
            PURPOSES.contains(&purpose),
            "a new leader would not drop it"
        );
        let collection = format!("tmp.{purpose}.{}", database.runtime.object_id());
        let namespace = Namespace::new(name, collection);
        database.temporary.in_use.lock().insert(namespace.clone());
        TemporaryCollection {
            database: Arc::clone(database),
            namespace,
            needs_drop: false,
        }
    }

    /// Creates the collection and returns its catalog entry. Later commands must carry that entry's
    /// id; otherwise an insert would implicitly recreate the collection after a client has dropped
    /// it.
    pub(crate) async fn create(
        &mut self,
        context: &OperationContext<'_>,
        options: RawDocumentBuf,
    ) -> Result<Arc<CollectionEntry>, Error> {
        let namespace = self.namespace.clone();
        self.needs_drop = true;
        catalog::change(context, &Command::CreateCollection { namespace, options }).await?;
        let catalog = self.database.catalog();
        let created = catalog.collection(&self.namespace).cloned();
        created.ok_or_else(|| {
            let (namespace, renamed_to) = (self.namespace.clone(), None);
            CommandError::CollectionGone {
                namespace,
                renamed_to,
            }
            .into()
        })
    }

    /// Keeps the collection, once it has its final name.
    pub(crate) fn keep(&mut self) {
        self.needs_drop = false;
    }

    /// Drops the collection before the operation's error is returned to the client.
    pub(crate) async fn discard(mut self) {
        self.database
            .temporary
            .in_use
            .lock()
            .remove(&self.namespace);
        if self.needs_drop {
            drop_quietly(&self.database, self.namespace.clone()).await;
            self.needs_drop = false;
        }
    }
}

impl Drop for TemporaryCollection {
    fn drop(&mut self) {
        self.database
            .temporary
            .in_use
            .lock()
            .remove(&self.namespace);
        if !self.needs_drop {
            return;
        }
        let (database, namespace) = (Arc::clone(&self.database), self.namespace.clone());
        let cleanup = async move {
            drop_quietly(&database, namespace).await;
        };
        self.database.runtime.spawn(Box::pin(cleanup));
    }
}

/// On the leader, drops the temporary collections whose operations have ended. Called periodically.
pub(crate) async fn drop_abandoned(database: &Database) {
    let (view, all) = (database.topology.view(), &database.temporary);
    if !view.is_primary() || *all.clean_term.lock() == Some(view.term) {
        return;
    }
    // Waits for the entries of earlier leaders.
    if read_point::leader_snapshot(database).await.is_err() {
        return;
    }
    *all.clean_term.lock() = Some(view.term);
    for namespace in abandoned(database) {
        let sentence = format!("dropped the abandoned temporary collection {namespace}");
        if drop_quietly(database, namespace).await {
            database.notices.say(node::Part::Storage, sentence);
        }
    }
}

/// The temporary collections that no operation on this member uses.
pub(crate) fn abandoned(database: &Database) -> Vec<Namespace> {
    // Locked first, or an operation could publish its collection between the two reads.
    let in_use = database.temporary.in_use.lock();
    let catalog = database.catalog();
    let names = catalog.collections().map(|it| &it.namespace);
    let unused = names.filter(|name| is_temporary(&name.collection) && !in_use.contains(*name));
    unused.cloned().collect()
}

fn is_temporary(collection: &str) -> bool {
    let parts = collection
        .strip_prefix("tmp.")
        .and_then(|it| it.split_once('.'));
    parts
        .is_some_and(|(purpose, id)| PURPOSES.contains(&purpose) && ObjectId::parse_str(id).is_ok())
}

/// Leaves a failure to [`drop_abandoned`], because the operation has already failed with its own error.
async fn drop_quietly(database: &Database, namespace: Namespace) -> bool {
    let dropped = proposals::propose(database, &Command::DropCollection { namespace }).await;
    if dropped.is_err() {
        *database.temporary.clean_term.lock() = None;
    }
    dropped.is_ok()
}
