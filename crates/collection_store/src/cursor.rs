//! [`Cursor`], the streaming result of a query.

use std::marker::PhantomData;
use std::sync::{Arc, Weak};

use database::cursors::Rows;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use crate::encoding::deserialize;
use crate::error::Translate;
use crate::instance::Instance;
use crate::stack::drop_nested;
use crate::{Collection, Error, Result};

/// A cursor's rows, shared with `OpenCursors`. `None` after the cursor's transaction has ended or
/// its database was closed.
type SharedRows = Mutex<Option<Rows>>;

/// The open cursors of a transaction or a database, which are closed when their owner ends.
#[derive(Default)]
pub(crate) struct OpenCursors(Mutex<Vec<Weak<SharedRows>>>);

impl OpenCursors {
    fn add(&self, rows: &Arc<SharedRows>) {
        let mut cursors = self.0.lock();
        if cursors.len() == cursors.capacity() {
            cursors.retain(|cursor| cursor.strong_count() > 0);
            // Make room for twice the live cursors, so that the cost of removing dead cursors is
            // amortized over the insertions.
            let live = cursors.len();
            cursors.reserve(live);
        }
        cursors.push(Arc::downgrade(rows));
    }

    pub fn close(&self) {
        let cursors = std::mem::take(&mut *self.0.lock());
        for rows in cursors.iter().filter_map(Weak::upgrade) {
            drop_nested(rows.lock().take());
        }
    }
}

/// An iterator over the results of a query, which reads each document on demand.
///
/// It sees the snapshot at which it was opened, and keeps those versions on disk until it is
/// exhausted or dropped. It continues after a document that cannot be converted to `T`, and ends
/// after any other error. A cursor in a transaction is valid until the transaction ends.
pub struct Cursor<T> {
    /// `None` after the last item.
    rows: Option<Arc<SharedRows>>,
    instance: Arc<Instance>,
    marker: PhantomData<fn() -> T>,
}

impl<T> Cursor<T> {
    pub(crate) fn new<U>(collection: &Collection<U>, rows: Rows) -> Self {
        let rows = Arc::new(Mutex::new(Some(rows)));
        if let Some(transaction) = &collection.transaction {
            transaction.cursors.add(&rows);
        }
        collection.instance.cursors.add(&rows);
        Cursor {
            rows: Some(rows),
            instance: collection.instance.clone(),
            marker: PhantomData,
        }
    }

    fn close(&mut self) {
        if let Some(rows) = self.rows.take() {
            // Dropping a scan adds its range to the transaction's read set. Hold the lock
            // meanwhile, so that a concurrent commit cannot miss that range.
            let mut rows = rows.lock();
            drop_nested(rows.take());
        }
    }
}

impl<T: DeserializeOwned> Iterator for Cursor<T> {
    type Item = Result<T>;

    fn next(&mut self) -> Option<Result<T>> {
        let rows = self.rows.as_ref()?;
        let row = self.instance.call_ready(|| match &mut *rows.lock() {
            Some(rows) => rows.next().transpose().translate(),
            None => Err(Error::TransactionEnded),
        });
        if !matches!(row, Ok(Some(_))) {
            self.close();
        }
        Some(row.transpose()?.and_then(|row| deserialize(&row)))
    }
}

impl<T> Drop for Cursor<T> {
    fn drop(&mut self) {
        self.close();
    }
}

impl<T> std::fmt::Debug for Cursor<T> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Cursor").finish_non_exhaustive()
    }
}
