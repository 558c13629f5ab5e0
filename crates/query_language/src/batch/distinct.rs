//! Finds the rows of a batch that repeat the values of an earlier row, so that an operator, a
//! predicate or a group lookup runs once for each combination.

use super::vector::Vector;

/// The search ends once the combinations exceed three quarters of the rows seen by this many.
const SLACK: usize = 48;
/// More probes than this mean that the values were chosen to collide.
const PROBES_MAX: usize = 16;
/// 2^64 divided by the golden ratio.
const FIBONACCI_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
const VACANT: u32 = u32::MAX;

/// The combinations of values in some vectors. Rows with the same number have identical values;
/// the converse need not hold.
pub(crate) struct Distinct {
    /// The first row of each combination, ascending.
    pub firsts: Vec<u32>,
    /// The position of each row's combination in `firsts`.
    pub numbers: Vec<u32>,
}

impl Distinct {
    /// `None` if too few of the `rows` rows are repetitions. There must be a row.
    pub fn of<'v>(vectors: impl IntoIterator<Item = &'v Vector>, rows: usize) -> Option<Distinct> {
        let mut distinct = Distinct {
            firsts: vec![0],
            numbers: vec![0; rows],
        };
        for vector in vectors {
            match vector {
                Vector::Constant(_) => {}
                Vector::Int32(all) => distinct.refine(all.iter().map(|it| *it as u64))?,
                Vector::Int64(all) | Vector::Date(all) => {
                    distinct.refine(all.iter().map(|it| *it as u64))?;
                }
                Vector::Double(all) => distinct.refine(all.iter().map(|it| it.to_bits()))?,
                Vector::Boolean(all) => distinct.refine(all.iter().map(|it| u64::from(*it)))?,
                Vector::Coded(codes, values)
                    if distinct.firsts.len() * values.len() <= 4 * rows =>
                {
                    distinct.refine_directly(codes, values.len());
                }
                Vector::Coded(codes, _) => {
                    distinct.refine(codes.iter().map(|it| u64::from(*it)))?
                }
                Vector::Mixed(_) | Vector::Irregular => return None,
            }
        }
        Some(distinct)
    }

    /// Splits the combinations by one more word per row.
    fn refine(&mut self, words: impl Iterator<Item = u64>) -> Option<()> {
        let bits = (2 * self.numbers.len()).next_power_of_two().ilog2();
        let mut slots = vec![VACANT; 1 << bits];
        let mut keys: Vec<(u64, u32)> = Vec::new();
        self.firsts.clear();
        for (row, (number, word)) in self.numbers.iter_mut().zip(words).enumerate() {
            let key = (word, *number);
            let mixed = (word ^ word >> 32).wrapping_add(u64::from(*number) << 40);
            let start = (mixed.wrapping_mul(FIBONACCI_MULTIPLIER) >> (u64::BITS - bits)) as usize;
            let mut probes = (start..start + PROBES_MAX).map(|it| it & ((1 << bits) - 1));
            let at = probes.find(|at| keys.get(slots[*at] as usize).is_none_or(|it| *it == key))?;
            if slots[at] == VACANT {
                if keys.len() > row / 4 * 3 + SLACK {
                    return None;
                }
                slots[at] = keys.len() as u32;
                keys.push(key);
                self.firsts.push(row as u32);
            }
            *number = slots[at];
        }
        Some(())
    }

    /// Like [`Distinct::refine`] for `codes` below `count`, with a slot for every possible pair.
    fn refine_directly(&mut self, codes: &[u32], count: usize) {
        let mut slots = vec![VACANT; self.firsts.len() * count];
        self.firsts.clear();
        for (row, (number, code)) in self.numbers.iter_mut().zip(codes).enumerate() {
            let slot = &mut slots[*number as usize * count + *code as usize];
            if *slot == VACANT {
                *slot = self.firsts.len() as u32;
                self.firsts.push(row as u32);
            }
            *number = *slot;
        }
    }
}
