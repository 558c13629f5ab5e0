//! Tables of suffix rules, of which the first that matches is applied.
//!
//! A table is a list of items, separated by spaces:
//!
//! | Item | Meaning |
//! |---|---|
//! | `s` | Removes the suffix. |
//! | `ies=y` | Replaces the suffix. |
//! | `!news`, `!-ss` | The previous rule skips this word, or the words with this ending. |
//! | `word>4` | The following rules need a word of more than 4 characters. |
//! | `stem>2` | The following rules need more than 2 characters before the suffix. |

/// Applies a table to a word, and returns whether a rule matched. The table is parsed once.
macro_rules! rules {
    ($word:expr, $table:expr) => {
        table!($table).apply($word, |_| true)
    };
}

macro_rules! table {
    ($table:expr) => {{
        use $crate::stem::suffixes::Suffixes;
        static TABLE: std::sync::LazyLock<Suffixes> =
            std::sync::LazyLock::new(|| Suffixes::parse($table));
        &*TABLE
    }};
}

const BUCKETS: usize = 64;

pub(super) struct Suffixes {
    by_last_byte: Vec<Vec<Rule>>,
}

struct Rule {
    suffix: &'static str,
    replacement: &'static str,
    word_chars_min: usize,
    exceptions: Vec<&'static str>,
}

impl Suffixes {
    pub fn parse(table: &'static str) -> Suffixes {
        let mut rules: Vec<Rule> = Vec::new();
        let (mut chars_min, mut counts_stem) = (0, false);
        for item in table.split_ascii_whitespace() {
            if let Some((counted, bound)) = item.split_once('>') {
                chars_min = bound.parse::<usize>().expect("a bound is a number") + 1;
                counts_stem = counted == "stem";
            } else if let Some(exception) = item.strip_prefix('!') {
                rules
                    .last_mut()
                    .expect("an exception follows a rule")
                    .exceptions
                    .push(exception);
            } else {
                let (suffix, replacement) = item.split_once('=').unwrap_or((item, ""));
                let word_chars_min = chars_min + if counts_stem { length(suffix) } else { 0 };
                rules.push(Rule {
                    suffix,
                    replacement,
                    word_chars_min,
                    exceptions: Vec::new(),
                });
            }
        }
        let mut by_last_byte: Vec<_> = (0..BUCKETS).map(|_| Vec::new()).collect();
        for rule in rules {
            by_last_byte[bucket(rule.suffix)].push(rule);
        }
        Suffixes { by_last_byte }
    }

    /// Applies the first matching rule whose stem passes `allows`.
    pub fn apply(&self, word: &mut String, allows: impl Fn(&str) -> bool) -> bool {
        let is_excepted = |it: &&str| {
            it.strip_prefix('-')
                .map_or(word == it, |ending| has_suffix(word, ending))
        };
        let found = self.by_last_byte[bucket(word)].iter().find(|rule| {
            has_suffix(word, rule.suffix)
                && length(word) >= rule.word_chars_min
                && !rule.exceptions.iter().any(is_excepted)
                && allows(&word[..word.len() - rule.suffix.len()])
        });
        if let Some(rule) = found {
            word.truncate(word.len() - rule.suffix.len());
            word.push_str(rule.replacement);
        }
        found.is_some()
    }
}

pub(super) fn length(word: &str) -> usize {
    word.chars().count()
}

/// Removes the first of `prefixes` whose remainder passes `allows`, and returns it.
pub(super) fn remove_prefix<'p>(
    word: &mut String,
    prefixes: &[&'p str],
    allows: impl Fn(&str) -> bool,
) -> Option<&'p str> {
    let prefix = prefixes
        .iter()
        .find(|it| word.strip_prefix(**it).is_some_and(&allows))?;
    word.drain(..prefix.len());
    Some(prefix)
}

/// Faster than `ends_with` when most candidates differ near the end.
fn has_suffix(word: &str, suffix: &str) -> bool {
    word.len() >= suffix.len()
        && word
            .bytes()
            .rev()
            .zip(suffix.bytes().rev())
            .all(|(a, b)| a == b)
}

fn bucket(text: &str) -> usize {
    text.bytes().next_back().map_or(0, usize::from) % BUCKETS
}
