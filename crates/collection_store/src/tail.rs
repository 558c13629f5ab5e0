//! [`TailCursor`], which follows a capped collection.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use database::capped::CappedTail;
use database::cursors::{Control, Tail, await_rows};
use database::read_point;
use query::FindRequest;
use serde::de::DeserializeOwned;

use crate::encoding::deserialize;
use crate::error::Translate;
use crate::instance::Instance;
use crate::options::DURATION_MAX;
use crate::stack::drop_nested;
use crate::{Collection, Error, Result};

/// A tailable cursor. It returns the documents of a capped collection in insertion order, including
/// those inserted later; see [`Find::tail`](crate::Find::tail). It holds no snapshot between calls.
///
/// It fails with [`Error::Rejected`] if the last document that it examined is evicted or deleted,
/// because it may then have missed later documents too.
pub struct TailCursor<T> {
    /// `None` only during `drop`.
    source: Option<CappedTail>,
    control: Arc<Control>,
    instance: Arc<Instance>,
    marker: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> TailCursor<T> {
    pub(crate) fn open(collection: &Collection<T>, mut request: FindRequest) -> Result<Self> {
        if collection.transaction.is_some() || request.limit.is_some() {
            let message = "a tailable cursor cannot have a limit or be part of a transaction";
            return Err(Error::Rejected(message.to_owned()));
        }
        let mut source = collection.run(async |context| {
            let view = read_point::view(context).await.translate()?;
            request.make_tailable(&*view).translate()?;
            let source = CappedTail::open(context, &*view, request, true).translate()?;
            source.ok_or_else(|| Error::NotFound(format!("ns not found: {}", collection.namespace)))
        })?;
        source.suspend();
        Ok(TailCursor {
            source: Some(source),
            control: Control::new(collection.instance.layer.runtime().clone()),
            instance: collection.instance.clone(),
            marker: PhantomData,
        })
    }

    /// The next document; `None` if none is found within `timeout`.
    pub fn next_timeout(&mut self, timeout: Duration) -> Result<Option<T>> {
        let source = self.source.as_mut().ok_or(Error::Closed)?;
        let row = self.instance.call(async |context| {
            let timeout = timeout.min(DURATION_MAX);
            let waited = await_rows(context.database, source, &self.control, timeout).await;
            source.suspend();
            waited.translate()?;
            Ok(source.take())
        })?;
        row.map(|row| deserialize(&row)).transpose()
    }
}

impl<T> Drop for TailCursor<T> {
    fn drop(&mut self) {
        drop_nested(self.source.take());
    }
}

impl<T> std::fmt::Debug for TailCursor<T> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("TailCursor").finish_non_exhaustive()
    }
}
