//! The shortcuts of the locale methods of strings and numbers, for American English.

use std::borrow::Cow;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use icu_collator::{Collator, CollatorBorrowed};
use platform::shortcut::{Answer, Call};

/// The languages that convert the case of some letters in their own way.
const SPECIAL_CASES: [&[u8; 2]; 4] = [b"az", b"el", b"lt", b"tr"];
const DECIMAL_PLACES: usize = 3;
/// The size of a result that is built on the stack. An `i64` with its separators needs 26 bytes.
const SHORT_TEXT_BYTES: usize = 32;

/// `toLocaleLowerCase` or `toLocaleUpperCase`.
pub(crate) fn case<const TO_UPPER: bool>(call: &Call<'_, '_>) -> Option<Answer> {
    if let Some(locale) = call.arguments().next().filter(|it| !it.is_undefined()) {
        locale.text()?.read_bytes(|name| {
            let language = name.first_chunk()?.map(|it| it.to_ascii_lowercase());
            (!SPECIAL_CASES.contains(&&language)).then_some(())
        })?;
    }
    let convert = |it: &u8| {
        if TO_UPPER {
            it.to_ascii_uppercase()
        } else {
            it.to_ascii_lowercase()
        }
    };
    call.this.text()?.read_bytes(|bytes| {
        let mut short = [0; SHORT_TEXT_BYTES];
        let mut long: Vec<u8>;
        let text = match short.get_mut(..bytes.len()) {
            Some(text) => {
                text.iter_mut()
                    .zip(bytes)
                    .for_each(|(to, from)| *to = convert(from));
                text
            }
            None => {
                long = bytes.iter().map(convert).collect();
                &mut long
            }
        };
        Some(
            match bytes.is_ascii() || convert_beyond_ascii(text, TO_UPPER) {
                true => call.new_text(text),
                false => Answer::Original,
            },
        )
    })
}

/// Converts the letters outside of ASCII in place. Returns `false` if that is not possible.
fn convert_beyond_ascii(text: &mut [u8], to_upper: bool) -> bool {
    let mut at = 0;
    while let Some(first) = text.get(at) {
        let length = match first {
            ..0x80 => Some(1),
            0xc2..0xe0 => convert_character::<2>(&mut text[at..], to_upper),
            0xe1 | 0xe2 => convert_character::<3>(&mut text[at..], to_upper),
            // The scripts of South and East Asia have no case.
            0xe0 | 0xe3..=0xe9 | 0xeb..=0xed => Some(3),
            _ => None,
        };
        let Some(length) = length else { return false };
        at += length;
    }
    true
}

/// Converts the first character, which has `N` bytes and is below U+3000, if the result is as long.
/// Returns `N`.
#[inline]
fn convert_character<const N: usize>(text: &mut [u8], to_upper: bool) -> Option<usize> {
    // Searching the tables of Unicode takes many times as long as this cache. 0 is an empty entry.
    static KNOWN: [[AtomicU32; 0x3000]; 2] = [const { [const { AtomicU32::new(0) }; 0x3000] }; 2];
    let bytes: &mut [u8; N] = text.first_chunk_mut()?;
    let code = bytes[1..]
        .iter()
        .fold(usize::from(bytes[0] & 0x1f), |code, it| {
            code << 6 | usize::from(it & 0x3f)
        });
    let entry = &KNOWN[usize::from(to_upper)][code];
    if entry.load(Ordering::Relaxed) == 0 {
        let converted = match str::from_utf8(bytes).ok()? {
            letter if to_upper => letter.to_uppercase(),
            // Its lower case depends on the position in the word.
            "Σ" => return None,
            letter => letter.to_lowercase(),
        };
        let mut padded = [0; 4];
        padded[..N].copy_from_slice((converted.len() == N).then_some(converted.as_bytes())?);
        entry.store(u32::from_ne_bytes(padded), Ordering::Relaxed);
    }
    bytes.copy_from_slice(&entry.load(Ordering::Relaxed).to_ne_bytes()[..N]);
    Some(N)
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
    let number = call.this.bigint().filter(|_| call.arguments().len() == 0)?;
    let Some(number) = number.small_bigint() else {
        return number.read_text(|digits| Some(Answer::Text(grouped(digits))));
    };
    // The digits are written from the right, and skip every fourth place.
    let (mut text, mut start) = ([b','; SHORT_TEXT_BYTES], SHORT_TEXT_BYTES);
    let mut rest = number.unsigned_abs();
    loop {
        start -= if start % 4 == 1 { 2 } else { 1 };
        text[start] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    text[start - 1] = b'-';
    Some(call.new_text(&text[start - usize::from(number < 0)..]))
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
    fn a_conversion_in_place_agrees_with_unicode() {
        for letter in '\u{80}'..='\u{1ffff}' {
            let text = format!("é{letter}");
            for (to_upper, expected) in [(false, text.to_lowercase()), (true, text.to_uppercase())]
            {
                let mut bytes = text.clone().into_bytes();
                if convert_beyond_ascii(&mut bytes, to_upper) {
                    assert_eq!(bytes, expected.as_bytes(), "{text}");
                }
            }
        }
    }
}
