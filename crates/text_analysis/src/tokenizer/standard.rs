//! Finds words by the rules of UAX #29, and emoji by those of UTS #51. As in Lucene, a run of a
//! script without spaces (Thai, Lao, Khmer, Myanmar) is one token, and so is each Han or Hiragana
//! character.

use std::ops::{ControlFlow, Range};

use icu_properties::props::{ExtendedPictographic, LineBreak, Script, WordBreak};
use icu_properties::{CodePointMapData, CodePointSetData};

use crate::chars::{first_chars, run_length};

/// Emits each token, and whether it is known to be in lower case.
#[inline]
pub(crate) fn split(
    text: &str,
    length_max: usize,
    mut emit: impl FnMut(Range<usize>, bool) -> ControlFlow<()>,
) -> ControlFlow<()> {
    let bytes = text.as_bytes();
    let mut at = 0;
    while let Some(&first) = bytes.get(at) {
        let start = at;
        let (length, mut is_lowercase) = ascii_run(&bytes[at..]);
        let mut end = start + length;
        if length == 0 && first.is_ascii() && !matches!(first, b'_' | b'#' | b'*') {
            at += 1;
            continue;
        }
        if length > 0
            && length <= length_max
            && matches!(
                bytes[end..],
                [] | [b' ' | b'\n' | b'-', ..] | [b'.' | b',', b' ', ..]
            )
        {
            at = end + 1;
        } else {
            // A long run is cut at once, so that it is not scanned again for each piece.
            while end - at > length_max {
                emit(at..at + length_max, false)?;
                at += length_max;
            }
            if at > start {
                continue;
            }
            let (length, is_token) = segment(&text[at..], length_max);
            at += length;
            if !is_token {
                continue;
            }
            (end, is_lowercase) = (at, false);
        }
        emit(start..end, is_lowercase)?;
    }
    ControlFlow::Continue(())
}

/// The number of leading ASCII letters and digits, and whether none is a capital. Testing eight
/// bytes at once saves a mispredicted branch at the end of most words.
#[inline]
fn ascii_run(bytes: &[u8]) -> (usize, bool) {
    const ONES: u64 = u64::MAX / 255;
    const HIGH: u64 = ONES * 0x80;
    let (mut length, mut capitals) = (0, 0);
    loop {
        let rest = &bytes[length..];
        let chunk = match rest.first_chunk() {
            Some(chunk) => u64::from_le_bytes(*chunk),
            None => rest
                .iter()
                .rfold(0, |chunk, byte| chunk << 8 | u64::from(*byte)),
        };
        // Sets the high bit of each byte whose low seven bits are at least `bound`.
        let at_least = |bound: u8| (chunk & !HIGH) + ONES * u64::from(0x80 - bound);
        let between = |first: u8, last: u8| at_least(first) & !at_least(last + 1);
        let upper = between(b'A', b'Z') & HIGH;
        let others = (chunk | !(upper | between(b'a', b'z') | between(b'0', b'9'))) & HIGH;
        capitals |= upper & others.wrapping_sub(1) & !others;
        length += others.trailing_zeros() as usize / 8;
        if others != 0 {
            return (length, capitals == 0);
        }
    }
}

/// The length in bytes of the first segment of `text`, and whether it is a token.
pub(super) fn segment(text: &str, length_max: usize) -> (usize, bool) {
    // Counting characters is only needed for a segment that may be too long.
    let window = &text[..text.floor_char_boundary(4 * length_max)];
    let found = whole_segment(window);
    if found.0 <= length_max {
        return found;
    }
    whole_segment(first_chars(window, length_max))
}

pub(super) fn word_break(c: char) -> WordBreak {
    match c {
        // Lucene follows a version of Unicode in which these marks separate words.
        '\u{55a}'..='\u{55c}' | '\u{55e}' | '\u{55f}' | '\u{58a}' | '\u{b8}' => WordBreak::Other,
        _ => CodePointMapData::<WordBreak>::new().get(c),
    }
}

fn whole_segment(text: &str) -> (usize, bool) {
    let Some(first) = text.chars().next() else {
        return (0, false);
    };
    let class = word_break(first);
    if is_alphanumeric(class) || matches!(class, WordBreak::Katakana | WordBreak::ExtendNumLet) {
        return word(text, class);
    }
    let rest = &text[first.len_utf8()..];
    let extension = |rest| run_length(rest, |c| is_extension(word_break(c)));
    let more = if matches!(
        CodePointMapData::<Script>::new().get(first),
        Script::Han | Script::Hiragana
    ) {
        Some(extension(rest))
    } else if is_unspaced(first) {
        Some(run_length(rest, |c| {
            is_unspaced(c) || is_extension(word_break(c))
        }))
    } else if class == WordBreak::RegionalIndicator {
        let after_flag = rest.strip_prefix(|c| word_break(c) == class);
        after_flag.map(|after| rest.len() - after.len() + extension(after))
    } else if matches!(first, '#' | '*') {
        let keycap = ["\u{20e3}", "\u{fe0f}\u{20e3}"]
            .into_iter()
            .find(|it| rest.starts_with(it));
        keycap.map(str::len)
    } else if is_pictograph(first) {
        let mut previous = first;
        Some(run_length(rest, |c| {
            let is_joined = std::mem::replace(&mut previous, c) == '\u{200d}';
            (is_extension(word_break(c)) && c != '\u{fe0e}') || (is_joined && is_pictograph(c))
        }))
    } else {
        None
    };
    (first.len_utf8() + more.unwrap_or(0), more.is_some())
}

/// Rules WB4 to WB13b. Connectors such as `_` are no token on their own.
fn word(text: &str, mut last: WordBreak) -> (usize, bool) {
    use WordBreak as W;
    let (mut end, mut is_token) = (0, false);
    // Punctuation that belongs to the word only if a suitable character follows.
    let mut middle = None;
    for (at, c) in text.char_indices() {
        let class = word_break(c);
        if is_extension(class) {
            if middle.is_none() {
                end = at + c.len_utf8();
            }
            continue;
        }
        let joins = match (last, middle, class) {
            (_, None, W::ExtendNumLet)
            | (W::Katakana | W::ExtendNumLet, None, W::Katakana)
            | (
                W::ALetter | W::HebrewLetter,
                Some(W::MidLetter | W::MidNumLet | W::SingleQuote),
                W::ALetter | W::HebrewLetter,
            )
            | (W::HebrewLetter, Some(W::DoubleQuote), W::HebrewLetter)
            | (W::Numeric, Some(W::MidNum | W::MidNumLet | W::SingleQuote), W::Numeric) => true,
            _ => middle.is_none() && last != W::Katakana && is_alphanumeric(class),
        };
        if joins {
            (last, middle, end) = (class, None, at + c.len_utf8());
            is_token |= class != W::ExtendNumLet;
        } else if c == ' ' || middle.replace(class).is_some() {
            break;
        } else if (last, class) == (W::HebrewLetter, W::SingleQuote) {
            end = at + 1;
        }
    }
    (end, is_token)
}

fn is_alphanumeric(class: WordBreak) -> bool {
    matches!(
        class,
        WordBreak::ALetter | WordBreak::HebrewLetter | WordBreak::Numeric
    )
}

fn is_extension(class: WordBreak) -> bool {
    matches!(
        class,
        WordBreak::Extend | WordBreak::Format | WordBreak::ZWJ
    )
}

fn is_unspaced(c: char) -> bool {
    CodePointMapData::<LineBreak>::new().get(c) == LineBreak::ComplexContext
}

fn is_pictograph(c: char) -> bool {
    // Recent versions of Unicode removed symbols such as ★ and ♪ from the property.
    matches!(c, '\u{2600}'..='\u{2605}' | '\u{2607}'..='\u{2612}' | '\u{2614}'..='\u{2685}' | '\u{2690}'..='\u{2705}')
        || matches!(c, '\u{2708}'..='\u{2712}' | '\u{2763}'..='\u{2767}' | '\u{1f000}'..='\u{1f0ff}')
        || matches!(c, '\u{1f300}'..='\u{1f53d}' | '\u{1f546}'..='\u{1f64f}' | '\u{1f680}'..='\u{1f6ff}')
        || CodePointSetData::new::<ExtendedPictographic>().contains(c)
}
