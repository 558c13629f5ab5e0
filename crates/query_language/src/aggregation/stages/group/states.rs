//! The states of one accumulator in all groups, numbered as the groups are. The most frequent
//! accumulators need no allocation per group.

use bson::raw::{RawBson, RawBsonRef};
use document::number::Numeric;
use document::{DocumentError, raw};

use crate::accumulators::{Accumulator, Column, GroupTotal, value_bytes};
use crate::aggregation::accumulated_field::AccumulatedField;
use crate::batch::Vector;

/// An upper bound on the memory that an accumulator takes for a new group, and on what it adds to
/// the size of a value that it keeps.
pub(super) const OVERHEAD_BYTES_MAX: usize = 192;

pub(super) struct States {
    kind: Kind,
    /// The memory of all groups.
    bytes: usize,
}

enum Kind {
    Sum(Vec<GroupTotal>),
    Average(Vec<GroupTotal>),
    /// A group's value is appended with its first document.
    First(Vec<RawBson>),
    /// `None` once the result has been taken.
    Other(Vec<Option<Box<dyn Accumulator>>>),
}

impl States {
    pub fn new(field: &AccumulatedField) -> States {
        let kind = match field.name() {
            "$sum" | "$count" => Kind::Sum(Vec::new()),
            "$avg" => Kind::Average(Vec::new()),
            "$first" => Kind::First(Vec::new()),
            _ => Kind::Other(Vec::new()),
        };
        States { kind, bytes: 0 }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn bytes_of(&self, group: usize) -> usize {
        match &self.kind {
            Kind::Sum(all) | Kind::Average(all) => total_bytes(&all[group]),
            Kind::First(all) => all
                .get(group)
                .map_or(0, |it| value_bytes(it.as_raw_bson_ref())),
            Kind::Other(all) => all[group].as_ref().map_or(0, |it| it.bytes()),
        }
    }

    /// Adds the next group, whose `_id` is `id`.
    pub fn begin(
        &mut self,
        field: &AccumulatedField,
        id: RawBsonRef<'_>,
    ) -> Result<(), DocumentError> {
        match &mut self.kind {
            Kind::Sum(all) | Kind::Average(all) => {
                all.push(GroupTotal::default());
                self.bytes += size_of::<GroupTotal>();
            }
            Kind::First(_) => {}
            Kind::Other(all) => {
                let accumulator = field.start(id)?;
                self.bytes += accumulator.bytes();
                all.push(Some(accumulator));
            }
        }
        Ok(())
    }

    /// Whether values go through [`States::with_accumulator`] rather than [`States::add`].
    pub fn is_boxed(&self) -> bool {
        matches!(self.kind, Kind::Other(_))
    }

    /// Whether a `$first` has its value. As in MongoDB's classic engine, later ones are not evaluated.
    #[inline]
    pub fn is_settled(&self, group: usize) -> bool {
        matches!(&self.kind, Kind::First(all) if group < all.len())
    }

    /// Adds a value to an accumulator that is not boxed.
    #[inline]
    pub fn add(&mut self, group: usize, value: Option<RawBsonRef<'_>>) {
        match &mut self.kind {
            Kind::Sum(all) | Kind::Average(all) => {
                if let Some(number) = value.and_then(Numeric::of) {
                    update(&mut all[group], &mut self.bytes, |it| it.add(number));
                }
            }
            Kind::First(all) if group == all.len() => {
                let value = value.unwrap_or(RawBsonRef::Null);
                self.bytes += value_bytes(value);
                all.push(raw::owned(value));
            }
            Kind::First(_) => {}
            Kind::Other(_) => unreachable!("the caller has asked `is_boxed`"),
        }
    }

    /// Lets `feed` add values to a boxed accumulator.
    #[inline]
    pub fn with_accumulator(
        &mut self,
        group: usize,
        feed: impl FnOnce(&mut dyn Accumulator) -> Result<(), DocumentError>,
    ) -> Result<(), DocumentError> {
        let Kind::Other(all) = &mut self.kind else {
            unreachable!("the caller has asked `is_boxed`");
        };
        let accumulator = all[group].as_mut().expect("the group is open");
        let before = accumulator.bytes();
        feed(accumulator.as_mut())?;
        self.bytes = self.bytes + accumulator.bytes() - before;
        Ok(())
    }

    /// Adds values that follow one in the same group.
    pub fn add_column(&mut self, group: usize, column: Column<'_>) -> Result<(), DocumentError> {
        match &mut self.kind {
            Kind::Sum(all) | Kind::Average(all) => {
                update(&mut all[group], &mut self.bytes, |it| it.add_column(column));
                Ok(())
            }
            Kind::First(_) => Ok(()),
            Kind::Other(_) => self.with_accumulator(group, |it| it.add_all(column)),
        }
    }

    /// Adds the value of each row to the group of that row.
    pub fn add_vector(&mut self, groups: &[u32], values: &Vector) -> Result<(), DocumentError> {
        let rows = groups.iter().map(|it| *it as usize).enumerate();
        match &mut self.kind {
            Kind::Sum(all) | Kind::Average(all) => {
                let mut totals = Totals(all, &mut self.bytes, groups);
                match values {
                    Vector::Int32(it) => totals.add(it.iter().map(|it| Some(Numeric::Int32(*it)))),
                    Vector::Int64(it) => totals.add(it.iter().map(|it| Some(Numeric::Int64(*it)))),
                    Vector::Double(it) => {
                        totals.add(it.iter().map(|it| Some(Numeric::Double(*it))))
                    }
                    Vector::Constant(Some(RawBson::Int32(it))) => {
                        totals.add(std::iter::repeat(Some(Numeric::Int32(*it))));
                    }
                    _ => totals.add(rows.map(|(row, _)| values.get(row).and_then(Numeric::of))),
                }
            }
            Kind::First(all) => {
                let mut next = all.len();
                for (row, group) in rows {
                    if group == next {
                        self.add(group, values.get(row));
                        next += 1;
                    }
                }
            }
            Kind::Other(_) => {
                for (row, group) in rows {
                    self.with_accumulator(group, |it| it.add(values.get(row)))?;
                }
            }
        }
        Ok(())
    }

    /// Ends a group and returns its result.
    pub fn take(&mut self, group: usize) -> RawBson {
        match &mut self.kind {
            Kind::Sum(all) => all[group].sum(),
            Kind::Average(all) => all[group].average(),
            Kind::First(all) => std::mem::replace(&mut all[group], RawBson::Null),
            Kind::Other(all) => all[group].take().expect("the group is open").finish(),
        }
    }
}

/// The totals of all groups, their memory, and the group of each row.
struct Totals<'a>(&'a mut [GroupTotal], &'a mut usize, &'a [u32]);

impl Totals<'_> {
    #[inline(always)]
    fn add(&mut self, numbers: impl Iterator<Item = Option<Numeric>>) {
        let mut grown = 0;
        for (group, number) in self.2.iter().zip(numbers) {
            if let Some(number) = number {
                update(&mut self.0[*group as usize], &mut grown, |it| {
                    it.add(number)
                });
            }
        }
        *self.1 += grown;
    }
}

#[inline(always)]
fn update(total: &mut GroupTotal, bytes: &mut usize, change: impl FnOnce(&mut GroupTotal)) {
    let before = total_bytes(total);
    change(total);
    *bytes += total_bytes(total) - before;
}

#[inline(always)]
fn total_bytes(total: &GroupTotal) -> usize {
    size_of::<GroupTotal>() + usize::from(total.is_general()) * GroupTotal::GENERAL_BYTES
}
