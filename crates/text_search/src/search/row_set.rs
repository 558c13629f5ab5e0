//! The rows of one part that have any of a number of terms or fields. Short lists are read at once,
//! because a pattern can select millions. Long ones are read when needed, so that they can be skipped.

use std::ops::Range;

use fixedbitset::FixedBitSet;
use search_segments::{Cursor, Field, Part, Postings};

use super::evaluate::{Evaluator, Within, with_score_one};
use super::plan::Match;
use crate::syntax::Result;

const LONG_LIST_MIN: u32 = 128;

pub(super) struct RowSet<'a> {
    short: Numbers,
    postings: Vec<Postings<'a>>,
    fields: Vec<Field<'a>>,
}

/// A list, until a bit for each row is smaller.
struct Numbers {
    rows: Range<u32>,
    list: Vec<u32>,
    bits: FixedBitSet,
    /// With repetitions.
    count: u32,
}

impl<'a> RowSet<'a> {
    pub fn new(part: &Part) -> RowSet<'a> {
        RowSet {
            short: Numbers::new(0..part.segment().rows()),
            postings: Vec::new(),
            fields: Vec::new(),
        }
    }

    pub fn add_term(&mut self, postings: Postings<'a>, cursor: &mut Option<Cursor<'a>>) {
        if postings.count() >= LONG_LIST_MIN {
            return self.postings.push(postings.detached());
        }
        self.short.add_all(Cursor::reuse(cursor, postings));
    }

    pub fn add_field(&mut self, field: Field<'a>) {
        if field.rows() >= LONG_LIST_MIN {
            return self.fields.push(field);
        }
        (field.column()).each_row(0..u32::MAX, |number, _, _| self.short.add(number));
    }

    /// Must follow the last addition.
    pub fn finish(mut self) -> RowSet<'a> {
        self.short.sort();
        self
    }

    /// The lengths of its lists.
    pub fn counts(&self) -> impl Iterator<Item = u32> {
        let long = self.postings.iter().map(Postings::count);
        (long.chain(self.fields.iter().map(Field::rows))).chain([self.short.count])
    }
}

impl Evaluator<'_> {
    pub fn rows_in(&self, set: &RowSet<'_>, within: Within<'_>) -> Result<Vec<Match>> {
        let mut found = Numbers::new(self.rows.clone());
        for postings in &set.postings {
            self.corpus.poll(64 + self.share_of(postings.count()))?;
            match within {
                Some(within) => self.each_shared(postings, within, |number, _| found.add(number)),
                None => found.add_all(&mut postings.cursor()),
            }
        }
        for field in &set.fields {
            let (mut column, count) = (field.column(), self.share_of(field.rows()));
            self.corpus.poll(64 + count)?;
            match within.filter(|it| it.len() < count) {
                Some(within) => (within.iter().map(|it| it.number))
                    .filter(|it| column.next_row(*it) == Some(*it))
                    .for_each(|number| found.add(number)),
                None => column.each_row(self.rows.clone(), |number, _, _| found.add(number)),
            }
        }
        let Some(within) = within else {
            (set.short.within(self.rows.clone())).for_each(|number| found.add(number));
            found.sort();
            return Ok(with_score_one(found.within(self.rows.clone())));
        };
        found.sort();
        let numbers = within.iter().map(|it| it.number);
        Ok(with_score_one(numbers.filter(|it| {
            found.contains(*it) || set.short.contains(*it)
        })))
    }
}

impl Numbers {
    fn new(rows: Range<u32>) -> Numbers {
        Numbers {
            rows,
            list: Vec::new(),
            bits: FixedBitSet::new(),
            count: 0,
        }
    }

    #[inline]
    fn add(&mut self, number: u32) {
        self.count = self.count.saturating_add(1);
        if !self.bits.is_empty() {
            return self.bits.insert((number - self.rows.start) as usize);
        }
        self.list.push(number);
        if self.list.len() * 128 > self.rows.len() {
            self.bits.grow(self.rows.len());
            let listed = std::mem::take(&mut self.list).into_iter();
            (self.bits).extend(listed.map(|it| (it - self.rows.start) as usize));
        }
    }

    fn add_all(&mut self, cursor: &mut Cursor<'_>) {
        let rows = self.rows.clone();
        while cursor.next_pack(rows.clone(), |_| true) {
            let numbers = cursor.numbers().iter();
            numbers
                .filter(|it| rows.contains(it))
                .for_each(|it| self.add(*it));
        }
    }

    fn sort(&mut self) {
        self.list.sort_unstable();
        self.list.dedup();
    }

    fn contains(&self, number: u32) -> bool {
        self.bits.contains((number - self.rows.start) as usize)
            || self.list.binary_search(&number).is_ok()
    }

    fn within(&self, rows: Range<u32>) -> impl Iterator<Item = u32> {
        let skipped = (rows.start - self.rows.start) / usize::BITS;
        let words = self.bits.as_slice().iter().skip(skipped as usize);
        let firsts = self.rows.start + skipped * usize::BITS..rows.end;
        let words = words.zip(firsts.step_by(usize::BITS as usize));
        let marked = words.flat_map(|(&(mut word), first)| {
            std::iter::from_fn(move || {
                let number = (word != 0).then(|| first + word.trailing_zeros())?;
                word &= word - 1;
                Some(number)
            })
        });
        let below = |bound: u32| self.list.partition_point(|it| *it < bound);
        let listed = self.list[below(rows.start)..below(rows.end)]
            .iter()
            .copied();
        listed.chain(marked.filter(move |it| rows.contains(it)))
    }
}
