//! What a pattern is charged on the [`document::work`] meter beyond a plain scan of the text.
//!
//! At worst, a search takes the length of the text times the size of the pattern with its counted
//! repetitions expanded. That size is derived from the pattern's text, so that the charge does not
//! depend on the version of the regex library.

/// The weight of a dot or a character class. A literal weighs 1, because few states of a run of
/// literals are active at once.
const CLASS: u32 = 8;
/// Covered by the charge for scanning the text.
const FREE: u32 = 8 * CLASS;
/// The weight that costs one step for each byte of text.
const WEIGHT_PER_STEP: u64 = 256;

/// The expanded size of a pattern, less [`FREE`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Cost(u32);

impl Cost {
    /// The cost of what [`super::rewrite`] returned.
    pub(super) fn of(rewritten: &str) -> Cost {
        Cost(weight(rewritten).saturating_sub(FREE))
    }

    pub(super) fn compile_steps(self) -> usize {
        self.0 as usize
    }

    pub(super) fn search_steps(self, text: &str) -> usize {
        let steps = u64::from(self.0) * text.len() as u64 / WEIGHT_PER_STEP;
        u32::try_from(steps).unwrap_or(u32::MAX) as usize
    }
}

fn weight(rewritten: &str) -> u32 {
    // In the innermost open group: the last item, which a repetition multiplies, and all before it.
    let (mut before, mut last) = (0_u32, 0_u32);
    let mut enclosing = Vec::new();
    let mut characters = rewritten.chars();
    while let Some(character) = characters.next() {
        let total = before.saturating_add(last);
        (before, last) = match character {
            '(' => {
                enclosing.push(total);
                (0, 0)
            }
            ')' => (enclosing.pop().unwrap_or(0), total),
            '{' => {
                let counts: String = characters.by_ref().take_while(|it| *it != '}').collect();
                let most = counts
                    .split(',')
                    .filter_map(|it| it.parse::<u32>().ok())
                    .max();
                (before, last.saturating_mul(most.unwrap_or(1).max(1)))
            }
            '?' | '*' | '+' => (before, last),
            '.' => (total, CLASS),
            '[' => {
                // Literal brackets are written by number, so these are balanced.
                let mut depth = 1;
                characters.find(|it| {
                    depth += i32::from(*it == '[') - i32::from(*it == ']');
                    depth == 0
                });
                (total, CLASS)
            }
            '\\' => match characters.next() {
                Some('p' | 'P') => {
                    characters.find(|it| *it == '}');
                    (total, CLASS)
                }
                Some('x') => {
                    characters.nth(1);
                    (total, 1)
                }
                _ => (total, 1),
            },
            _ => (total, 1),
        };
    }
    before.saturating_add(last)
}

#[cfg(test)]
mod tests {
    use bson::RawBsonRef;
    use document::work::{Limits, metered};

    use super::*;
    use crate::pattern::Pattern;

    /// These weights decide which log entries fail: a change needs a new edition.
    #[test]
    fn repetitions_multiply_the_weight_of_their_item() {
        for (rewritten, expected) in [
            ("abc", 3),
            ("a.*", 9),
            ("ab{2,10}", 11),
            (r"x([a[^0-9]]{10}\x7B){5,}", 406),
            (r"\p{L}{3}", 24),
            ("((.{65535}){65535}){65535}", u32::MAX),
        ] {
            assert_eq!(weight(rewritten), expected, "{rewritten}");
        }
    }

    #[test]
    fn a_large_pattern_on_a_large_text_exceeds_the_work_limit() {
        let search = |pattern: &str, bytes: usize| {
            let pattern = Pattern::compile(pattern, "").expect("a valid pattern");
            let (text, limits) = ("a".repeat(bytes), Limits::for_input(bytes));
            let found = metered(limits, || pattern.matches(RawBsonRef::String(&text))).0;
            let captured = metered(limits, || pattern.captures(&text).next().is_some()).0;
            assert_eq!(found, captured);
            found.ok()
        };
        assert_eq!(search("a[ab]{5000}c", 1 << 20), None);
        assert_eq!(search("^[ab]{0,5000}$", 5_000), Some(true));
        assert_eq!(search(r"^[\w.]{1,64}@[\w.]{1,128}$", 15 << 20), Some(false));
    }
}
