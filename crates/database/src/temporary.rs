//! A collection that an operation fills under a temporary name, and renames at its end.

use std::sync::Arc;

use bson::RawDocumentBuf;
use state_machine::{CollectionEntry, Command, CommandError, Namespace};

use crate::{Database, Error, OperationContext, catalog, proposals};

/// A guard that drops the collection unless `keep` is called, even if the operation is cancelled.
pub(crate) struct TemporaryCollection {
    database: Arc<Database>,
    namespace: Namespace,
    needs_drop: bool,
}

impl TemporaryCollection {
    /// Chooses the name `tmp.<purpose>.<unique id>` in the database `name`.
    pub(crate) fn new(database: &Arc<Database>, name: &str, purpose: &str) -> Self {
        let collection = format!("tmp.{purpose}.{}", database.runtime.object_id());
        TemporaryCollection {
            database: Arc::clone(database),
            namespace: Namespace::new(name, collection),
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
        if self.needs_drop {
            drop_quietly(&self.database, self.namespace.clone()).await;
            self.needs_drop = false;
        }
    }
}

impl Drop for TemporaryCollection {
    fn drop(&mut self) {
        if !self.needs_drop {
            return;
        }
        let (database, namespace) = (Arc::clone(&self.database), self.namespace.clone());
        let cleanup = async move { drop_quietly(&database, namespace).await };
        self.database.runtime.spawn(Box::pin(cleanup));
    }
}

async fn drop_quietly(database: &Database, namespace: Namespace) {
    // Ignore a failure of the drop: the operation has already failed with its own error.
    let _ = proposals::propose(database, &Command::DropCollection { namespace }).await;
}
