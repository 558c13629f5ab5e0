//! A queue of documents with random access: in memory while it fits, then in pages on disk.
//!
//! Documents are numbered from 0 in the order of arrival. Once the buffer has spilled, it caches
//! only the most recently loaded pages, so access should be roughly sequential, forward or
//! backward, at a few positions. Disk space is freed when the buffer is cleared or dropped.

use std::collections::VecDeque;

use bson::RawDocumentBuf;
use bson::raw::RawDocument;
use document::DocumentError;

use super::merge::corrupt_file;
use crate::interruption;
use crate::resources::{MemoryShare, Need, QueryResources, SpillRun};

/// The size in bytes at which a page is complete.
const PAGE_BYTES_MAX: usize = 32 << 10;
/// The minimum number of pages that must fit in the memory budget; a small budget gets smaller
/// pages.
const PAGES_MIN: usize = 128;
/// Once a buffer has spilled, its page cache is limited to its memory budget divided by this.
const CACHE_DIVISOR: usize = 8;
/// The bytes read or written that count as one [`interruption`] step.
const BYTES_PER_STEP: usize = 64;

/// A queue of documents with random access, which spills to disk.
pub(crate) struct DocumentBuffer {
    /// The name of the stage, for error messages.
    stage: &'static str,
    resources: QueryResources,
    /// The last page is still being filled and is never evicted.
    pages: VecDeque<Page>,
    /// The complete pages in memory, in eviction order, each identified by the number of its first
    /// document.
    evictable: VecDeque<usize>,
    len: usize,
    resident_bytes: usize,
    share: MemoryShare,
    /// Accounts for `pages` itself, which cannot spill.
    index_share: MemoryShare,
    file: Option<Box<dyn SpillRun>>,
}

struct Page {
    /// The number of its first document.
    first: usize,
    bytes: usize,
    /// Empty while the page is only on disk.
    documents: Vec<RawDocumentBuf>,
    /// Its position in the file, once written.
    stored_at: Option<u64>,
}

impl DocumentBuffer {
    /// An empty buffer. Without spill space, exceeding the stage's memory limit fails with
    /// `QueryExceededMemoryLimitNoDiskUseAllowed` (292).
    pub fn new(stage: &'static str, resources: &QueryResources) -> DocumentBuffer {
        let need = resources.disk().map_or(Need::Memory, |_| Need::MaySpill);
        DocumentBuffer {
            stage,
            resources: resources.clone(),
            pages: VecDeque::new(),
            evictable: VecDeque::new(),
            len: 0,
            resident_bytes: 0,
            share: resources.share().with_need(need),
            index_share: resources.share(),
            file: None,
        }
    }

    /// The number of documents pushed, including released ones.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Appends a document.
    pub fn push(&mut self, document: RawDocumentBuf) -> Result<(), DocumentError> {
        let bytes = document.as_bytes().len() + size_of::<RawDocumentBuf>();
        interruption::count(1 + bytes / BYTES_PER_STEP)?;
        let page_bytes = PAGE_BYTES_MAX.min(self.resources.bytes_max() / PAGES_MIN);
        if self
            .pages
            .back()
            .is_none_or(|page| page.bytes >= page_bytes)
        {
            self.evictable
                .extend(self.pages.back().map(|page| page.first));
            self.pages.push_back(Page {
                first: self.len,
                bytes: 0,
                documents: Vec::new(),
                stored_at: None,
            });
            self.index_share.count(self.pages.len() * size_of::<Page>());
        }
        let page = self.pages.back_mut().expect("ensured above");
        page.documents.push(document);
        page.bytes += bytes;
        self.len += 1;
        self.reserve(bytes)
    }

    /// The document with this number, which must have been pushed and not released.
    pub fn get(&mut self, number: usize) -> Result<&RawDocument, DocumentError> {
        interruption::count(1)?;
        let place = self.place_of(number);
        if self.pages[place].documents.is_empty() {
            self.load(place)?;
        }
        let page = &self.pages[place];
        Ok(&page.documents[number - page.first])
    }

    /// Declares that the documents before `number` will not be read again.
    pub fn release_before(&mut self, number: usize) {
        while self.pages.get(1).is_some_and(|next| next.first <= number) {
            let page = self.pages.pop_front().expect("there are two");
            if !page.documents.is_empty() {
                self.evictable.retain(|first| *first != page.first);
                self.resident_bytes -= page.bytes;
                self.share.hold(self.resident_bytes);
            }
        }
    }

    /// Empties the buffer; numbering starts again at 0.
    pub fn clear(&mut self) {
        *self = DocumentBuffer::new(self.stage, &self.resources);
    }

    /// All documents in order, released as they are read.
    pub fn into_documents(mut self) -> impl Iterator<Item = Result<RawDocumentBuf, DocumentError>> {
        (0..self.len).map(move |number| {
            self.release_before(number);
            self.get(number).map(ToOwned::to_owned)
        })
    }

    fn place_of(&self, number: usize) -> usize {
        let after = self.pages.partition_point(|page| page.first <= number);
        after.checked_sub(1).expect("the page was not released")
    }

    /// Accounts for `bytes` more in memory, evicting pages if necessary.
    fn reserve(&mut self, bytes: usize) -> Result<(), DocumentError> {
        self.resident_bytes += bytes;
        let cache_bytes = self.resources.bytes_max() / CACHE_DIVISOR;
        while (self.file.is_some() && self.resident_bytes > cache_bytes)
            || !self.share.hold(self.resident_bytes)
        {
            if self.resources.disk().is_none() {
                return Err(self.share.refusal(self.stage, self.resident_bytes));
            }
            let Some(first) = self.evictable.pop_front() else {
                self.share.count(self.resident_bytes);
                break;
            };
            self.evict(self.place_of(first))?;
        }
        self.share.cover()
    }

    fn evict(&mut self, place: usize) -> Result<(), DocumentError> {
        let page = &mut self.pages[place];
        if page.stored_at.is_none() {
            interruption::count(page.bytes / BYTES_PER_STEP)?;
            let file = match &mut self.file {
                Some(file) => file,
                None => {
                    let space = self.resources.disk().expect("checked by the caller");
                    self.file.insert(space.begin()?)
                }
            };
            let documents: Vec<&[u8]> = page.documents.iter().map(|it| it.as_bytes()).collect();
            let position = file.position();
            file.append(&documents.concat())?;
            page.stored_at = Some(position);
        }
        page.documents = Vec::new();
        self.resident_bytes -= page.bytes;
        Ok(())
    }

    fn load(&mut self, place: usize) -> Result<(), DocumentError> {
        let bytes = self.pages[place].bytes;
        interruption::count(bytes / BYTES_PER_STEP)?;
        self.reserve(bytes)?;
        let count = self.pages[place + 1].first - self.pages[place].first;
        let page = &mut self.pages[place];
        let stored = self.file.as_mut().zip(page.stored_at);
        let (file, position) = stored.expect("an evicted page was written");
        let record = file.read_at(position)?;
        let mut rest = &record[..];
        let documents = (0..count).map(|_| {
            let length = u32::from_le_bytes(*rest.first_chunk().ok_or_else(corrupt_file)?);
            let document = rest.split_off(..length as usize).ok_or_else(corrupt_file)?;
            Ok(RawDocumentBuf::from_bytes(document.to_vec())?)
        });
        page.documents = documents.collect::<Result<_, DocumentError>>()?;
        self.evictable.push_back(page.first);
        Ok(())
    }
}
