//! The cost of a pattern on the [`document::work`] meter, beyond a plain scan of the text.
//!
//! Compiling takes time and memory in proportion to the pattern with its counted repetitions
//! expanded, and at worst a search takes that size times the length of the text. The charges are
//! derived from the pattern's text, so that they do not depend on the version of the regex library.

/// The weight of a dot or a character class in a search. A literal weighs 1, because few states of
/// a run of literals are active at once.
const CLASS: u32 = 8;
/// The weight that is free, because the charge for scanning the text covers it.
const FREE: u32 = 8 * CLASS;
/// The weight that costs one step for each byte of text.
const WEIGHT_PER_STEP: u64 = 256;

/// Steps for compiling any pattern. A step of compiling allocates up to about 10 bytes.
const PATTERN_STEPS: u32 = 1 << 10;
/// Steps for compiling a literal or a class of ASCII characters.
const NARROW_STEPS: u32 = 8;
/// Like `NARROW_STEPS`, for a case-insensitive pattern.
const CASELESS_STEPS: u32 = 64;
/// Steps for compiling a dot or a class with characters of several bytes.
const WIDE_STEPS: u32 = 256;
/// Steps for compiling a Unicode property, which has up to 700 ranges.
const PROPERTY_STEPS: u32 = 1 << 14;
/// Steps for folding the case of a class that may span all of Unicode.
const FOLDING_STEPS: u32 = 1 << 18;
/// The cap on the charge for repetitions, since compiling stops at the program's size limit.
const REPEATED_STEPS_MAX: u32 = 1 << 21;

/// The charges of one pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cost {
    /// The weight of the pattern with its counted repetitions expanded, minus [`FREE`].
    weight: u32,
    compile_steps: u32,
    may_rescan: bool,
    ignores_case: bool,
}

impl Cost {
    /// The cost of a pattern that [`super::rewrite`] returned.
    pub(super) fn of(rewritten: &str, ignores_case: bool) -> Cost {
        Cost {
            weight: weight(rewritten).saturating_sub(FREE),
            compile_steps: compile_steps(rewritten, ignores_case),
            may_rescan: may_rescan(rewritten),
            ignores_case: ignores_case || sets_caseless(rewritten),
        }
    }

    /// The cost for the backtracking engine. It runs a counted repetition as a loop, so the
    /// repeated item counts only once. The exception is a look-behind, which steps over the whole
    /// repetition at once.
    pub(super) fn of_backtracking(rewritten: &str, ignores_case: bool) -> Cost {
        let mut parts = rewritten.split(super::rewrite::COUNTED_STEP);
        let mut once = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let counted = part.strip_prefix("){").and_then(|it| it.split_once('}'));
            match counted {
                Some((_, rest)) => once.extend([")", rest]),
                None => once.push_str(part),
            }
        }
        let mut cost = Cost::of(&once, ignores_case);
        if rewritten.contains("(?<") {
            cost.weight = cost.weight.max(weight(rewritten) / CLASS);
        }
        cost
    }

    pub(super) fn compile_steps(self) -> usize {
        self.compile_steps as usize
    }

    /// Like [`Cost::compile_steps`], but also counts each Unicode property inside brackets. This is
    /// not charged when a log entry is applied.
    pub(super) fn parse_steps(self, rewritten: &str) -> usize {
        let each = if self.ignores_case {
            FOLDING_STEPS
        } else {
            PROPERTY_STEPS
        };
        (self.compile_steps()).max(properties(rewritten).saturating_mul(each as usize))
    }

    pub(super) fn search_steps(self, text_bytes: usize) -> usize {
        let steps = u64::from(self.weight) * text_bytes as u64 / WEIGHT_PER_STEP;
        u32::try_from(steps).unwrap_or(u32::MAX) as usize
    }

    /// Steps for running the whole pattern once without repeating anything unboundedly.
    pub(super) fn backtrack_steps(self) -> usize {
        1 + self.search_steps(1)
    }

    /// Whether any part of the pattern ignores case.
    pub(super) fn ignores_case(self) -> bool {
        self.ignores_case
    }

    /// Whether finding a short match can take a scan to the end of the text.
    pub(super) fn may_rescan(self) -> bool {
        self.may_rescan
    }
}

#[derive(Clone, Copy)]
enum Token<'p> {
    Open,
    Close,
    /// A quantifier. `most` is the largest count in braces, or 1 if there are no braces.
    Repeat {
        most: u32,
        is_unbounded: bool,
    },
    Literal(char),
    /// A dot, a property or brackets, as written.
    Class(&'p str),
}

fn tokens(rewritten: &str) -> impl Iterator<Item = Token<'_>> {
    let mut characters = rewritten.chars();
    std::iter::from_fn(move || {
        let start = characters.as_str();
        let taken = |rest: &std::str::Chars<'_>| &start[..start.len() - rest.as_str().len()];
        Some(match characters.next()? {
            '(' => Token::Open,
            ')' => Token::Close,
            '{' => {
                characters.find(|it| *it == '}');
                let counts = taken(&characters).split(['{', ',', '}']);
                Token::Repeat {
                    most: counts.flat_map(str::parse).fold(1, u32::max),
                    is_unbounded: taken(&characters).ends_with(",}"),
                }
            }
            quantifier @ ('?' | '*' | '+') => Token::Repeat {
                most: 1,
                is_unbounded: quantifier != '?',
            },
            '.' => Token::Class("."),
            '[' => {
                // Literal brackets are escaped numerically, so these are balanced.
                let mut depth = 1;
                characters.find(|it| {
                    depth += i32::from(*it == '[') - i32::from(*it == ']');
                    depth == 0
                });
                Token::Class(taken(&characters))
            }
            '\\' => match characters.next() {
                Some('p' | 'P') => {
                    characters.find(|it| *it == '}');
                    Token::Class(taken(&characters))
                }
                Some('x') => {
                    characters.nth(1);
                    Token::Literal('\\')
                }
                _ => Token::Literal('\\'),
            },
            character => Token::Literal(character),
        })
    })
}

/// The sum of `size` over the literals and classes, with counted repetitions expanded.
fn expanded(rewritten: &str, size: impl Fn(Token<'_>) -> u32) -> u32 {
    // Sizes within the innermost open group: `last` is that of the last item, which a repetition
    // multiplies, and `before` that of all earlier items.
    let (mut before, mut last) = (0_u32, 0_u32);
    let mut enclosing = Vec::new();
    for token in tokens(rewritten) {
        let total = before.saturating_add(last);
        (before, last) = match token {
            Token::Open => {
                enclosing.push(total);
                (0, 0)
            }
            Token::Close => (enclosing.pop().unwrap_or(0), total),
            Token::Repeat { most, .. } => (before, last.saturating_mul(most)),
            Token::Literal(_) | Token::Class(_) => (total, size(token)),
        };
    }
    before.saturating_add(last)
}

fn weight(rewritten: &str) -> u32 {
    expanded(rewritten, |token| match token {
        Token::Class(_) => CLASS,
        _ => 1,
    })
}

fn sets_caseless(rewritten: &str) -> bool {
    rewritten.split("(?").skip(1).any(|group| {
        let mut flags = group.chars().take_while(char::is_ascii_alphabetic);
        flags.any(|flag| flag == 'i')
    })
}

fn compile_steps(rewritten: &str, ignores_case: bool) -> u32 {
    let ignores_case = ignores_case || sets_caseless(rewritten);
    let narrow = if ignores_case {
        CASELESS_STEPS
    } else {
        NARROW_STEPS
    };
    let size = |token: Token<'_>| match token {
        Token::Class(class) if has_property(class) => PROPERTY_STEPS,
        Token::Class(class) if class == "." || class.contains('^') || !class.is_ascii() => {
            WIDE_STEPS
        }
        _ => narrow,
    };
    // Each class is built and folded once, before the size limit applies.
    let once = tokens(rewritten).map(|token| match token {
        Token::Class(class) if ignores_case => size(token).saturating_add(folding_steps(class)),
        _ => size(token),
    });
    let repeated = expanded(rewritten, size).min(REPEATED_STEPS_MAX);
    once.fold(0, u32::saturating_add)
        .max(repeated)
        .saturating_add(PATTERN_STEPS)
}

/// The number of Unicode properties in a pattern. Literal backslashes are escaped numerically.
pub(super) fn properties(rewritten: &str) -> usize {
    rewritten.matches(r"\p").count() + rewritten.matches(r"\P").count()
}

fn has_property(class: &str) -> bool {
    class.contains(r"\p") || class.contains(r"\P")
}

/// The steps for case-folding a class. Folding visits every character of the class, before any
/// outermost negation is applied.
fn folding_steps(class: &str) -> u32 {
    if has_property(class) || class.rfind('^').is_some_and(|position| position > 1) {
        return FOLDING_STEPS;
    }
    let neighbours = class.chars().zip(class.chars().skip(1));
    let range_ends = neighbours.filter_map(|(dash, end)| (dash == '-').then_some(end));
    range_ends.map(|end| u32::from(end) / 4).max().unwrap_or(0)
}

/// Whether a search can scan far beyond the end of its match. That takes a preferred alternative or
/// an optional group that eventually fails, together with an unbounded repetition.
fn may_rescan(rewritten: &str) -> bool {
    // Unbounded repetitions so far, and their number at the start of each open group.
    let (mut unbounded, mut enclosing) = (0, Vec::new());
    let (mut has_alternatives, mut follows_unbounded_group) = (false, false);
    for token in tokens(rewritten) {
        let is_after_group = std::mem::take(&mut follows_unbounded_group);
        match token {
            Token::Open => enclosing.push(unbounded),
            Token::Close => follows_unbounded_group = enclosing.pop() != Some(unbounded),
            Token::Repeat { .. } if is_after_group => return true,
            Token::Repeat { is_unbounded, .. } => unbounded += usize::from(is_unbounded),
            Token::Literal(character) => has_alternatives |= character == '|',
            Token::Class(_) => {}
        }
    }
    has_alternatives && unbounded > 0
}

#[cfg(test)]
mod tests {
    use bson::RawBsonRef;
    use document::Edition;
    use document::work::{Limits, metered};

    use super::*;
    use crate::pattern::Pattern;

    /// These weights decide which log entries fail, so a change needs a new `Edition`.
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

    /// These charges decide which log entries fail, so a change needs a new `Edition`.
    #[test]
    fn compiling_is_charged_by_the_size_of_the_program() {
        for (rewritten, expected) in [
            ("abc", 24),
            ("(?i)k{100}", 6_464),
            ("[a-z]{100}", 800),
            ("[^a]{100}", 25_600),
            (r"\p{L}{100}", 1_638_400),
            (r"(?i)[0-9[^0-9]]", 262_656),
            ("(?i)[а-я]", 787),
            ("(.{65535}){65535}", REPEATED_STEPS_MAX),
            (&r"\p{L}".repeat(256), 1 << 22),
        ] {
            let steps = compile_steps(rewritten, false) - PATTERN_STEPS;
            assert_eq!(steps, expected, "{rewritten}");
        }
    }

    #[test]
    fn only_a_pattern_that_may_rescan_is_charged_for_each_match() {
        let count = |pattern: &str, bytes: usize| {
            let pattern =
                Pattern::compile_capturing(pattern, "", Edition::Third).expect("a valid pattern");
            let text = "A".repeat(bytes);
            // A small limit, so that the quadratic cases fail quickly.
            let limits = Limits {
                steps: 100_000,
                ..Limits::for_input(0)
            };
            metered(limits, || pattern.captures(&text).count()).0.ok()
        };
        for pattern in [".*[^A-Z]|[A-Z]", "A(.*B)?", "A(?:A{2,}B)*"] {
            assert_eq!(count(pattern, 500), Some(500), "{pattern}");
            assert_eq!(count(pattern, 50_000), None, "{pattern}");
        }
        for pattern in ["A|B", r"A\d*", r"(A)(\s*)", r"A(BC)?\d*"] {
            assert_eq!(count(pattern, 50_000), Some(50_000), "{pattern}");
        }
    }

    #[test]
    fn a_large_pattern_on_a_large_text_exceeds_the_work_limit() {
        let search = |pattern: &str, bytes: usize| {
            let pattern = Pattern::compile(pattern, "", Edition::Third).expect("a valid pattern");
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
