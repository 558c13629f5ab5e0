//! Changes of users and roles: serialized read-modify-write operations on the primary, one document
//! at a time.

use bson::{RawDocument, RawDocumentBuf};
use database::{ErrorKind, OperationContext, read_point, write_path};
use state_machine::{FEATURE_LEVEL_RESTRICTIONS, Namespace, Snapshot};
use tokio::sync::MutexGuard;
use writes::BulkStatement;

use super::{DATABASE, Security, restrictions};
use crate::failure::Failure;

/// A change of users or roles in progress. Holds the lock on users and roles until it is dropped,
/// and a snapshot that was taken under that lock.
pub(crate) struct Change<'a> {
    context: &'a OperationContext<'a>,
    pub snapshot: Snapshot,
    _turn: MutexGuard<'a, ()>,
}

impl<'a> Change<'a> {
    pub(crate) fn feature_level(&self) -> u32 {
        self.context.database.feature_level()
    }

    pub(crate) async fn begin(
        security: &'a Security,
        context: &'a OperationContext<'a>,
    ) -> Result<Change<'a>, Failure> {
        let turn = security.logins.changing.lock().await;
        Ok(Change {
            context,
            snapshot: read_point::leader_snapshot(context.database).await?,
            _turn: turn,
        })
    }

    /// Fails if the user or role in `document` has `authenticationRestrictions` that some member
    /// might ignore.
    pub(crate) fn check_enforceable(&self, document: &RawDocument) -> Result<(), Failure> {
        let (needed, present) = (FEATURE_LEVEL_RESTRICTIONS, self.feature_level());
        if present < needed && document.get(restrictions::FIELD)?.is_some() {
            return Err(ErrorKind::FeatureLevel { needed, present }.into());
        }
        Ok(())
    }

    /// Upserts the document with this `_id`.
    pub(crate) async fn put(
        &self,
        collection: &str,
        id: &str,
        document: RawDocumentBuf,
    ) -> Result<(), Failure> {
        self.check_enforceable(&document)?;
        self.write(collection, write_path::replacement(id, document))
            .await
    }

    pub(crate) async fn remove(&self, collection: &str, id: &str) -> Result<(), Failure> {
        self.write(collection, write_path::removal(id)).await
    }

    async fn write(&self, collection: &str, statement: BulkStatement) -> Result<(), Failure> {
        let namespace = Namespace::new(DATABASE, collection);
        Ok(write_path::write_one(self.context, namespace, statement).await?)
    }
}
