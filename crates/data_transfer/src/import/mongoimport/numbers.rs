//! The numbers of mongoimport's tables, which have the syntax of the Go language: `007`, `+5`,
//! `1.`, `1_000`, `inf` and `0x1p-2` are all numbers.

use bson::Bson;

/// The value of a cell that has no declared type.
pub(crate) fn number_or_text(text: String) -> Bson {
    match text.parse::<i64>() {
        Ok(integer) => i32::try_from(integer).map_or(Bson::Int64(integer), Bson::Int32),
        Err(_) => double(&text).map_or(Bson::String(text), Bson::Double),
    }
}

/// Parses a double; `None` for other text, and for a number beyond the range of doubles.
pub(crate) fn double(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if !unsigned.starts_with(|first: char| first.is_ascii_digit() || first == '.') {
        let named = text.parse::<f64>().ok()?;
        return (!named.is_nan() || unsigned == text).then_some(named);
    }
    let magnitude = match unsigned.strip_prefix("0x").or(unsigned.strip_prefix("0X")) {
        Some(digits) => hexadecimal(digits)?,
        None if unsigned.contains('_') => without_underscores(unsigned, 10)?.parse().ok()?,
        None => unsigned.parse().ok()?,
    };
    let sign = if text.starts_with('-') { -1.0 } else { 1.0 };
    magnitude.is_finite().then_some(sign * magnitude)
}

/// Removes the underscores, each of which must stand between two digits.
fn without_underscores(text: &str, radix: u32) -> Option<String> {
    let is_digit = |character: char| character.is_digit(radix);
    let mut places = text.match_indices('_').map(|(at, _)| at);
    let is_valid =
        places.all(|at| text[..at].ends_with(is_digit) && text[at + 1..].starts_with(is_digit));
    is_valid.then(|| text.replace('_', ""))
}

/// Parses the text after `0x`, such as `1.8p1`. The exponent is required.
fn hexadecimal(text: &str) -> Option<f64> {
    let text = without_underscores(text.strip_prefix('_').unwrap_or(text), 16)?;
    let (mantissa, exponent) = text.split_once(['p', 'P'])?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = Some([whole, fraction].concat()).filter(|it| !it.starts_with('+'))?;
    let digits = u128::from_str_radix(&digits, 16).ok()?;
    let exponent =
        i32::from(exponent.parse::<i16>().ok()?) - 4 * i32::try_from(fraction.len()).ok()?;
    // In two steps, because the power alone may be out of range.
    let half = exponent / 2;
    Some(digits as f64 * 2_f64.powi(half) * 2_f64.powi(exponent - half))
}
