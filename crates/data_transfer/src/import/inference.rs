//! What type a value of a table reads as, and what a whole column does.
//!
//! A value becomes a number only where that keeps all it says: `08001`, `+49 30` and the 20 digits
//! of a card are codes. One code makes its whole column text, for a column that holds some codes as
//! text and some as numbers finds neither.

use bson::Bson;

/// What one value looks like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Look {
    Boolean,
    Number,
    /// `12e5`: a number, or a code that happens to have one letter.
    Scientific,
    /// Digits that a number would lose.
    Code,
    /// `2,5`: a number where the comma is the decimal sign.
    DecimalComma,
    Text,
}

/// How numbers are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Notation {
    pub decimal_comma: bool,
}

/// The type a text reads as, and its value so.
pub(super) fn infer(text: &str, notation: Notation) -> (Look, Bson) {
    let kept = |look| (look, Bson::String(text.to_owned()));
    let trimmed = text.trim_end();
    match trimmed {
        "true" | "True" | "TRUE" => return (Look::Boolean, Bson::Boolean(true)),
        "false" | "False" | "FALSE" => return (Look::Boolean, Bson::Boolean(false)),
        _ => {}
    }
    if trimmed.bytes().filter(|byte| *byte == b',').count() == 1 {
        let pointed = trimmed.replace(',', ".");
        return match number(&pointed) {
            Some((Look::Number, value)) if !trimmed.contains('.') => match notation.decimal_comma {
                true => (Look::Number, value),
                false => kept(Look::DecimalComma),
            },
            _ => kept(Look::Text),
        };
    }
    match number(trimmed) {
        Some((Look::Code, _)) => kept(Look::Code),
        Some(read) => read,
        None => kept(Look::Text),
    }
}

/// `-12`, `.5`, `1.2e-05`; nothing for other texts.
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
    if text.starts_with('+') || (whole.len() > 1 && whole.starts_with('0')) {
        return code;
    }
    if fraction.is_none() && exponent.is_none() {
        return match text.parse::<i64>() {
            Ok(number) => {
                let short = i32::try_from(number).map(Bson::Int32);
                Some((Look::Number, short.unwrap_or(Bson::Int64(number))))
            }
            Err(_) => code,
        };
    }
    let number = text.parse::<f64>().ok().filter(|it| it.is_finite())?;
    let look = match fraction {
        None => Look::Scientific,
        Some(_) => Look::Number,
    };
    Some((look, Bson::Double(number)))
}

/// A value that stands for its kind in a message, and its line.
type Example = Option<(String, u64)>;

/// What was seen in one column.
#[derive(Clone, Debug, Default)]
pub(super) struct ColumnSummary {
    boolean: Example,
    number: Example,
    scientific: Example,
    code: Example,
    decimal_comma: Example,
    text: Example,
}

impl ColumnSummary {
    /// Notes one value that is not empty.
    pub fn note(&mut self, look: Look, text: &str, line: u64) {
        let example = match look {
            Look::Boolean => &mut self.boolean,
            Look::Number => &mut self.number,
            Look::Scientific => &mut self.scientific,
            Look::Code => &mut self.code,
            Look::DecimalComma => &mut self.decimal_comma,
            Look::Text => &mut self.text,
        };
        if example.is_none() {
            *example = Some((text.to_owned(), line));
        }
    }

    /// Whether every value of the column is text.
    pub fn is_text(&self) -> bool {
        self.code.is_some() || (self.scientific.is_some() && self.text.is_some())
    }

    /// What the user should know about the column.
    pub fn warning(&self, column: &str) -> Option<String> {
        if self.is_text() {
            return None;
        }
        let shown = |example: &Example| {
            let (text, line) = example.as_ref()?;
            let text: String = text.chars().take(40).collect();
            Some(format!("{text:?} in line {line}"))
        };
        if let (Some(example), None) = (shown(&self.decimal_comma), shown(&self.text)) {
            return Some(format!(
                "column {column:?} is imported as text ({example}); if the comma is a \
                 decimal separator, use --decimal-comma"
            ));
        }
        let number = shown(&self.number).or_else(|| shown(&self.scientific));
        let text = shown(&self.text).or_else(|| shown(&self.decimal_comma));
        let kinds = [
            number.map(|example| format!("numbers ({example})")),
            shown(&self.boolean).map(|example| format!("booleans ({example})")),
            text.map(|example| format!("text ({example})")),
        ];
        let kinds: Vec<String> = kinds.into_iter().flatten().collect();
        (kinds.len() > 1).then(|| {
            format!(
                "column {column:?} mixes {}; each value keeps its own type. Use \
                 --columns-have-types to set one type",
                kinds.join(" and ")
            )
        })
    }
}
