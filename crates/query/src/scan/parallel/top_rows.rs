//! Top-k selection within one range: keeps the documents that sort first, and avoids copying most
//! of the others.

use bson::{RawDocument, RawDocumentBuf};
use document::DocumentError;
use query_language::sort::SortSpec;

/// The candidates for the top k, in scan order. Among equal sort keys the earlier document wins, as
/// in the final sort.
#[derive(Default)]
pub(super) struct TopRows {
    rows: Vec<(Vec<u8>, RawDocumentBuf)>,
    bytes: usize,
    /// The cutoff: a further document becomes a candidate only if its sort key is below this one.
    threshold: Option<Vec<u8>>,
    key: Vec<u8>,
}

impl TopRows {
    pub fn offer(
        &mut self,
        document: &RawDocument,
        sort: &SortSpec,
        keep: usize,
    ) -> Result<(), DocumentError> {
        if sort.is_surely_after(document, self.threshold.as_deref()) {
            return Ok(());
        }
        self.key.clear();
        sort.encode_key(document, &mut self.key)?;
        if self.threshold.as_ref().is_none_or(|it| self.key < *it) {
            self.bytes += self.key.len() + document.as_bytes().len();
            self.rows.push((self.key.clone(), document.to_owned()));
            if self.rows.len() > 2 * keep {
                self.trim(keep);
            }
        }
        Ok(())
    }

    /// The total size of the candidates, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The first `keep` documents by key, in the order of the scan.
    pub fn finish(mut self, keep: usize) -> impl Iterator<Item = RawDocumentBuf> {
        self.trim(keep);
        self.rows.into_iter().map(|(_, document)| document)
    }

    fn trim(&mut self, keep: usize) {
        if self.rows.len() <= keep {
            return;
        }
        let mut ranks: Vec<_> = self.rows.iter().map(|(key, _)| key).zip(0..).collect();
        let (key, at) = *ranks.select_nth_unstable(keep).1;
        let (first_lost, mut position) = ((key.clone(), at), 0_usize);
        self.rows.retain(|(key, document)| {
            let is_kept = (key, position) < (&first_lost.0, first_lost.1);
            position += 1;
            if !is_kept {
                self.bytes -= key.len() + document.as_bytes().len();
            }
            is_kept
        });
        self.threshold = Some(first_lost.0);
    }
}
