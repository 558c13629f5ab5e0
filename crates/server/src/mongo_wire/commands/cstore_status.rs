//! `cstoreStatus`: the data of `cstore status`. Any member serves it by polling the other members.

use cold_sort::ColdSort;
use database::containment;
use document::raw::DocumentWriter;
use node::hex;
use state_machine::{CollectionCounts, Snapshot};

use super::{Command, CommandFuture};
use crate::command_entry::Class;
use crate::diagnostics::{cluster_status, layout_warnings, mixed_auth};
use crate::mongo_wire::invocation::Invocation;
use crate::security::{Needs, actions};

/// Maximum number of collections listed.
const COLLECTIONS_MAX: usize = 20;

pub(super) static COMMAND: Command = Command {
    class: Class::Status,
    ..Command::new(
        "cstoreStatus",
        "report members, roles and log positions",
        Needs::Cluster(actions!("replSetGetStatus")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let server = invocation.server;
        let members = cluster_status::collect(&server.diagnostics).await;
        let status = server.database.status();
        let mut fields = DocumentWriter::new();
        fields.string("cluster_id", &hex(&status.cluster_id));
        fields.i64("term", status.term.0 as i64);
        match status.leader {
            Some(leader) => fields.i64("leader", leader.0 as i64),
            None => fields.null("leader"),
        }
        fields.bool("joint", status.membership.outgoing.is_some());
        fields.i64("feature_level", i64::from(status.feature_level));
        fields.open_array("warnings");
        let layout = layout_warnings::of(&status).into_iter();
        for warning in layout.chain(mixed_auth::warnings(members.iter())) {
            fields.push_string(&warning);
        }
        fields.close();
        fields.open_array("members");
        for member in &members {
            fields.push_document(&member.to_raw_document()?);
        }
        fields.close();
        let collections = {
            let reader = server.database.node().reader();
            containment::blocking(
                &server.database,
                "the search for the largest collections",
                move || largest_collections(&reader.snapshot()),
            )
        };
        fields.open_array("collections");
        // If the task panicked, list no collections; the panic has already been logged.
        for collection in collections.await.unwrap_or_default() {
            collection.write_to(&mut fields);
        }
        fields.close();
        Ok(fields.into())
    })
}

/// The size of a collection in this member's applied state.
struct CollectionSize {
    namespace: String,
    counts: CollectionCounts,
    indexes: usize,
    /// The estimated size of the indexes; `None` if it could not be read.
    index_bytes: Option<u64>,
}

impl CollectionSize {
    fn write_to(&self, fields: &mut DocumentWriter) {
        let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        fields.push_open_document();
        fields.string("ns", &self.namespace);
        fields.i64("documents", number(self.counts.documents));
        fields.i64("document_bytes", number(self.counts.bytes));
        fields.i64("indexes", number(self.indexes as u64));
        if let Some(bytes) = self.index_bytes {
            fields.i64("index_bytes_estimated", number(bytes));
        }
        fields.close();
    }
}

/// The largest collections by document bytes, in descending order.
fn largest_collections(snapshot: &Snapshot) -> Vec<CollectionSize> {
    let mut all: Vec<_> = snapshot
        .catalog()
        .collections()
        .map(|collection| {
            let counts = snapshot.counts(&collection.namespace);
            (counts.unwrap_or_default(), collection)
        })
        .collect();
    all.cold_sort_by_key(|(counts, _)| std::cmp::Reverse(counts.bytes));
    all.truncate(COLLECTIONS_MAX);
    all.into_iter()
        .map(|(counts, collection)| CollectionSize {
            namespace: collection.namespace.to_string(),
            counts,
            indexes: collection.indexes.len(),
            index_bytes: snapshot.estimated_index_bytes(collection).ok(),
        })
        .collect()
}
