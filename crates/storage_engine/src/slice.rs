//! Immutable bytes that are cheap to clone: short ones are inline, longer ones share an allocation.

use std::cmp::Ordering;
use std::io;
use std::ops::{Deref, Range};

use byteview::ByteView;

/// Large values are copied in pieces of this size. For a longer copy, glibc uses `rep movsb`, which
/// some AMD CPUs run eight times slower if the destination is a few bytes further into its page
/// than the source. That is the usual case here, because large allocations are aligned and the data
/// follow a short header.
pub(crate) const COPY_BYTES: usize = 2 << 10;
const LARGE_BYTES: usize = 32 << 10;

/// A key or value. A value that was read from a table keeps its whole block in memory.
#[derive(Clone, Debug, Default, Eq, Ord)]
pub struct Slice(ByteView);

impl Slice {
    /// A copy of the bytes.
    pub fn new(bytes: &[u8]) -> Self {
        if bytes.len() <= LARGE_BYTES {
            return Self(ByteView::new(bytes));
        }
        let mut builder = ByteView::builder(bytes.len());
        for (to, from) in builder.chunks_mut(COPY_BYTES).zip(bytes.chunks(COPY_BYTES)) {
            to.copy_from_slice(from);
        }
        Self(builder.freeze())
    }

    /// An empty slice.
    pub fn empty() -> Self {
        Self::default()
    }

    /// The bytes.
    #[inline]
    pub fn as_slice(&self) -> &[u8] {
        &self.0
    }

    /// Allocates `length` bytes and lets `fill` initialize them in place.
    pub(crate) fn build<E>(
        length: usize,
        fill: impl FnOnce(&mut [u8]) -> Result<(), E>,
    ) -> Result<Self, E> {
        let mut builder = ByteView::builder(length);
        fill(&mut builder)?;
        Ok(Self(builder.freeze()))
    }

    /// The next `length` bytes of `reader`. Unlike [`Slice::build`], it does not zero them first.
    pub(crate) fn read(reader: &mut impl io::Read, length: usize) -> io::Result<Self> {
        ByteView::from_reader(reader, length).map(Self)
    }

    /// Returns a subslice that shares this slice's allocation.
    #[inline]
    pub fn share(&self, range: Range<usize>) -> Self {
        Self(self.0.slice(range))
    }
}

impl Deref for Slice {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for Slice {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl std::borrow::Borrow<[u8]> for Slice {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl std::hash::Hash for Slice {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.as_slice().hash(state);
    }
}

impl<T: AsRef<[u8]>> PartialEq<T> for Slice {
    #[inline]
    fn eq(&self, other: &T) -> bool {
        self.as_slice() == other.as_ref()
    }
}

impl<T: AsRef<[u8]>> PartialOrd<T> for Slice {
    #[inline]
    fn partial_cmp(&self, other: &T) -> Option<Ordering> {
        Some(self.as_slice().cmp(other.as_ref()))
    }
}

impl From<&[u8]> for Slice {
    #[inline]
    fn from(bytes: &[u8]) -> Self {
        Self::new(bytes)
    }
}

impl From<Vec<u8>> for Slice {
    fn from(bytes: Vec<u8>) -> Self {
        Self::new(&bytes)
    }
}

impl From<&Vec<u8>> for Slice {
    fn from(bytes: &Vec<u8>) -> Self {
        Self::new(bytes)
    }
}

impl<const N: usize> From<[u8; N]> for Slice {
    fn from(bytes: [u8; N]) -> Self {
        Self::new(&bytes)
    }
}

impl<const N: usize> From<&[u8; N]> for Slice {
    fn from(bytes: &[u8; N]) -> Self {
        Self::new(bytes)
    }
}
