//! Splits Thai, which has no spaces between words, by longest match with backtracking. The
//! dictionary and the treatment of other text are those of Java, on which Lucene relies.

use std::ops::ControlFlow;
use std::sync::LazyLock;

use super::Emit;
use crate::chars::{first_chars, is_digit, is_letter, is_mark, run_length};
use crate::words::each_prefix;

/// Longer runs of letters are split in pieces, which bounds the memory for backtracking.
const RUN_BYTES_MAX: usize = 3 << 10;
/// The length of every Thai character.
const CHAR_BYTES: usize = 3;
const ET_CETERA: &str = "ฯลฯ";

static WORDS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut word = String::new();
    let entries = include_str!("../../data/thai_words.txt").split_ascii_whitespace();
    let expand = |entry: &str| {
        let (shared, rest) = entry.split_at(run_length(entry, |c| c.is_ascii_digit()));
        let shared = shared.parse().expect("an entry starts with a number");
        word = [first_chars(&word, shared), rest].concat();
        word.clone()
    };
    entries.map(expand).collect()
});

pub(super) fn split(text: &str, mut emit: impl Emit) -> ControlFlow<()> {
    let mut at = 0;
    while let Some(first) = text[at..].chars().next() {
        let rest = &text[at..];
        let run = run_length(
            &rest[..rest.floor_char_boundary(RUN_BYTES_MAX)],
            is_thai_letter,
        );
        let start = at;
        let mut cut = |end: usize| {
            let word = std::mem::replace(&mut at, start + end)..start + end;
            if text[word.clone()].starts_with(|c| is_letter(c) || is_digit(c)) {
                emit(word)?;
            }
            ControlFlow::Continue(())
        };
        if run == 0 {
            let end = if rest.starts_with(ET_CETERA) {
                ET_CETERA.len()
            } else {
                foreign_word(rest).max(first.len_utf8())
            };
            cut(end + run_length(&rest[end..], is_mark))?;
            continue;
        }
        // The marks of abbreviation and repetition end a run.
        let marks = ["ฯๆ", "ฯ", "ๆ"]
            .into_iter()
            .find(|it| rest[run..].starts_with(it) && !rest[run..].starts_with(ET_CETERA));
        let end = run + marks.map_or(0, str::len);
        boundaries(&rest[..end], end == rest.len())
            .into_iter()
            .chain([end])
            .try_for_each(cut)?;
    }
    ControlFlow::Continue(())
}

fn is_thai_letter(c: char) -> bool {
    matches!(c, '\u{e01}'..='\u{e2e}' | '\u{e30}'..='\u{e3a}' | '\u{e40}'..='\u{e44}' | '\u{e47}'..='\u{e4e}')
}

/// The length of the leading letters and digits of other scripts, with their inner punctuation.
fn foreign_word(text: &str) -> usize {
    let is_foreign = |c| (is_letter(c) || is_mark(c)) && !is_thai_letter(c);
    let mut previous = ' ';
    for (at, c) in text.char_indices() {
        let rest = &text[at + c.len_utf8()..];
        let continues = is_foreign(c)
            || is_digit(c)
            || (is_foreign(previous)
                && "-‐–—\u{ad}‧\"'.".contains(c)
                && rest.starts_with(is_foreign))
            || (is_digit(previous) && "\"',.".contains(c) && rest.starts_with(is_digit))
            || (at == 0 && "#$£¥€฿.".contains(c) && rest.starts_with(is_digit));
        if !continues {
            let is_unit = is_digit(previous) && "%&¢‰".contains(c);
            return if is_unit { at + c.len_utf8() } else { at };
        }
        previous = c;
    }
    text.len()
}

/// The offsets between the words of a run of letters.
fn boundaries(run: &str, ends_text: bool) -> Vec<usize> {
    // Java does not count a partial match of the text's last character as progress.
    let reach_max = run.len() - if ends_text { CHAR_BYTES } else { 0 };
    // For each offset that was reached, where the word before it starts.
    let mut reached_from = vec![None; run.len() / CHAR_BYTES + 1];
    // Offsets at which to look for a word, each with the start of the token that it completes.
    let mut untried = vec![(0, 0)];
    // The farthest offset that an attempt has matched, and the start of that attempt's token.
    let (mut farthest, mut best) = (0, 0);
    let (mut is_complete, mut is_leading) = (false, true);
    while let Some((at, start)) = untried.pop() {
        let matched = each_prefix(&WORDS, &run[at..], |word| {
            let end = at + WORDS[word].len();
            is_complete = end == run.len();
            if reached_from[end / CHAR_BYTES].is_none() {
                reached_from[end / CHAR_BYTES] = Some(start);
                untried.push((end, end));
            }
        });
        is_leading &= matched == 0;
        let reach = reach_max.min(at + matched);
        if is_complete || reach > farthest {
            (farthest, best) = (reach, start);
        }
        if is_complete {
            break;
        }
        // No sequence of words covers the run. The unknown part is joined to the next word.
        if untried.is_empty() && farthest + CHAR_BYTES < run.len() {
            // Leading letters that start no word stand alone.
            if is_leading {
                reached_from[farthest / CHAR_BYTES + 1] = Some(best);
                best = farthest + CHAR_BYTES;
            }
            farthest += CHAR_BYTES;
            untried.push((farthest, best));
        }
    }
    let starts = std::iter::successors(Some(best), |start| reached_from[start / CHAR_BYTES]);
    // An unknown part at the end is joined to the previous word.
    let mut boundaries: Vec<_> = starts
        .skip(usize::from(!is_complete))
        .filter(|start| *start > 0)
        .collect();
    boundaries.reverse();
    boundaries
}
