//! [`Collection`], and how its statements run inside and outside transactions. The operations
//! themselves are in `read`, `write` and `catalog`.

use std::marker::PhantomData;
use std::sync::Arc;

use database::OperationContext;
use state_machine::Namespace;

use crate::instance::Instance;
use crate::transaction::TransactionState;
use crate::{Database, Result, Transaction, Watch};

/// A collection whose documents are converted to and from `T` with serde.
///
/// Use [`Document`](crate::Document) as `T` for documents without a fixed shape. The primary key
/// is the field `_id`; a document without one gets an `ObjectId`. For an optional key, declare
/// `#[serde(rename = "_id", skip_serializing_if = "Option::is_none")]`, because null is a valid key.
pub struct Collection<T> {
    pub(crate) instance: Arc<Instance>,
    pub(crate) namespace: Namespace,
    pub(crate) transaction: Option<Arc<TransactionState>>,
    marker: PhantomData<fn() -> T>,
}

impl<T> Collection<T> {
    pub(crate) fn new(
        database: &Database,
        name: &str,
        transaction: Option<Arc<TransactionState>>,
    ) -> Self {
        Collection {
            instance: database.instance.clone(),
            namespace: Namespace::new(database.name(), name),
            transaction,
            marker: PhantomData,
        }
    }

    /// The collection's name.
    pub fn name(&self) -> &str {
        &self.namespace.collection
    }

    /// The same collection with another document type.
    pub fn with_type<U>(&self) -> Collection<U> {
        Collection {
            instance: self.instance.clone(),
            namespace: self.namespace.clone(),
            transaction: self.transaction.clone(),
            marker: PhantomData,
        }
    }

    /// A handle whose reads and writes are part of `transaction`. `self` stays outside it.
    ///
    /// # Panics
    /// If the transaction belongs to another open directory.
    pub fn within(&self, transaction: &Transaction) -> Collection<T> {
        assert!(
            Arc::ptr_eq(&self.instance, &transaction.database.instance),
            "the collection and the transaction belong to different directories"
        );
        Collection {
            transaction: Some(transaction.state.clone()),
            ..self.clone()
        }
    }

    /// Prepares a change stream over this collection. It reports committed changes only, even if
    /// this handle is in a transaction.
    pub fn watch(&self) -> Watch<T> {
        let database = &self.namespace.database;
        Watch::new(self.instance.clone(), database, Some(self.name()))
    }

    /// Runs one statement.
    pub(crate) fn run<R>(
        &self,
        work: impl AsyncFnOnce(&OperationContext<'_>) -> Result<R>,
    ) -> Result<R> {
        self.run_then(work, Ok)
    }

    /// Runs one statement, then converts its result. In a transaction, a failure of `work` or
    /// `convert` undoes the statement.
    pub(crate) fn run_then<R, U>(
        &self,
        work: impl AsyncFnOnce(&OperationContext<'_>) -> Result<R>,
        convert: impl FnOnce(R) -> Result<U>,
    ) -> Result<U> {
        match &self.transaction {
            Some(transaction) => transaction.statement(&self.instance, work, convert),
            None => convert(self.instance.call(async |context| work(&context).await)?),
        }
    }
}

impl<T> Clone for Collection<T> {
    fn clone(&self) -> Self {
        self.with_type()
    }
}

impl<T> std::fmt::Debug for Collection<T> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Collection({})", self.namespace)
    }
}
