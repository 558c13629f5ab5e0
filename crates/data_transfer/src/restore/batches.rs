//! Gathers the documents of a collection into insert commands.

use std::sync::Arc;

use bson::raw::cstr;
use bson::{Document, RawDocumentBuf, rawdoc};
use state_machine::Namespace;

use super::RestoreOptions;
use crate::TransferError;
use crate::senders::{Destination, Senders};

/// A batch is sent when it reaches this size or `--batch-size` documents.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// The inserts into one collection.
pub(super) struct Batches {
    pub destination: Arc<Destination>,
    documents: Vec<RawDocumentBuf>,
    bytes: usize,
    documents_max: usize,
}

impl Batches {
    pub fn new(name: &Namespace, options: &Document, dump: &RestoreOptions) -> Batches {
        // Parallel batches reorder documents. That is harmless in a clustered collection, which is
        // stored in `_id` order.
        let in_flight_max = if options.get_document("clusteredIndex").is_ok() {
            dump.senders()
        } else if options.contains_key("capped") {
            // Insertion order decides which documents a capped collection evicts.
            1
        } else {
            usize::from(dump.connections_per_collection)
        };
        let command = insert_command(&name.collection, dump);
        Batches {
            destination: Destination::new(&name.database, command, dump.stops(), in_flight_max),
            documents: Vec::new(),
            bytes: 0,
            documents_max: dump.batch_size as usize,
        }
    }

    pub fn push(
        &mut self,
        senders: &Senders,
        document: RawDocumentBuf,
    ) -> Result<(), TransferError> {
        self.bytes += document.as_bytes().len();
        self.documents.push(document);
        if self.documents.len() >= self.documents_max || self.bytes >= BATCH_BYTES_MAX {
            self.flush(senders)?;
        }
        Ok(())
    }

    pub fn flush(&mut self, senders: &Senders) -> Result<(), TransferError> {
        if self.documents.is_empty() {
            return Ok(());
        }
        self.bytes = 0;
        senders.send(&self.destination, std::mem::take(&mut self.documents))
    }
}

/// The command without its documents, and the name of their sequence.
pub(super) fn insert_command(
    collection: &str,
    dump: &RestoreOptions,
) -> (RawDocumentBuf, &'static str) {
    let mut command = rawdoc! {
        "insert": collection,
        "ordered": dump.stops(),
        // Keep `Timestamp(0, 0)` values, which an insert would replace with the current time.
        "bypassEmptyTsReplacement": true,
    };
    if dump.bypass_document_validation {
        command.append(cstr!("bypassDocumentValidation"), true);
    }
    if let Some(concern) = &dump.write_concern {
        command.append(cstr!("writeConcern"), concern.clone());
    }
    (command, "documents")
}
