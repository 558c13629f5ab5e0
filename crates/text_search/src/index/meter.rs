//! Accounts for the memory of indexing one document, which can be a hundred times its size.

use std::ops::ControlFlow;

/// Memory is requested in steps of this size, so a small document makes no request.
pub(super) const STEP_BYTES: usize = 256 << 10;

/// Decides whether a document may take `(index_bytes, analysis_bytes)` in total. Any index with the
/// document has at least `index_bytes`; `analysis_bytes` are freed once it is inserted.
pub type Reserve<'a> = &'a mut dyn FnMut(usize, usize) -> bool;

pub(super) struct Meter<'a> {
    reserve: Reserve<'a>,
    index_bytes: usize,
    analysis_bytes: usize,
    next_request: usize,
    pub is_exhausted: bool,
}

impl<'a> Meter<'a> {
    pub fn new(reserve: Reserve<'a>) -> Self {
        Meter {
            reserve,
            index_bytes: 0,
            analysis_bytes: 0,
            next_request: STEP_BYTES,
            is_exhausted: false,
        }
    }

    /// Breaks once a request has been refused.
    #[inline]
    pub fn charge(&mut self, index_bytes: usize, analysis_bytes: usize) -> ControlFlow<()> {
        self.index_bytes += index_bytes;
        self.analysis_bytes += analysis_bytes;
        if self.index_bytes + self.analysis_bytes < self.next_request {
            return ControlFlow::Continue(());
        }
        self.request()
    }

    #[cold]
    fn request(&mut self) -> ControlFlow<()> {
        if self.is_exhausted || !(self.reserve)(self.index_bytes, self.analysis_bytes) {
            self.is_exhausted = true;
            return ControlFlow::Break(());
        }
        self.next_request = self.index_bytes + self.analysis_bytes + STEP_BYTES;
        ControlFlow::Continue(())
    }
}
