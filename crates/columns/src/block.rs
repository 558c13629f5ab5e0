//! Decodes a column block, either as whole entries or one column at a time.

use std::ops::{Range, RangeInclusive};

use bson::spec::ElementType;
use bson::{DateTime, RawBsonRef, RawDocument};
use byte_fields::Fields;

use crate::cells::{self, Cells};
use crate::integers::BlockFields;
use crate::{COLUMNS_MAX, PLAIN_BYTES_MAX, ROWS_MAX, position};

/// A number, date, Boolean or null; `None` where a row lacks the field.
pub type Number = Option<RawBsonRef<'static>>;

/// A block whose header has been read. It has at least one row.
pub struct Block<B> {
    bytes: B,
    rows: usize,
    series: Range<usize>,
    /// The time and the record id of the first and the last row.
    ends: [(i64, i64); 2],
    newest_version: u64,
    times: Range<usize>,
    record_ids: Range<usize>,
    versions: Range<usize>,
    shape_numbers: Range<usize>,
    shapes: Range<usize>,
    /// The columns. The first is the time field, whose values are stored in `times` instead of its
    /// own data.
    columns: Vec<Column>,
}

struct Column {
    /// The BSON element header: the type byte, the field name and its NUL terminator.
    head: Range<usize>,
    kind: ElementType,
    count: usize,
    extremes: Option<(i64, i64)>,
    data: Range<usize>,
}

impl<B: AsRef<[u8]>> Block<B> {
    /// Reads the header.
    pub fn parse(bytes: B) -> Option<Block<B>> {
        let all = bytes.as_ref();
        let section = |input: &mut Fields<'_>| {
            let length = input.counted()?.len();
            let end = all.len() - input.0.len();
            Some(end - length..end)
        };
        let input = &mut Fields(all);
        let rows = input.count(ROWS_MAX).filter(|rows| *rows > 0)?;
        let series = section(input)?;
        let ends = [
            (input.signed()?, input.signed()?),
            (input.signed()?, input.signed()?),
        ];
        let newest_version = input.varint()?;
        let (times, record_ids, versions) = (section(input)?, section(input)?, section(input)?);
        let (shape_numbers, shapes) = (section(input)?, section(input)?);
        let mut columns = Vec::new();
        for number in 0..input.count(COLUMNS_MAX).filter(|count| *count > 0)? {
            let head = section(input).filter(|head| head.len() >= 2)?;
            let mut column = Column {
                kind: ElementType::from(all[head.start])?,
                head,
                count: rows,
                extremes: Some((ends[0].0, ends[1].0)),
                data: 0..0,
            };
            if number > 0 {
                column.count = input.count(rows)?;
                column.extremes = match input.u8()? {
                    0 => None,
                    _ => Some((input.signed()?, input.signed()?)),
                };
                column.data = section(input)?;
            }
            columns.push(column);
        }
        Some(Block {
            bytes,
            rows,
            series,
            ends,
            newest_version,
            times,
            record_ids,
            versions,
            shape_numbers,
            shapes,
            columns,
        })
    }

    /// The key prefix that all rows share, which identifies their time series.
    pub fn series(&self) -> &[u8] {
        self.part(&self.series)
    }

    /// The key of the first row.
    pub fn first_key(&self) -> Vec<u8> {
        self.key(self.ends[0])
    }

    /// The key of the last row.
    pub fn last_key(&self) -> Vec<u8> {
        self.key(self.ends[1])
    }

    /// The times of the first and the last row.
    pub fn time_range(&self) -> RangeInclusive<i64> {
        self.ends[0].0..=self.ends[1].0
    }

    /// The highest version of a row.
    pub fn newest_version(&self) -> u64 {
        self.newest_version
    }

    /// The number of rows.
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// The time of each row.
    pub fn times(&self) -> Option<Vec<i64>> {
        self.list(&self.times)
    }

    /// How many rows have a key below `key`.
    pub fn rows_before(&self, key: &[u8]) -> Option<usize> {
        if *key <= *self.first_key() {
            return Some(0);
        }
        let positions: Vec<_> = self
            .times()?
            .into_iter()
            .zip(self.list(&self.record_ids)?)
            .collect();
        Some(positions.partition_point(|it| *self.key(*it) < *key))
    }

    /// The minimum and maximum of a field, as one pair for each BSON type that the field has.
    /// `None` unless all its values are dates or numbers other than NaN.
    pub fn extremes(&self, name: &str) -> Option<Vec<[RawBsonRef<'static>; 2]>> {
        let extremes = self.named(name).map(|(_, column)| {
            let (least, greatest) = column.extremes?;
            Some([number(column.kind, least)?, number(column.kind, greatest)?])
        });
        extremes.collect()
    }

    /// Appends the BSON element of a field that has the same value in all rows, or nothing if no
    /// row has the field. Returns `None` if the field varies between rows.
    pub fn append_constant(&self, name: &str, out: &mut Vec<u8>) -> Option<()> {
        if let Some((_, column)) = self.named(name).next() {
            let cell = cells::constant(self.part(&column.data));
            let cell = cell.filter(|_| column.count == self.rows)?;
            out.extend_from_slice(self.part(&column.head));
            out.extend_from_slice(cell);
        }
        Some(())
    }

    /// Whether some row lacks the field.
    pub fn is_missing_in_a_row(&self, name: &str) -> bool {
        self.named(name).map(|(_, it)| it.count).sum::<usize>() < self.rows
    }

    /// For each row, the result of `test` on a document with only the field `name` of that row. A
    /// repeated value may be tested only once. `None` as soon as `test` returns that.
    pub fn test_rows(
        &self,
        name: &str,
        mut test: impl FnMut(&RawDocument) -> Option<bool>,
    ) -> Option<Vec<bool>> {
        let mut test = |bytes: &[u8]| test(RawDocument::from_bytes(bytes).ok()?);
        let missing_passes = self.is_missing_in_a_row(name) && test(&[5, 0, 0, 0, 0])?;
        let mut rows = vec![missing_passes; self.rows];
        for (at, column) in self.named(name) {
            let (mut cells, mut passes) = (self.cells(at)?, false);
            let (mut row, mut previous) = (Vec::new(), Vec::new());
            for (flag, has_cell) in rows.iter_mut().zip(self.rows_with(at)?) {
                if !has_cell {
                    continue;
                }
                row.clear();
                row.extend([0; 4]);
                row.extend_from_slice(self.part(&column.head));
                cells.append_next(&mut row)?;
                row.push(0);
                let length = u32::try_from(row.len()).ok()?;
                row[..4].copy_from_slice(&length.to_le_bytes());
                if row != previous {
                    passes = test(&row)?;
                    std::mem::swap(&mut row, &mut previous);
                }
                *flag = passes;
            }
        }
        Some(rows)
    }

    /// For each row, whether it has a cell in the column at `at`.
    fn rows_with(&self, at: usize) -> Option<Vec<bool>> {
        if self.columns[at].count == self.rows {
            return Some(vec![true; self.rows]);
        }
        let shapes = self.shapes()?.into_iter();
        let has_column: Vec<bool> = shapes.map(|it| it.contains(&(at as u8))).collect();
        let shapes = self.list(&self.shape_numbers)?.into_iter();
        shapes
            .map(|it| has_column.get(usize::try_from(it).ok()?).copied())
            .collect()
    }

    /// The value of a field in each row; `None` if any value is not a [`Number`].
    pub fn numbers(&self, name: &str) -> Option<Vec<Number>> {
        let mut numbers = vec![None; self.rows];
        for (at, column) in self.named(name) {
            let mut cells = self.cells(at)?;
            let mut next = || number(column.kind, cells.next_word()?);
            if column.count == self.rows {
                for value in &mut numbers {
                    *value = Some(next()?);
                }
                continue;
            }
            for (value, has_cell) in numbers.iter_mut().zip(self.rows_with(at)?) {
                if has_cell {
                    *value = Some(next()?);
                }
            }
        }
        Some(numbers)
    }

    /// The value of a field in each row, if all are 32-bit integers.
    pub fn integers(&self, name: &str) -> Option<Vec<i32>> {
        self.uniform(name, ElementType::Int32, |word| word as i32)
    }

    /// The value of a field in each row, if all are doubles.
    pub fn doubles(&self, name: &str) -> Option<Vec<f64>> {
        self.uniform(name, ElementType::Double, |word| {
            f64::from_bits(word.cast_unsigned())
        })
    }

    fn uniform<T: Clone>(
        &self,
        name: &str,
        kind: ElementType,
        convert: impl Fn(i64) -> T,
    ) -> Option<Vec<T>> {
        let (at, _) = self
            .named(name)
            .find(|(_, it)| it.kind == kind && it.count == self.rows)?;
        Some(match self.cells(at)? {
            Cells::Words(words, _) => words.map(convert).collect(),
            mut constant => vec![convert(constant.next_word()?); self.rows],
        })
    }

    /// Visits the key, version and value of each row, as they were given to the builder.
    pub fn for_each_entry(&self, visit: impl FnMut(&[u8], u64, &[u8])) -> Option<()> {
        self.visit_rows(0..self.rows, |_| true, visit)
    }

    /// Visits the version and value of the row with this key, if there is one.
    pub fn find(&self, key: &[u8], mut visit: impl FnMut(u64, &[u8])) -> Option<()> {
        if *key < *self.first_key() || *key > *self.last_key() {
            return Some(());
        }
        let row = self.rows_before(key)?;
        self.visit_rows(
            row..self.rows.min(row + 1),
            |_| true,
            |own, version, value| {
                if own == key {
                    visit(version, value);
                }
            },
        )
    }

    /// Like [`Block::for_each_entry`], but only for `rows`, which must ascend. Each document has
    /// only the fields whose names `is_wanted` accepts; the other columns are not decoded.
    pub fn visit_rows(
        &self,
        rows: impl IntoIterator<Item = usize>,
        is_wanted: impl Fn(&[u8]) -> bool,
        mut visit: impl FnMut(&[u8], u64, &[u8]),
    ) -> Option<()> {
        let (times, record_ids) = (self.times()?, self.list(&self.record_ids)?);
        let (versions, shape_numbers) =
            (self.list(&self.versions)?, self.list(&self.shape_numbers)?);
        let shapes = self.shapes()?;
        let columns = self.columns.iter().enumerate();
        let columns = columns.map(|(at, it)| match is_wanted(self.name(it)) {
            true => Some(Some((self.part(&it.head), self.cells(at)?))),
            false => Some(None),
        });
        let mut columns: Vec<_> = columns.collect::<Option<_>>()?;
        let (mut key, mut value) = (self.series().to_vec(), Vec::new());
        let mut bytes_left = PLAIN_BYTES_MAX;
        let shape_of = |row: usize| {
            shapes
                .get(usize::try_from(*shape_numbers.get(row)?).ok()?)
                .copied()
        };
        let mut next_row = 0;
        for row in rows {
            for skipped in next_row..row {
                for column in shape_of(skipped)? {
                    if let Some((_, cells)) = columns.get_mut(usize::from(*column))? {
                        cells.skip()?;
                    }
                }
            }
            next_row = row + 1;
            let shape = shape_of(row)?;
            key.truncate(self.series.len());
            key.extend(position(times[row], record_ids[row]));
            value.clear();
            value.extend([0; 4]);
            for column in shape {
                let Some((head, cells)) = columns.get_mut(usize::from(*column))? else {
                    continue;
                };
                value.extend_from_slice(head);
                cells.append_next(&mut value)?;
                bytes_left.checked_sub(value.len())?;
            }
            value.push(0);
            let length = value.len() as u32;
            value[..4].copy_from_slice(&length.to_le_bytes());
            bytes_left = bytes_left.checked_sub(key.len() + value.len())?;
            visit(&key, versions[row].cast_unsigned(), &value);
        }
        Some(())
    }

    fn part(&self, range: &Range<usize>) -> &[u8] {
        &self.bytes.as_ref()[range.clone()]
    }

    fn key(&self, (time, record_id): (i64, i64)) -> Vec<u8> {
        [self.series(), &position(time, record_id)].concat()
    }

    fn list(&self, range: &Range<usize>) -> Option<Vec<i64>> {
        Fields(self.part(range)).list(self.rows)
    }

    fn shapes(&self) -> Option<Vec<&[u8]>> {
        let (mut input, mut shapes) = (Fields(self.part(&self.shapes)), Vec::new());
        while !input.0.is_empty() {
            shapes.push(input.counted()?);
        }
        Some(shapes)
    }

    fn named(&self, name: &str) -> impl Iterator<Item = (usize, &Column)> {
        let columns = self.columns.iter().enumerate();
        columns.filter(move |(_, it)| self.name(it) == name.as_bytes())
    }

    fn name(&self, column: &Column) -> &[u8] {
        self.part(&(column.head.start + 1..column.head.end - 1))
    }

    fn cells(&self, at: usize) -> Option<Cells<'_>> {
        match (at, &self.columns[at]) {
            (0, _) => Some(Cells::Words(self.times()?.into_iter(), 8)),
            (_, column) => Cells::decode(column.kind, column.count, self.part(&column.data)),
        }
    }
}

#[inline]
fn number(kind: ElementType, word: i64) -> Number {
    Some(match kind {
        ElementType::Double => RawBsonRef::Double(f64::from_bits(word.cast_unsigned())),
        ElementType::Int32 => RawBsonRef::Int32(word as i32),
        ElementType::Int64 => RawBsonRef::Int64(word),
        ElementType::DateTime => RawBsonRef::DateTime(DateTime::from_millis(word)),
        ElementType::Boolean => RawBsonRef::Boolean(word != 0),
        ElementType::Null => RawBsonRef::Null,
        _ => return None,
    })
}
