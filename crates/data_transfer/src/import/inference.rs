//! Infers the type of one cell of a CSV or TSV file.
//!
//! A value becomes a number only if that loses no information. `08001`, `+49 30` and a 20-digit
//! card number are codes rather than numbers, and stay text.

use bson::Bson;

/// From this many digits, a value that starts with `+` may be a phone number.
const PHONE_DIGITS_MIN: usize = 7;

/// The syntactic class of one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Look {
    Boolean,
    Integer,
    /// `2.5`, where the point cannot separate thousands.
    DecimalPoint,
    /// `1.200`: either 1.2, or 1200 if the comma is the decimal separator.
    Ambiguous,
    /// `1.200.000`: a number with points between thousands, or possibly an IPv4 address.
    Thousands,
    /// `1.234,75`: unambiguously a number with a decimal comma.
    ThousandsAndComma,
    /// `12e5`: a number, or a code that happens to have one letter.
    Scientific,
    /// `08001`, `+49.301230`, or an integer beyond 64 bits: converting it to a number would lose
    /// information.
    Code,
    /// `+49`: a country code, or a signed number beside negative ones.
    Plus,
    /// `2,5`: a number if the comma is the decimal separator.
    DecimalComma,
    /// `1,200,000`: a number with commas between thousands, or a list. Never read as a number.
    CommaGroups,
    /// `1,250.50`, where the comma cannot be the decimal separator. Never read as a number.
    CommaGroupsAndPoint,
    Text,
}

/// How numbers are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Notation {
    pub decimal_comma: bool,
}

/// The inferred value of a cell whose column says nothing about it.
pub(super) fn infer_alone(text: &str, notation: Notation) -> Bson {
    match infer(text, notation) {
        (Look::Plus, _) => Bson::String(text.to_owned()),
        (_, value) => value,
    }
}

/// Classifies `text` and converts it to the inferred type.
pub(super) fn infer(text: &str, notation: Notation) -> (Look, Bson) {
    let kept = |look| (look, Bson::String(text.to_owned()));
    let trimmed = text.trim_end();
    match trimmed {
        "true" | "True" | "TRUE" => return (Look::Boolean, Bson::Boolean(true)),
        "false" | "False" | "FALSE" => return (Look::Boolean, Bson::Boolean(false)),
        // No notation starts with a letter, and most text does.
        _ if trimmed.starts_with(|first: char| first.is_ascii_alphabetic()) => {
            return kept(Look::Text);
        }
        _ => {}
    }
    if let Some((look, plain)) = comma_notation(trimmed) {
        let read = match (notation.decimal_comma, look) {
            (true, _) => number(&plain),
            (false, Look::Ambiguous) => number(trimmed),
            (false, _) => return kept(look),
        };
        return read.map_or_else(|| kept(look), |(_, value)| (look, value));
    }
    match number(trimmed) {
        Some((Look::Code, _)) => kept(Look::Code),
        Some(read) => read,
        None => kept(comma_groups(trimmed).unwrap_or(Look::Text)),
    }
}

/// Recognizes a number with commas between thousands, or between lakhs as in `1,25,000.50`.
fn comma_groups(text: &str) -> Option<Look> {
    let (whole, look) = match text.split_once('.') {
        Some((whole, _)) => (whole, Look::CommaGroupsAndPoint),
        None => (text, Look::CommaGroups),
    };
    let (leading, last) = whole.rsplit_once(',')?;
    let mut inner = leading.split(',').skip(1);
    let is_grouped = last.len() == 3 && inner.all(|group| matches!(group.len(), 2 | 3));
    (is_grouped && number(&text.replace(',', "")).is_some()).then_some(look)
}

/// Recognizes a number with a decimal comma or with points between thousands, and rewrites it in
/// plain notation: `1.234,5` becomes `1234.5`.
pub(super) fn comma_notation(text: &str) -> Option<(Look, String)> {
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (whole, fraction) = match unsigned.split_once(',') {
        Some((whole, fraction)) => (whole, Some(fraction)),
        None => (unsigned, None),
    };
    let look = match (whole.split_once('.'), fraction) {
        (None, None) => return None,
        // In `1,250.50` the comma separates thousands.
        (_, Some(fraction)) if fraction.contains('.') => return None,
        (None, Some(_)) => Look::DecimalComma,
        (Some((first, rest)), _) => {
            let is_grouped = matches!(first.len(), 1..=3)
                && !first.starts_with('0')
                && digits(first)
                && rest.split('.').all(|it| it.len() == 3 && digits(it));
            match fraction {
                _ if !is_grouped => return None,
                Some(_) => Look::ThousandsAndComma,
                None if rest.len() == 3 => Look::Ambiguous,
                None => Look::Thousands,
            }
        }
    };
    if !whole
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'.')
    {
        return None;
    }
    let plain = text.replace('.', "").replace(',', ".");
    number(&plain).filter(|(look, _)| *look != Look::Code)?;
    Some((look, plain))
}

/// Parses a number such as `-12`, `.5` or `1.2e-05`; `None` for other text.
fn number(text: &str) -> Option<(Look, Bson)> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, Some(exponent)),
        None => (unsigned, None),
    };
    let (whole, fraction) = match mantissa.split_once('.') {
        Some((whole, fraction)) => (whole, Some(fraction)),
        None => (mantissa, None),
    };
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let sound_exponent = exponent.is_none_or(|exponent| {
        let exponent = exponent.strip_prefix(['-', '+']).unwrap_or(exponent);
        !exponent.is_empty() && digits(exponent)
    });
    let sound = digits(whole)
        && fraction.map_or(!whole.is_empty(), |fraction| {
            !fraction.is_empty() && digits(fraction)
        });
    if !sound || !sound_exponent {
        return None;
    }
    let code = Some((Look::Code, Bson::Null));
    let has_plus = text.starts_with('+');
    let may_be_phone = has_plus && whole.len() + fraction.map_or(0, str::len) >= PHONE_DIGITS_MIN;
    if may_be_phone || (whole.len() > 1 && whole.starts_with('0')) {
        return code;
    }
    if fraction.is_none() && exponent.is_none() {
        return match text.parse::<i64>() {
            Ok(number) => {
                let short = i32::try_from(number).map(Bson::Int32);
                let look = if has_plus { Look::Plus } else { Look::Integer };
                Some((look, short.unwrap_or(Bson::Int64(number))))
            }
            Err(_) => code,
        };
    }
    let number = text.parse::<f64>().ok().filter(|it| it.is_finite())?;
    let look = match fraction {
        None => Look::Scientific,
        Some(_) => Look::DecimalPoint,
    };
    Some((look, Bson::Double(number)))
}
