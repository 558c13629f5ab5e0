//! A column of some documents, in which the rows of single documents can be replaced.

use std::ops::Range;
use std::sync::Arc;

use document::encoded::Encoded;

use super::builder::Builder;
use super::vector::Vector;

/// A column as it was extracted. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Extracted {
    /// The values.
    pub vector: Arc<Vector>,
    /// For a column inside an unwound array, the row at which each document ends. Otherwise each
    /// document has one row.
    pub(super) ends: Option<Arc<[u32]>>,
}

/// Documents of one column that take the place of documents in another. Either range may be empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replacement {
    /// The positions of the replaced documents.
    pub old: Range<usize>,
    /// The positions of the new ones.
    pub new: Range<usize>,
}

impl Extracted {
    /// A column with one row for each document.
    pub fn of_documents(vector: Vector) -> Extracted {
        Extracted {
            vector: Arc::new(vector),
            ends: None,
        }
    }

    /// Whether no vector can hold the column.
    pub fn is_irregular(&self) -> bool {
        matches!(*self.vector, Vector::Irregular)
    }

    /// The memory that the column keeps allocated.
    pub fn bytes(&self) -> usize {
        self.vector.bytes() + self.ends.as_deref().map_or(0, size_of_val)
    }

    /// This regular column of `documents` documents, with some of them replaced by those of `new`,
    /// which has the same path. `replacements` must be ascending.
    pub fn patched(
        &self,
        documents: usize,
        new: &Extracted,
        replacements: &[Replacement],
    ) -> Extracted {
        assert!(!self.is_irregular() && self.ends.is_some() == new.ends.is_some());
        if new.is_irregular() {
            return new.clone();
        }
        // Most updates change few fields.
        if replacements.iter().all(|it| self.has_same_rows(new, it)) {
            return self.clone();
        }
        let mut builder = Builder::new(self.rows(0..documents).len() + replacements.len());
        let mut ends = self.ends.as_ref().map(|_| Vec::with_capacity(documents));
        let mut append = |column: &Extracted, documents: Range<usize>| {
            let rows = column.rows(documents.clone());
            if let Some(ends) = &mut ends {
                let end = |it: usize| builder.rows() + column.rows(documents.start..it + 1).len();
                ends.extend(documents.clone().map(|it| end(it) as u32));
            }
            rows.for_each(|row| builder.push_from(&column.vector, row));
        };
        let mut next = 0;
        for replacement in replacements {
            append(self, next..replacement.old.start);
            append(new, replacement.new.clone());
            next = replacement.old.end;
        }
        append(self, next..documents);
        builder.spoil_if_bulky();
        Extracted {
            vector: Arc::new(builder.finish()),
            ends: ends.map(Arc::from),
        }
    }

    fn rows(&self, documents: Range<usize>) -> Range<usize> {
        let Some(ends) = &self.ends else {
            return documents;
        };
        let start = |document: usize| document.checked_sub(1).map_or(0, |it| ends[it] as usize);
        start(documents.start)..start(documents.end)
    }

    /// Whether one document replaces another that has the same values, in type and bytes.
    fn has_same_rows(&self, new: &Extracted, replacement: &Replacement) -> bool {
        let old_rows = self.rows(replacement.old.clone());
        let new_rows = new.rows(replacement.new.clone());
        let (mut old_buffer, mut new_buffer) = (Vec::new(), Vec::new());
        let is_same = |(old_row, new_row): (usize, usize)| {
            let old = self.vector.get(old_row);
            let new = new.vector.get(new_row);
            let old = old.map(|it| Encoded::of(it, &mut old_buffer));
            let new = new.map(|it| Encoded::of(it, &mut new_buffer));
            old.map(|it| (it.kind, it.bytes)) == new.map(|it| (it.kind, it.bytes))
        };
        replacement.old.len() == replacement.new.len()
            && replacement.old.len() <= 1
            && old_rows.len() == new_rows.len()
            && old_rows.zip(new_rows).all(is_same)
    }
}
