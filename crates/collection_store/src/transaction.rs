//! Transactions and savepoints, over [`database::transactions`].
//!
//! Each statement runs under an implicit savepoint, so a failed one leaves no partial effect. Only
//! a conflict aborts the transaction.

use std::sync::Arc;
use std::time::Instant;

use database::transactions::{self, SessionTransaction};
use database::{OperationContext, ReadLevel};
use parking_lot::Mutex;

use crate::cursor::OpenCursors;
use crate::error::Translate;
use crate::instance::Instance;
use crate::{Collection, Database, Error, Result};

/// Which concurrent writes make a transaction fail with [`Error::Conflict`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Isolation {
    /// Snapshot isolation: the transaction conflicts with concurrent writes to the documents that
    /// it writes. Allows write skew.
    #[default]
    Snapshot,
    /// Strict serializability: the transaction also conflicts with concurrent writes that change
    /// the result of one of its reads.
    Strict,
}

/// An open transaction. Dropping it rolls it back.
///
/// It reads one snapshot plus its own writes, and locks each document that it writes. A failed
/// statement has no effect and leaves the transaction open, unless the error is
/// [`Error::Conflict`]. A write outside the transaction waits for the transaction's locks, even on
/// the same thread, so use [`Transaction::collection`] or [`Collection::within`] for every
/// statement.
#[must_use = "a transaction rolls back unless it is committed"]
pub struct Transaction {
    pub(crate) database: Database,
    pub(crate) state: Arc<TransactionState>,
    session: Session,
}

/// A point within a [`Transaction`] that it can roll back to. Dropping it keeps the changes.
#[derive(Debug)]
pub struct Savepoint(state_machine::Savepoint);

/// The state that a transaction shares with its collection handles.
pub(crate) struct TransactionState {
    open: Arc<SessionTransaction>,
    /// The error that calls return once the transaction has ended; `None` while it is open. Locked
    /// while a statement runs.
    end: Mutex<Option<Error>>,
    pub cursors: OpenCursors,
}

impl Database {
    /// Begins a transaction. Prefer [`Database::transaction`], which retries conflicts.
    pub fn begin(&self, isolation: Isolation) -> Result<Transaction> {
        let sessions = &self.instance.sessions;
        self.instance.call(async |mut context| {
            if isolation == Isolation::Strict {
                context.read_concern.level = Some(ReadLevel::Linearizable);
            }
            let session = sessions.take(context.database)?;
            let begun = transactions::begin(&context, &session.id, session.number, None).await;
            let open = begun.translate().inspect_err(|_| sessions.put(session))?;
            let state = TransactionState {
                open,
                end: Mutex::new(None),
                cursors: OpenCursors::default(),
            };
            Ok(Transaction {
                database: self.clone(),
                state: Arc::new(state),
                session,
            })
        })
    }

    /// Runs `work` in a transaction with snapshot isolation, and commits if it returns `Ok`.
    ///
    /// After a conflict, `work` runs again in a new transaction, so it should have no other side
    /// effects. [`Error::Conflict`] is returned only if the retries still conflict after
    /// `Options::transaction_lifetime`.
    pub fn transaction<T>(&self, work: impl FnMut(&Transaction) -> Result<T>) -> Result<T> {
        self.transaction_with(Isolation::Snapshot, work)
    }

    /// [`Database::transaction`] with a choice of isolation and the application's own error type.
    pub fn transaction_with<T, E: From<Error>>(
        &self,
        isolation: Isolation,
        mut work: impl FnMut(&Transaction) -> Result<T, E>,
    ) -> Result<T, E> {
        let give_up = Instant::now() + self.instance.layer.transactions().lifetime();
        loop {
            let transaction = self.begin(isolation)?;
            let state = transaction.state.clone();
            let result = work(&transaction).and_then(|value| {
                transaction.commit()?;
                Ok(value)
            });
            let has_conflict = matches!(*state.end.lock(), Some(Error::Conflict));
            if !has_conflict || Instant::now() >= give_up {
                return result;
            }
        }
    }
}

impl Transaction {
    /// A collection whose reads and writes are part of this transaction.
    pub fn collection<T>(&self, name: &str) -> Collection<T> {
        Collection::new(&self.database, name, Some(self.state.clone()))
    }

    /// Creates a savepoint at the transaction's current state. Savepoints can be nested.
    ///
    /// ```
    /// # use collection_store::{Database, Document, doc};
    /// # let directory = tempfile::tempdir()?;
    /// # let database = Database::open(&directory)?;
    /// database.transaction(|transaction| {
    ///     let orders = transaction.collection::<Document>("orders");
    ///     orders.insert_one(&doc! { "item": "book" })?;
    ///     let before_gift = transaction.savepoint()?;
    ///     orders.insert_one(&doc! { "item": "gift" })?;
    ///     transaction.rollback_to(&before_gift)
    /// })?;
    /// assert_eq!(database.collection::<Document>("orders").count(doc! {})?, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn savepoint(&self) -> Result<Savepoint> {
        let work = async |_: OperationContext<'_>| self.state.open.savepoint().await.translate();
        let instance = &self.database.instance;
        self.state.exclusive(|| instance.call(work)).map(Savepoint)
    }

    /// Undoes all writes since `savepoint`, which stays valid. The transaction keeps its locks, and
    /// under [`Isolation::Strict`] the reads since the savepoint are still checked for conflicts.
    pub fn rollback_to(&self, savepoint: &Savepoint) -> Result<()> {
        let instance = &self.database.instance;
        let roll_back = || self.state.rollback_to(instance, &savepoint.0);
        self.state.exclusive(roll_back)
    }

    /// Makes all writes durable and visible at once.
    pub fn commit(self) -> Result<()> {
        self.state.exclusive(|| {
            // Close the cursors first, because a scan adds its range to the read set only when it
            // is dropped.
            self.state.cursors.close();
            self.database.instance.call(async |context| {
                let committing = transactions::commit_in_place(context.database, &self.state.open);
                committing.await.translate()
            })
        })
    }

    /// Discards all writes, like dropping the transaction.
    pub fn rollback(self) {}
}

impl Drop for Transaction {
    fn drop(&mut self) {
        let instance = &self.database.instance;
        self.state.end.lock().get_or_insert(Error::TransactionEnded);
        self.state.cursors.close();
        transactions::abort_quietly(&instance.layer, &self.state.open);
        instance.sessions.put(self.session);
    }
}

impl std::fmt::Debug for Transaction {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Transaction")
            .finish_non_exhaustive()
    }
}

impl TransactionState {
    /// See [`Collection::run_then`].
    pub fn statement<R, U>(
        &self,
        instance: &Instance,
        work: impl AsyncFnOnce(&OperationContext<'_>) -> Result<R>,
        convert: impl FnOnce(R) -> Result<U>,
    ) -> Result<U> {
        self.exclusive(|| {
            let (savepoint, result) = instance.call(async |mut context| {
                let savepoint = self.open.savepoint().await.translate()?;
                context.transaction = Some(self.open.clone());
                match work(&context).await {
                    Err(fatal @ (Error::Conflict | Error::Closed)) => Err(fatal),
                    result => Ok((savepoint, result)),
                }
            })?;
            // A transaction may restart on a newer snapshot only during its first statement.
            self.open.fix_snapshot();
            result.and_then(convert).or_else(|error| {
                self.rollback_to(instance, &savepoint)?;
                Err(error)
            })
        })
    }

    fn rollback_to(&self, instance: &Instance, savepoint: &state_machine::Savepoint) -> Result<()> {
        let is_valid =
            instance.call(async |_| self.open.rollback_to(savepoint).await.translate())?;
        is_valid.then_some(()).ok_or(Error::InvalidSavepoint)
    }

    /// Runs `call` under the transaction's mutex, or fails if the transaction has ended. A conflict
    /// ends the transaction, so later calls return it too.
    fn exclusive<T>(&self, call: impl FnOnce() -> Result<T>) -> Result<T> {
        let mut end = self.end.lock();
        if let Some(error) = &*end {
            return Err(error.clone());
        }
        let result = call();
        if let Err(Error::Conflict) = result {
            *end = Some(Error::Conflict);
        }
        result
    }
}

/// The sessions under which transactions commit. The same session ids are reused each time the
/// directory is opened, so the directory holds only one session record per concurrent transaction,
/// and no record has to expire.
#[derive(Default)]
pub(crate) struct SessionPool(Mutex<Sessions>);

#[derive(Default)]
struct Sessions {
    idle: Vec<Session>,
    created: u32,
}

#[derive(Clone, Copy)]
struct Session {
    id: [u8; 16],
    /// The `txnNumber` of the session's current or next transaction.
    number: i64,
}

impl SessionPool {
    fn take(&self, layer: &database::Database) -> Result<Session> {
        let mut sessions = self.0.lock();
        if let Some(session) = sessions.idle.pop() {
            return Ok(session);
        }
        let mut id = *b"cstore-embed\0\0\0\0";
        id[12..].copy_from_slice(&sessions.created.to_be_bytes());
        let latest = layer.local_snapshot().latest_transaction(&id);
        let number = latest.translate()?.map_or(1, |(latest, _)| latest + 1);
        sessions.created += 1;
        Ok(Session { id, number })
    }

    fn put(&self, mut session: Session) {
        session.number += 1;
        self.0.lock().idle.push(session);
    }
}
