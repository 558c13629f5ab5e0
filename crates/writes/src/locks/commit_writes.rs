//! A commit's documents in the form in which the registry keeps them.

use std::sync::Arc;

use state_machine::{DocumentChange, IdKey, KnownCollection, TransactionCommit};

use super::{CollectionWrites, NewVersion, Target};
use crate::contents::Contents;

/// The writes of a transaction, for [`crate::PendingWrites::submit_commit`].
pub struct CommitWrites(pub(super) Arc<[CollectionWrites]>);

impl CommitWrites {
    /// Extracts the writes of a commit. It consumes the commit, so encode that first.
    pub fn of(commit: TransactionCommit) -> CommitWrites {
        let collections = commit.collections.into_iter().map(|changes| {
            let id = match changes.collection {
                KnownCollection::Present(id) => Some(id),
                KnownCollection::Created { .. } => None,
            };
            let mut writes = CollectionWrites::new(Target::new(&changes.namespace, id));
            for change in changes.documents {
                let (id, document) = match change {
                    DocumentChange::Insert(document) => {
                        writes.inserted.push(document);
                        continue;
                    }
                    DocumentChange::Replace(document) => {
                        let bytes = document.into_bytes();
                        (IdKey::of_document(&bytes), Some(Contents::from(bytes)))
                    }
                    DocumentChange::Delete(id) => (Some(IdKey::from_bytes(id)), None),
                    DocumentChange::Update(update) => {
                        let document = update.document.expect("the leader has built the commit");
                        (Some(IdKey::from_bytes(update.id)), Some(document.into()))
                    }
                };
                writes.versions.extend(id.map(|id| NewVersion {
                    id,
                    document,
                    is_insert: false,
                }));
            }
            writes
        });
        CommitWrites(collections.collect())
    }

    /// Keeps only the collections, to save the memory of a large commit. Concurrent sorted writes
    /// then become stale.
    pub fn without_documents(self) -> CommitWrites {
        let opaque = |writes: &CollectionWrites| CollectionWrites {
            is_opaque: true,
            ..CollectionWrites::new(writes.target)
        };
        CommitWrites(self.0.iter().map(opaque).collect())
    }
}
