//! The step results and statistics of scans.

/// The keys and documents that a scan has examined.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ScanCounts {
    pub keys: u64,
    pub documents: u64,
    /// Documents that matched.
    pub matched: u64,
}

/// The result of one scan step. A step examines one key or document, so that a scan can be
/// interrupted between any two.
pub(crate) enum ScanStep<T> {
    Item(T),
    /// The step produced no item, but the scan continues.
    Skipped,
    End,
}

impl<T> ScanStep<T> {
    pub fn map<U>(self, make: impl FnOnce(T) -> U) -> ScanStep<U> {
        match self {
            ScanStep::Item(item) => ScanStep::Item(make(item)),
            ScanStep::Skipped => ScanStep::Skipped,
            ScanStep::End => ScanStep::End,
        }
    }
}
