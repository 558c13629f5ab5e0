//! The shortcuts of the locale methods of strings and numbers, for American English.

use std::borrow::Cow;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use icu_collator::{Collator, CollatorBorrowed};
use shell_shortcuts::{Answer, Call};

/// The languages that convert the case of some letters in their own way.
const SPECIAL_CASES: [&[u8; 2]; 4] = [b"az", b"el", b"lt", b"tr"];
const DECIMAL_PLACES: usize = 3;
/// The size of a text that is converted on the stack.
const SHORT_TEXT_BYTES: usize = 32;

/// `toLocaleLowerCase` or `toLocaleUpperCase`.
pub(crate) fn case<const TO_UPPER: bool>(call: &Call<'_, '_>) -> Option<Answer> {
    if let Some(locale) = call.arguments().next().filter(|it| !it.is_undefined()) {
        locale.text()?.read_bytes(|name| {
            let language = name.first_chunk()?.map(|it| it.to_ascii_lowercase());
            (!SPECIAL_CASES.contains(&&language)).then_some(())
        })?;
    }
    call.this.text()?.read_bytes(|bytes| {
        // A letter's other case takes at most three times its bytes.
        let (mut short, mut long) = ([0; 3 * SHORT_TEXT_BYTES + 4], Vec::new());
        let is_ascii = bytes.is_ascii();
        let length_max = bytes.len() * if is_ascii { 1 } else { 3 } + 4;
        let buffer = short.get_mut(..length_max).unwrap_or_else(|| {
            long = vec![0; length_max];
            &mut long
        });
        let length = if is_ascii {
            (buffer.iter_mut().zip(bytes)).for_each(|(to, from)| *to = ascii_case(*from, TO_UPPER));
            Some(bytes.len())
        } else {
            convert_case(bytes, buffer, TO_UPPER)
        };
        Some(length.map_or(Answer::Original, |it| call.new_text(&buffer[..it])))
    })
}

#[inline]
fn ascii_case(byte: u8, to_upper: bool) -> u8 {
    if to_upper {
        byte.to_ascii_uppercase()
    } else {
        byte.to_ascii_lowercase()
    }
}

/// Returns the length of the result, or `None` for an unpaired surrogate, which the engine must keep.
#[inline]
fn convert_case(text: &[u8], result: &mut [u8], to_upper: bool) -> Option<usize> {
    // By code point, the bytes of the other case, or 0. Unicode's tables take many times as long.
    static KNOWN: [[AtomicU32; 0x20000]; 2] = [const { [const { AtomicU32::new(0) }; 0x20000] }; 2];
    let (mut at, mut length) = (0, 0);
    while let Some(&first) = text.get(at) {
        if first.is_ascii() {
            result[length] = ascii_case(first, to_upper);
            (at, length) = (at + 1, length + 1);
            continue;
        }
        let bytes = text.get(at..at + first.leading_ones() as usize)?;
        let lead = usize::from(first) & (0xff >> bytes.len());
        let code = bytes[1..]
            .iter()
            .fold(lead, |code, it| code << 6 | usize::from(it & 0x3f));
        let known = KNOWN[usize::from(to_upper)].get(code);
        let converted = match known.map(|it| it.load(Ordering::Relaxed)) {
            None => u32::from_le_bytes(*bytes.first_chunk()?),
            Some(_) if code == 'Σ' as usize && !to_upper => {
                let is_final = is_final_sigma(&text[..at], &text[at + bytes.len()..])?;
                u16::from_le_bytes(if is_final { [0xcf, 0x82] } else { [0xcf, 0x83] }).into()
            }
            Some(0) => {
                let letter = str::from_utf8(bytes).ok()?;
                let other = if to_upper {
                    letter.to_uppercase()
                } else {
                    letter.to_lowercase()
                };
                let end = length + other.len();
                result[length..end].copy_from_slice(other.as_bytes());
                if other.len() <= 4 {
                    let packed = other.bytes().rfold(0, |all, it| all << 8 | u32::from(it));
                    known?.store(packed, Ordering::Relaxed);
                }
                (at, length) = (at + bytes.len(), end);
                continue;
            }
            Some(converted) => converted,
        };
        result[length..length + 4].copy_from_slice(&converted.to_le_bytes());
        length += 4 - converted.leading_zeros() as usize / 8;
        at += bytes.len();
    }
    Some(length)
}

/// Whether a sigma between these texts ends a word. `None` if only the engine can tell.
fn is_final_sigma(before: &[u8], after: &[u8]) -> Option<bool> {
    let counts = |it: &u8| !matches!(it, b'\'' | b'.' | b':' | b'^' | b'`');
    let is_letter = |nearest: Option<&u8>, pair: Option<&[u8; 2]>| match (nearest, pair) {
        (None, _) => Some(false),
        (Some(byte @ ..0x80), _) => Some(byte.is_ascii_alphabetic()),
        (
            _,
            Some(
                [0xce, 0x86 | 0x88..=0x8a | 0x8c | 0x8e..=0xa1 | 0xa3..=0xbf] | [0xcf, 0x80..=0x8e],
            ),
        ) => Some(true),
        _ => None,
    };
    let before = &before[..before.iter().rposition(counts).map_or(0, |it| it + 1)];
    let after = &after[after.iter().position(counts).unwrap_or(after.len())..];
    Some(
        is_letter(before.last(), before.last_chunk())?
            && !is_letter(after.first(), after.first_chunk())?,
    )
}

/// `localeCompare` without a locale.
pub(crate) fn compare(call: &Call<'_, '_>) -> Option<Answer> {
    static ENGLISH: LazyLock<Option<CollatorBorrowed<'static>>> =
        LazyLock::new(|| Collator::try_new(Default::default(), Default::default()).ok());
    let mut arguments = call.arguments();
    let other = arguments.next().filter(|_| arguments.len() == 0)?.text()?;
    let order = call.this.text()?.read_bytes(|left| {
        other.read_bytes(|right| {
            Some(
                ENGLISH
                    .as_ref()?
                    .compare_utf8(&well_formed(left), &well_formed(right)),
            )
        })
    })?;
    Some(Answer::Number(f64::from(order as i8)))
}

/// Turns unpaired surrogates, which the collator would take for one character, into private-use
/// characters of the same order.
fn well_formed(text: &[u8]) -> Cow<'_, [u8]> {
    let mut result = Cow::Borrowed(text);
    for (at, pair) in text.windows(2).enumerate() {
        if let [0xed, 0xa0..=0xbf] = pair {
            result.to_mut()[at] = 0xee;
        }
    }
    result
}

/// `toLocaleString` of a bigint, without a locale.
pub(crate) fn bigint_text(call: &Call<'_, '_>) -> Option<Answer> {
    const SHORT_LIMBS: usize = 8;
    /// A limb has less than 10 digits, or 13 bytes with separators. Groups are written in threes.
    const fn text_bytes(limbs: usize) -> usize {
        13 * limbs + 13
    }
    let convert = |limbs: &[u32]| {
        let (mut copy, mut text) = ([0; SHORT_LIMBS], [0; text_bytes(SHORT_LIMBS)]);
        let Some(copy) = copy.get_mut(..limbs.len()) else {
            let mut text = vec![0; text_bytes(limbs.len())];
            return call.new_text(write_bigint(&mut limbs.to_vec(), &mut text));
        };
        copy.copy_from_slice(limbs);
        call.new_text(write_bigint(copy, &mut text))
    };
    (call.arguments().len() == 0).then(|| call.this.read_bigint(convert))?
}

/// Writes a number in two's complement, with separators, at the end of `text`. Overwrites `limbs`.
#[inline]
fn write_bigint<'t>(mut limbs: &mut [u32], text: &'t mut [u8]) -> &'t [u8] {
    const BILLION: u64 = 1_000_000_000;
    let is_negative = limbs.last().is_some_and(|it| it.cast_signed() < 0);
    if is_negative {
        let mut carry = true;
        for limb in &mut *limbs {
            (*limb, carry) = (!*limb).overflowing_add(carry.into());
        }
    }
    let mut start = text.len();
    while !limbs.is_empty() {
        let mut rest = 0;
        for limb in limbs.iter_mut().rev() {
            let dividend = rest << 32 | u64::from(*limb);
            (*limb, rest) = ((dividend / BILLION) as u32, dividend % BILLION);
        }
        while let [lower @ .., 0] = limbs {
            limbs = lower;
        }
        for group in [rest % 1000, rest / 1000 % 1000, rest / 1_000_000] {
            let [a, b, c] = [group / 100, group / 10 % 10, group % 10].map(|it| b'0' + it as u8);
            start -= 4;
            text[start..start + 4].copy_from_slice(&[b',', a, b, c]);
        }
    }
    while start + 1 < text.len() && matches!(text[start], b',' | b'0') {
        start += 1;
    }
    text[start - 1] = b'-';
    &text[start - usize::from(is_negative)..]
}

/// `toLocaleString` of a number, without a locale. Like ICU, it rounds the shortest decimal form,
/// not the binary value.
pub(crate) fn number_text(call: &Call<'_, '_>) -> Option<Answer> {
    let number = call.this.number().filter(|_| call.arguments().len() == 0)?;
    let sign = if number.is_sign_negative() { "-" } else { "" };
    if !number.is_finite() {
        let infinity = || format!("{sign}∞");
        let text = number.is_nan().then(|| "NaN".to_owned());
        return Some(Answer::Text(text.unwrap_or_else(infinity)));
    }
    // Rust and JavaScript round a tie in the last digit differently, which matters only here.
    let shortest = match (1e9..1e21).contains(&number.abs()) {
        true => call
            .this
            .read_text(|it| Some(it.trim_start_matches('-').to_owned()))?,
        false => number.abs().to_string(),
    };
    let Some((whole, fraction)) = shortest.split_once('.') else {
        return Some(Answer::Text(format!("{sign}{}", grouped(&shortest))));
    };
    // A number with a fraction is below 2^52, so its ten-thousandths fit.
    let places = fraction
        .bytes()
        .chain([b'0'; DECIMAL_PLACES])
        .take(DECIMAL_PLACES + 1);
    let digits = whole.bytes().chain(places);
    let scaled = (digits.fold(0, |sum, it| sum * 10 + u128::from(it - b'0')) + 5) / 10;
    let unit = 10_u128.pow(DECIMAL_PLACES as u32);
    let (whole, fraction) = (grouped(&(scaled / unit).to_string()), scaled % unit);
    let text = format!("{sign}{whole}.{fraction:0DECIMAL_PLACES$}");
    let text = text.trim_end_matches('0').trim_end_matches('.');
    Some(Answer::Text(text.to_owned()))
}

/// Separates the thousands of a whole number.
fn grouped(number: &str) -> String {
    let digits = number.trim_start_matches('-').len();
    let (first, mut rest) = number.split_at(number.len() - digits.saturating_sub(1) / 3 * 3);
    let mut text = String::with_capacity(number.len() * 2);
    text.push_str(first);
    while let Some((group, others)) = rest.split_at_checked(3) {
        text.push(',');
        text.push_str(group);
        rest = others;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bigints_are_written_with_separators() {
        let powers = (0..39).map(|it| 10_i128.pow(it));
        let edges = powers.chain((0..127).map(|it| 1 << it));
        let numbers = edges.flat_map(|it| [it - 1, it, -it, -it - 1]);
        for number in numbers.chain([i128::MIN, i128::MAX]) {
            let mut limbs = [0, 32, 64, 96].map(|shift| (number >> shift) as u32);
            let text = write_bigint(&mut limbs, &mut [0; 65]).to_vec();
            assert_eq!(text, grouped(&number.to_string()).as_bytes());
        }
    }

    #[test]
    fn conversions_agree_with_unicode() {
        for letter in '\0'..='\u{1ffff}' {
            for text in [
                format!("é{letter}é"),
                format!("α{letter}Σ"),
                format!("αΣ{letter}α"),
                format!("Σ{letter}"),
            ] {
                for (to_upper, expected) in
                    [(false, text.to_lowercase()), (true, text.to_uppercase())]
                {
                    let mut result = vec![0; 3 * text.len() + 4];
                    if let Some(length) = convert_case(text.as_bytes(), &mut result, to_upper) {
                        assert_eq!(&result[..length], expected.as_bytes(), "{text}");
                    }
                }
            }
        }
    }
}
