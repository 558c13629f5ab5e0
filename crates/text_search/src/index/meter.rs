//! Accounts for the memory of analyzing one document, which can be a hundred times its size.

use std::ops::ControlFlow;

/// Memory is requested in steps of this size, so a small document makes no request.
const STEP_BYTES: usize = 256 << 10;

/// Decides whether a document may take this many bytes in total.
pub type Reserve<'a> = &'a mut dyn FnMut(usize) -> bool;

pub(super) struct Meter<'a> {
    reserve: Reserve<'a>,
    used: usize,
    granted: usize,
    pub is_exhausted: bool,
}

impl<'a> Meter<'a> {
    pub fn new(reserve: Reserve<'a>) -> Self {
        Meter {
            reserve,
            used: 0,
            granted: STEP_BYTES,
            is_exhausted: false,
        }
    }

    /// Whether `bytes` more would need no request.
    pub fn covers(&self, bytes: usize) -> bool {
        self.used + bytes <= self.granted
    }

    /// Breaks once a request has been refused.
    #[inline]
    pub fn charge(&mut self, bytes: usize) -> ControlFlow<()> {
        self.used += bytes;
        if self.used <= self.granted {
            return ControlFlow::Continue(());
        }
        self.request()
    }

    #[cold]
    fn request(&mut self) -> ControlFlow<()> {
        let wanted = self.used.next_multiple_of(STEP_BYTES);
        if self.is_exhausted || !(self.reserve)(wanted) {
            self.is_exhausted = true;
            return ControlFlow::Break(());
        }
        self.granted = wanted;
        ControlFlow::Continue(())
    }
}
