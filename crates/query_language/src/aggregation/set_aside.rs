//! Keeps the large, untouched parts of a document out of a run of streaming stages.
//!
//! Each stage writes a new row, so a field that merely passes through would be copied by every stage
//! and for every unwound member, even for rows that a later filter or limit discards. Instead, each
//! series of such fields enters the run as one [`PLACEHOLDER`], which holds their byte range. The
//! rows that leave the run get the bytes back.
//!
//! This relies on streaming: a row that leaves the run stems from the document that entered last.

use std::iter::Fuse;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::DocumentError;
use document::raw::{self, DocumentWriter};

use super::stage::map;
use crate::context::DocumentStream;
use crate::resources::QueryResources;
use crate::sort::SortSpec;
use crate::spill::DocumentSorter;
use crate::wanted::{PLACEHOLDER, Wanted};

/// The fields to set aside for one run of stages.
#[derive(Debug)]
pub(super) struct Aside {
    /// The paths that the stages read or write.
    pub touched: Wanted,
    /// The same, but with only the position of a value that is replaced or removed unread.
    pub read: Wanted,
    /// The untouched bytes from which setting them aside pays.
    pub bytes_min: usize,
    /// A sort with a limit that follows the run, and whose fields are `touched`. Of the rows of one
    /// document, only those that can be within the limit are completed.
    pub best: Option<(SortSpec, usize)>,
}

/// The document whose fields the placeholders in a row stand for; `None` if the row is complete.
type Origin = Option<Arc<RawDocumentBuf>>;

/// A run that has begun, and whose rows must pass [`OpenRun::end`].
pub(super) struct OpenRun {
    aside: Arc<Aside>,
    origin: Arc<Mutex<Origin>>,
}

impl Aside {
    /// The input of the run's first stage.
    pub fn begin(self: &Arc<Self>, input: DocumentStream) -> (DocumentStream, OpenRun) {
        let (aside, origin) = (Arc::clone(self), Arc::<Mutex<Origin>>::default());
        let run = OpenRun {
            aside: Arc::clone(self),
            origin: Arc::clone(&origin),
        };
        let rows = map(input, move |document| {
            let (row, whole) = match aside.without_untouched(&document) {
                Some(row) => (row, Some(Arc::new(document))),
                None => (document, None),
            };
            *origin.lock().expect("a panic ends the pipeline") = whole;
            Ok(row)
        });
        (rows, run)
    }

    fn without_untouched(&self, document: &RawDocument) -> Option<RawDocumentBuf> {
        let kept_max = document.as_bytes().len().checked_sub(self.bytes_min)?;
        let mut out = DocumentWriter::with_capacity(256);
        write_touched(document, (&self.touched, &self.read), document, &mut out);
        (out.len() <= kept_max).then(|| out.finish())
    }
}

impl OpenRun {
    /// Completes the rows. `is_sorted_next` says whether they go straight to the sort of
    /// [`Aside::best`].
    pub fn end(
        self,
        rows: DocumentStream,
        is_sorted_next: bool,
        resources: &QueryResources,
    ) -> DocumentStream {
        let mut rows = Completed {
            is_sorted_next,
            run: self,
            rows: rows.fuse(),
            resources: resources.clone(),
            best: None,
            ahead: None,
        };
        Box::new(std::iter::from_fn(move || rows.next_row().transpose()))
    }
}

struct Completed {
    run: OpenRun,
    rows: Fuse<DocumentStream>,
    is_sorted_next: bool,
    resources: QueryResources,
    /// The remaining best rows of one document.
    best: Option<(DocumentStream, Arc<RawDocumentBuf>)>,
    /// The row that followed the last one of that document.
    ahead: Option<(RawDocumentBuf, Origin)>,
}

impl Completed {
    fn next_row(&mut self) -> Result<Option<RawDocumentBuf>, DocumentError> {
        loop {
            if let Some((rows, origin)) = &mut self.best {
                if let Some(row) = rows.next() {
                    return Ok(Some(completed(&row?, &self.run.aside.touched, origin)));
                }
                self.best = None;
            }
            let (row, origin) = match self.pull()? {
                Some((row, Some(origin))) => (row, origin),
                complete => return Ok(complete.map(|(row, _)| row)),
            };
            if !self.is_sorted_next || self.run.aside.best.is_none() {
                return Ok(Some(completed(&row, &self.run.aside.touched, &origin)));
            }
            self.best = Some((self.best_of(row, &origin)?, origin));
        }
    }

    fn pull(&mut self) -> Result<Option<(RawDocumentBuf, Origin)>, DocumentError> {
        if self.ahead.is_some() {
            return Ok(self.ahead.take());
        }
        let row = self.rows.next().transpose()?;
        let origin = self.run.origin.lock().expect("a panic ends the pipeline");
        Ok(row.map(|row| (row, origin.clone())))
    }

    /// Reads all rows of `origin`, starting with `first`. Both this sort and the next are stable.
    fn best_of(
        &mut self,
        first: RawDocumentBuf,
        origin: &Arc<RawDocumentBuf>,
    ) -> Result<DocumentStream, DocumentError> {
        let aside = Arc::clone(&self.run.aside);
        let (sort, limit) = aside.best.as_ref().expect("checked by the caller");
        let mut sorter = DocumentSorter::new(Some(*limit), &self.resources);
        let mut row = first;
        loop {
            sorter.push(sort.key(&row)?, row)?;
            match self.pull()? {
                Some((next, Some(same))) if Arc::ptr_eq(&same, origin) => row = next,
                other => {
                    self.ahead = other;
                    return sorter.finish();
                }
            }
        }
    }
}

/// Writes the fields of `part`, which lies in `root`, with a placeholder for each series of
/// untouched ones. These include every field that has the name of a placeholder.
fn write_touched(
    part: &RawDocument,
    (touched, read): (&Wanted, &Wanted),
    root: &RawDocument,
    out: &mut DocumentWriter,
) {
    let mut untouched: Option<Range<usize>> = None;
    for element in raw::elements(part) {
        let Some(below) = touched.field(element.name) else {
            let start = element.bytes.as_ptr().addr() - root.as_bytes().as_ptr().addr();
            untouched.get_or_insert(start..start).end = start + element.bytes.len();
            continue;
        };
        write_placeholder(untouched.take(), out);
        let read = read.field(element.name).unwrap_or(&Wanted::Whole);
        match entered(below, &element) {
            None if matches!(read, Wanted::Position) => out.append(element.name, RawBsonRef::Null),
            Some(embedded) => {
                let begun = out.begin_document(element.name);
                write_touched(embedded, (below, read), root, out);
                out.end(begun);
            }
            None => out.copy(&element),
        }
    }
    write_placeholder(untouched, out);
}

fn write_placeholder(range: Option<Range<usize>>, out: &mut DocumentWriter) {
    if let Some(Range { start, end }) = range {
        out.append(
            PLACEHOLDER,
            RawBsonRef::Int64(((start as i64) << 32) | end as i64),
        );
    }
}

/// The value of `element`, if it is a document of which only some fields are touched. No stage of
/// the run replaces such a document with one that has other fields.
fn entered<'d>(touched: &Wanted, element: &raw::Element<'d>) -> Option<&'d RawDocument> {
    let is_entered = !touched.is_whole() && raw::is_container(element.kind());
    is_entered.then(|| element.value().as_document())?
}

fn completed(row: &RawDocument, touched: &Wanted, origin: &RawDocument) -> RawDocumentBuf {
    let mut bytes = row.as_bytes().len();
    visit_placeholders(row, touched, &mut |range| bytes += range.len());
    let mut out = DocumentWriter::with_capacity(bytes);
    write_completed(row, touched, origin, &mut out);
    out.finish()
}

fn visit_placeholders(part: &RawDocument, touched: &Wanted, visit: &mut dyn FnMut(Range<usize>)) {
    for element in raw::elements(part) {
        if let Some(range) = range_of(&element) {
            visit(range);
        } else if let Some(below) = touched.field(element.name)
            && let Some(embedded) = entered(below, &element)
        {
            visit_placeholders(embedded, below, visit);
        }
    }
}

fn write_completed(
    part: &RawDocument,
    touched: &Wanted,
    origin: &RawDocument,
    out: &mut DocumentWriter,
) {
    for element in raw::elements(part) {
        if let Some(range) = range_of(&element) {
            out.copy_elements(&origin.as_bytes()[range]);
        } else if let Some(below) = touched.field(element.name)
            && let Some(embedded) = entered(below, &element)
        {
            let begun = out.begin_document(element.name);
            write_completed(embedded, below, origin, out);
            out.end(begun);
        } else {
            out.copy(&element);
        }
    }
}

fn range_of(element: &raw::Element<'_>) -> Option<Range<usize>> {
    let packed = (element.name == PLACEHOLDER).then(|| element.value().as_i64())??;
    Some((packed >> 32) as usize..packed as u32 as usize)
}
