//! The state of `$sum` or `$avg` in one of many groups. It stays small and cheap while it has seen
//! only integers, which is the usual case.

use bson::raw::RawBson;
use document::number::Numeric;

use super::column::Column;
use super::total::Total;

/// Below this magnitude, the doubles that [`Total`] keeps beside its integers have no rounding
/// error, so the integer sum alone determines its state.
const EXACT_MAX: u64 = 1 << 52;

#[derive(Default)]
pub(crate) struct GroupTotal {
    /// How many numbers were added.
    count: u64,
    /// Their sum, and whether one was an int64, until `general` takes over.
    sum: i64,
    is_wide: bool,
    general: Option<Box<Total>>,
}

impl GroupTotal {
    /// The memory of a state that has left the integers.
    pub const GENERAL_BYTES: usize = size_of::<Total>();

    pub fn is_general(&self) -> bool {
        self.general.is_some()
    }

    #[inline]
    pub fn add(&mut self, number: Numeric) {
        self.count += 1;
        if let (None, Some(integer)) = (&self.general, number.as_integer())
            && integer.unsigned_abs() < EXACT_MAX
            && (self.sum + integer).unsigned_abs() < EXACT_MAX
        {
            self.sum += integer;
            self.is_wide |= matches!(number, Numeric::Int64(_));
        } else {
            self.general().add(number);
        }
    }

    pub fn add_column(&mut self, column: Column<'_>) {
        self.count += self.general().add_column(column);
    }

    pub fn sum(&self) -> RawBson {
        match (&self.general, i32::try_from(self.sum)) {
            (Some(total), _) => total.value(),
            (None, Ok(sum)) if !self.is_wide => RawBson::Int32(sum),
            (None, _) => RawBson::Int64(self.sum),
        }
    }

    pub fn average(&self) -> RawBson {
        match &self.general {
            _ if self.count == 0 => RawBson::Null,
            Some(total) => total.average(self.count),
            None => RawBson::Double(self.sum as f64 / self.count as f64),
        }
    }

    #[inline]
    fn general(&mut self) -> &mut Total {
        let (sum, is_wide) = (self.sum, self.is_wide);
        self.general
            .get_or_insert_with(|| Box::new(Total::of_exact_integers(sum, is_wide)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn number() -> impl Strategy<Value = Numeric> {
        let near = |center: i64| (-3..3i64).prop_map(move |it| Numeric::Int64(center + it));
        prop_oneof![
            8 => any::<i32>().prop_map(Numeric::Int32),
            2 => near(0),
            2 => near(1 << 51),
            1 => near(-(1 << 52)),
            1 => any::<i64>().prop_map(Numeric::Int64),
            1 => (-1e3..1e3).prop_map(Numeric::Double),
            1 => Just(Numeric::Decimal(document::order::Decimal::from_integer(7))),
        ]
    }

    proptest! {
        #[test]
        fn it_has_the_results_of_a_total(numbers in prop::collection::vec(number(), 1..8)) {
            let (mut small, mut total) = (GroupTotal::default(), Total::new());
            for (number, count) in numbers.into_iter().zip(1..) {
                small.add(number);
                total.add(number);
                prop_assert_eq!(small.sum(), total.value());
                prop_assert_eq!(small.average(), total.average(count));
            }
        }
    }
}
