//! How far a long look through documents has come.

/// Documents between two reports.
const REPORT_EVERY: u64 = 1_024;

/// Counts a document each time that it is read. The default tells nobody.
pub struct ScanProgress<'a> {
    done: u64,
    total: u64,
    report: &'a dyn Fn(u64, u64),
}

impl<'a> ScanProgress<'a> {
    /// `report` hears how many of `total` are done: at once, now and then, and at the last one.
    pub fn new(total: u64, report: &'a dyn Fn(u64, u64)) -> Self {
        report(0, total);
        ScanProgress {
            done: 0,
            total,
            report,
        }
    }

    /// One more was read.
    pub fn advance(&mut self) {
        self.done += 1;
        if self.done.is_multiple_of(REPORT_EVERY) || self.done == self.total {
            (self.report)(self.done, self.total);
        }
    }
}

impl Default for ScanProgress<'_> {
    fn default() -> Self {
        Self::new(0, &|_, _| {})
    }
}
