//! Merges segments as streams, with a few blocks of each in memory.

use std::io::{self, Write};

use crate::blocks::invalid;
use crate::column::Column;
use crate::encoding::prefix;
use crate::part::Part;
use crate::postings::Cursor;
use crate::segment::{Detail, Document, Field, Fields, KEYS, Layout, Segment, Terms};
use crate::table::TableCursor;
use crate::writer::Writer;

/// The work between two calls of `stop`, in units of about one posting.
const POLL_INTERVAL: usize = 1 << 15;
const WORD_BITS: usize = usize::BITS as usize;

/// Writes the documents of `parts`, in order, as one segment. Their keys must be distinct.
///
/// Calls `stop` about every millisecond, and fails if that returns true or a part has a fault.
pub fn merge(
    parts: &[Part],
    out: &mut dyn Write,
    stop: &mut dyn FnMut() -> bool,
) -> io::Result<()> {
    let rows = parts.iter().map(|it| u64::from(it.segment().rows()));
    if rows.sum::<u64>() >= Segment::ROWS_MAX.into() {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let mut rows = 0;
    let inputs: Vec<_> = parts.iter().map(|it| Input::new(it, &mut rows)).collect();
    let mut merge = Merge {
        inputs: &inputs,
        writer: Writer::new(out),
        stop,
        work: 0,
    };
    merge.documents()?;
    let mut fields = Union::new(parts.iter().map(|it| it.segment().fields("", false)));
    while fields.next() {
        let found = fields
            .equal()
            .filter_map(|(at, it)| Some((at, it.current()?.1)));
        let found: Vec<_> = found.collect();
        if let Some((_, first)) = found.first() {
            merge.field(fields.key(), first.entry.layout, &found)?;
        }
    }
    match parts.iter().find_map(|it| it.segment().fault()) {
        Some(fault) => Err(invalid(fault)),
        None => merge.writer.finish(rows),
    }
}

struct Input<'a> {
    part: &'a Part,
    first: u32,
    /// For each word of the removed rows, their number in the earlier words.
    removed_before: Vec<u32>,
}

struct Merge<'a> {
    inputs: &'a [Input<'a>],
    writer: Writer<'a>,
    stop: &'a mut dyn FnMut() -> bool,
    work: usize,
}

impl<'a> Input<'a> {
    fn new(part: &'a Part, rows: &mut u32) -> Input<'a> {
        let (first, mut removed) = (*rows, 0);
        let before = part.removed.as_slice().iter().map(|word| {
            removed += word.count_ones();
            removed - word.count_ones()
        });
        let removed_before = before.collect();
        *rows += part.segment().rows() - removed;
        Input {
            part,
            first,
            removed_before,
        }
    }

    /// `None` for a removed row.
    #[inline]
    fn renumber(&self, number: u32) -> Option<u32> {
        let (at, bit) = (
            number as usize / WORD_BITS,
            1 << (number as usize % WORD_BITS),
        );
        let Some(before) = self.removed_before.get(at) else {
            return Some(self.first + number);
        };
        let word = self.part.removed.as_slice()[at];
        (word & bit == 0).then(|| self.first + number - before - (word & (bit - 1)).count_ones())
    }
}

impl Merge<'_> {
    #[inline]
    fn poll(&mut self, work: usize) -> io::Result<()> {
        self.work += work;
        if self.work < POLL_INTERVAL {
            return Ok(());
        }
        self.work = 0;
        if (self.stop)() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        self.writer.out.error.take().map_or(Ok(()), Err)
    }

    fn documents(&mut self) -> io::Result<()> {
        let segments = self.inputs.iter().map(|it| it.part.segment());
        let mut keys = Union::new(segments.clone().map(|segment| {
            let mut keys = segment.table(segment.footer.keys, false);
            keys.seek(&[]);
            keys
        }));
        while keys.next() {
            self.poll(8)?;
            for (at, entry) in keys.equal() {
                if let Some(mut document) = Document::at(entry)
                    && let Some(start) = self.inputs[at].renumber(document.rows.start)
                {
                    document.rows = start..start + document.rows.len() as u32;
                    self.writer.document(keys.key(), &document);
                }
            }
        }
        segments.enumerate().try_for_each(|(at, segment)| {
            let directory = segment.table(segment.footer.columns, false);
            self.column(at, Column::new(directory, KEYS))
        })
    }

    fn column(&mut self, input: usize, mut column: Column<'_>) -> io::Result<()> {
        let mut start = 0;
        while let Some(block) = column.block_from(start) {
            let end = block.end();
            self.poll(64 + block.rows() + 2 * block.distinct())?;
            column.each_row(start..end, |number, block, row| {
                if let Some(number) = self.inputs[input].renumber(number) {
                    self.writer.row(number, block.values(row));
                }
            });
            start = end;
        }
        Ok(())
    }

    fn field(
        &mut self,
        name: &[u8],
        layout: Layout,
        fields: &[(usize, Field<'_>)],
    ) -> io::Result<()> {
        self.writer.start_field(name, layout);
        (fields.iter()).try_for_each(|(at, field)| self.column(*at, field.column()))?;
        let Layout::Terms(detail) = layout else {
            return Ok(());
        };
        let mut terms = Union::new(fields.iter().map(|(_, field)| field.terms_from(&[])));
        let mut cursor = None;
        while terms.next() {
            for (at, entry) in terms.equal() {
                let cursor = Cursor::reuse(&mut cursor, entry.postings());
                self.postings(fields[at].0, cursor, detail)?;
            }
            self.writer.end_term(terms.key());
        }
        Ok(())
    }

    fn postings(
        &mut self,
        input: usize,
        cursor: &mut Cursor<'_>,
        detail: Detail,
    ) -> io::Result<()> {
        let input = &self.inputs[input];
        while cursor.next_pack(0..u32::MAX, |_| true) {
            self.poll(8 + cursor.numbers().len())?;
            for at in 0..cursor.numbers().len() {
                let [number, frequency, norm] = cursor.pack().map(|it| it[at]);
                if let Some(number) = input.renumber(number) {
                    if detail == Detail::Positions {
                        cursor.copy_positions(at, &mut self.writer.postings.positions);
                    }
                    self.writer.posting(number, frequency, norm as u8);
                }
            }
        }
        Ok(())
    }
}

/// A cursor over ascending keys.
trait Sorted {
    fn current_key(&self) -> Option<&[u8]>;
    fn step(&mut self);
}

/// Visits the distinct keys of several cursors in order.
struct Union<C> {
    cursors: Vec<C>,
    /// The cursors after the current key, with the prefixes of their keys. The next is last.
    waiting: Vec<(u64, usize)>,
    /// The cursors at the current key, ascending.
    equal: Vec<usize>,
}

impl<C: Sorted> Union<C> {
    fn new(cursors: impl Iterator<Item = C>) -> Union<C> {
        let mut union = Union {
            cursors: cursors.collect(),
            waiting: Vec::new(),
            equal: Vec::new(),
        };
        (0..union.cursors.len()).for_each(|at| union.enqueue(at));
        union
    }

    fn next(&mut self) -> bool {
        while let Some(at) = self.equal.pop() {
            self.cursors[at].step();
            self.enqueue(at);
        }
        let Some((head, first)) = self.waiting.pop() else {
            return false;
        };
        self.equal.push(first);
        let key = |at: usize| self.cursors[at].current_key();
        while let Some((_, at)) =
            (self.waiting).pop_if(|it| it.0 == head && key(it.1) == key(first))
        {
            self.equal.push(at);
        }
        true
    }

    fn key(&self) -> &[u8] {
        self.cursors[self.equal[0]]
            .current_key()
            .unwrap_or_default()
    }

    fn equal(&self) -> impl Iterator<Item = (usize, &C)> {
        self.equal.iter().map(|at| (*at, &self.cursors[*at]))
    }

    fn enqueue(&mut self, at: usize) {
        let key = |at: usize| self.cursors[at].current_key();
        let Some(head) = key(at).map(prefix) else {
            return;
        };
        let is_later =
            |it: &(u64, usize)| it.0 > head || it.0 == head && (key(it.1), it.1) > (key(at), at);
        // A cursor often stays in front, as with the fragments of one word.
        if self.waiting.last().is_none_or(is_later) {
            return self.waiting.push((head, at));
        }
        (self.waiting).insert(self.waiting.partition_point(is_later), (head, at));
    }
}

impl Sorted for TableCursor<'_> {
    fn current_key(&self) -> Option<&[u8]> {
        self.key()
    }

    fn step(&mut self) {
        self.advance();
    }
}

impl Sorted for Fields<'_> {
    fn current_key(&self) -> Option<&[u8]> {
        self.cursor.key()
    }

    fn step(&mut self) {
        self.advance();
    }
}

impl Sorted for Terms<'_> {
    fn current_key(&self) -> Option<&[u8]> {
        self.term()
    }

    fn step(&mut self) {
        self.advance();
    }
}
