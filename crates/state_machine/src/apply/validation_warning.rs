//! Documents that failed a validator whose action is `warn` or `errorAndLog`, for the server log.
//!
//! A command yields at most one warning, of bounded size. The warning is not part of the replicated
//! state or of the reply, and contains no field values other than `_id`.

use std::fmt;

use bson::{RawDocument, RawDocumentBuf};
use document::display;

use crate::catalog::Namespace;

const IDS_MAX: usize = 10;
/// Larger `_id` values are counted but not listed.
const ID_BYTES_MAX: usize = 256;

/// The documents of one command that did not match their collection's validator.
#[derive(Debug, Clone)]
pub struct ValidationWarning {
    namespace: Namespace,
    documents: usize,
    ids: Vec<RawDocumentBuf>,
}

impl ValidationWarning {
    /// Adds a document to the command's warning.
    pub fn record(slot: &mut Option<Self>, namespace: &Namespace, document: &RawDocument) {
        let warning = slot.get_or_insert_with(|| ValidationWarning {
            namespace: namespace.clone(),
            documents: 0,
            ids: Vec::new(),
        });
        warning.documents += 1;
        if warning.documents <= IDS_MAX
            && let Ok(Some(value)) = document.get("_id")
        {
            let mut id = RawDocumentBuf::new();
            id.append(bson::raw::cstr!("_id"), value);
            if id.as_bytes().len() <= ID_BYTES_MAX {
                warning.ids.push(id);
            }
        }
    }
}

impl fmt::Display for ValidationWarning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut ids: Vec<String> = self.ids.iter().map(|id| display::document(id)).collect();
        if self.documents > ids.len() {
            ids.push(format!("{} not listed", self.documents - ids.len()));
        }
        let line = format!(
            "Document would fail validation in {}: {}",
            self.namespace,
            ids.join(", ")
        );
        // Replace control characters, so that a client-chosen name cannot start a new log line.
        formatter.write_str(&line.replace(char::is_control, " "))
    }
}
