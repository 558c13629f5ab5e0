//! Keeps two requests from sharing an unfinished index below feature level 9.
//!
//! At those levels each index becomes ready on its own, but the request that created it still drops
//! it if another of its indexes fails. So no other request may report the index as created until
//! the creating request has ended. From level 9 on, apply ensures this.

use std::collections::BTreeSet;
use std::time::Duration;

use bson::RawDocumentBuf;
use parking_lot::Mutex;
use state_machine::{FEATURE_LEVEL_IDENTITIES, Namespace};

use crate::proposals::ended_before;
use crate::{Error, OperationContext};

/// How often a waiting request checks the reservations, its deadline and `killOp`.
const POLL_PERIOD: Duration = Duration::from_millis(10);

/// A collection and the name of an index.
type IndexName = (Namespace, String);

/// The indexes that requests on this member are creating.
#[derive(Default)]
pub(crate) struct IndexReservations(Mutex<BTreeSet<IndexName>>);

/// The index names that one request has reserved; released when dropped.
pub(super) struct Reservation<'a> {
    all: &'a IndexReservations,
    names: Vec<IndexName>,
}

impl IndexReservations {
    /// Waits until no other request is creating one of these indexes, and reserves those that are
    /// not ready yet. Returns `None` in a transaction and from feature level 9 on, where no
    /// reservation is needed.
    pub(super) async fn reserve(
        &self,
        context: &OperationContext<'_>,
        namespace: &Namespace,
        specs: &[RawDocumentBuf],
    ) -> Result<Option<Reservation<'_>>, Error> {
        let database = context.database;
        if context.transaction.is_some() || database.feature_level() >= FEATURE_LEVEL_IDENTITIES {
            return Ok(None);
        }
        let name = |spec: &RawDocumentBuf| {
            let name = spec.get_str("name").unwrap_or_default();
            (namespace.clone(), name.to_owned())
        };
        loop {
            {
                let mut reserved = self.0.lock();
                if !specs.iter().any(|spec| reserved.contains(&name(spec))) {
                    // Reserve only the missing indexes, so that a request for an existing index
                    // does not wait for an unrelated build.
                    let catalog = database.catalog();
                    let collection = catalog.collection(namespace);
                    let missing = specs
                        .iter()
                        .filter(|spec| !collection.is_some_and(|it| it.has_ready_index(spec)));
                    let names: Vec<_> = missing.map(name).collect();
                    reserved.extend(names.iter().cloned());
                    return Ok(Some(Reservation { all: self, names }));
                }
            }
            if let Some(ended) = ended_before(context) {
                return Err(ended);
            }
            database.runtime.sleep(POLL_PERIOD).await;
        }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut reserved = self.all.0.lock();
        for name in &self.names {
            reserved.remove(name);
        }
    }
}
