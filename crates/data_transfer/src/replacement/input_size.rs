//! Measures the documents of one collection while the input is checked.

/// Samples are small and compressed with LZ4, so that the server should do no worse.
const SAMPLE_BYTES: usize = 4096;
/// The distance between samples. It is odd so that it does not follow a period of the input.
const GAP_BYTES: usize = 65_537;
/// The key and the framing of a stored document.
const DOCUMENT_OVERHEAD_BYTES: u64 = 16;

/// The size of documents that have all been read.
#[derive(Clone, Default)]
pub(crate) struct InputSize {
    /// As BSON.
    pub bytes: u64,
    pub documents: u64,
    /// Whether another collection is read between the first document and the last.
    pub is_interleaved: bool,
    sample: Vec<u8>,
    /// The bytes since the last sample, up to `GAP_BYTES`.
    skipped_bytes: usize,
    /// The bytes that compression should save.
    saved_bytes: u64,
}

impl InputSize {
    pub fn add(&mut self, mut document: &[u8]) {
        self.bytes += document.len() as u64;
        self.documents += 1;
        while !document.is_empty() {
            let skipped = document.len().min(GAP_BYTES - self.skipped_bytes);
            let end = document
                .len()
                .min(skipped + SAMPLE_BYTES - self.sample.len());
            self.skipped_bytes += skipped;
            self.sample.extend_from_slice(&document[skipped..end]);
            document = &document[end..];
            if self.sample.len() == SAMPLE_BYTES {
                let compressed = lz4_flex::block::compress(&std::mem::take(&mut self.sample));
                let saved = SAMPLE_BYTES.saturating_sub(compressed.len());
                self.saved_bytes += (saved * (GAP_BYTES + SAMPLE_BYTES) / SAMPLE_BYTES) as u64;
                self.skipped_bytes = 0;
            }
        }
    }

    /// Adds another part of the input that goes to the same collection.
    pub fn merge(&mut self, part: &InputSize) {
        self.is_interleaved |= part.is_interleaved || self.documents > 0;
        self.bytes += part.bytes;
        self.documents += part.documents;
        self.saved_bytes += part.saved_bytes;
    }

    /// The estimated disk space, without indexes.
    pub fn stored_bytes(&self) -> u64 {
        self.bytes - self.saved_bytes + self.documents * DOCUMENT_OVERHEAD_BYTES
    }
}
