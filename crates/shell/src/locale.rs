//! The shortcuts of the locale methods of strings and numbers, for American English.

use std::borrow::Cow;
use std::sync::LazyLock;

use icu_collator::{Collator, CollatorBorrowed};
use platform::shortcut::{Answer, Call};

/// The languages that convert the case of some letters in their own way.
const SPECIAL_CASES: [&[u8; 2]; 4] = [b"az", b"el", b"lt", b"tr"];
const DECIMAL_PLACES: usize = 3;

/// `toLocaleLowerCase` or `toLocaleUpperCase`.
pub(crate) fn case(convert: impl Fn(&str) -> String) -> impl Fn(&Call<'_, '_>) -> Option<Answer> {
    move |call| {
        if let Some(locale) = call.arguments().next().filter(|it| !it.is_undefined()) {
            locale.text()?.read_bytes(|name| {
                let language = name.first_chunk()?.map(|it| it.to_ascii_lowercase());
                (!SPECIAL_CASES.contains(&&language)).then_some(())
            })?;
        }
        // The result must keep an unpaired surrogate.
        let converted = |bytes: &[u8]| Some(Answer::Text(convert(str::from_utf8(bytes).ok()?)));
        call.this.text()?.read_bytes(converted)
    }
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
    number.read_text(|digits| Some(Answer::Text(grouped(digits))))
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
        text.extend([",", group]);
        rest = others;
    }
    text
}
