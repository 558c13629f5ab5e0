//! Chooses the decimal separator and the column types of a CSV or TSV file from the kinds of values
//! in its columns.
//!
//! A *code* is a digit string that would lose information as a number, such as the postal code
//! `08001`. A single code makes its whole column text, because a query on a column that mixes
//! strings and numbers would match only some of the rows.

use super::inference::{Look, Notation};

const NUMBERS: &[Look] = &[
    Look::Integer,
    Look::Plus,
    Look::DecimalPoint,
    Look::Ambiguous,
    Look::Scientific,
];
/// The kinds of value that are numbers only if the comma is the decimal separator.
const COMMA_NUMBERS: &[Look] = &[Look::DecimalComma, Look::ThousandsAndComma, Look::Thousands];
/// The kinds of value which show that commas separate thousands.
const COMMA_GROUPS: &[Look] = &[Look::CommaGroupsAndPoint, Look::CommaGroups];

/// The first example of each kind of value in one column, formatted for use in messages.
#[derive(Clone, Debug, Default)]
pub(super) struct ColumnSummary {
    examples: Vec<(Look, String)>,
    /// The same for the values that start with `+`.
    plus_examples: Vec<(Look, String)>,
    has_negative_number: bool,
}

/// The decimal separator that the values of the whole file suggest.
#[derive(Clone, Copy)]
pub(super) enum Separator {
    Point,
    /// The values are inconclusive, but the delimiter is a semicolon, which usually accompanies
    /// decimal commas.
    Unknown,
    /// Some values look like `2,5`, which could also be a list.
    ProbablyComma,
    Comma,
}

/// How to read one column.
pub(super) struct Decision {
    /// Whether every value is imported as a string.
    pub is_text: bool,
    pub notice: Option<String>,
}

impl Separator {
    /// Infers the separator from the columns of a file that was read without `--decimal-comma`.
    pub fn of<'a>(columns: impl Iterator<Item = &'a ColumnSummary> + Clone, delimiter: u8) -> Self {
        let others = [Look::Text, Look::CommaGroups];
        let numeric = columns.filter(|it| it.example(&others).is_none() && it.code().is_none());
        let any = |look| numeric.clone().any(|column| column.has(look));
        let has_point = any(Look::DecimalPoint) || any(Look::CommaGroupsAndPoint);
        if any(Look::ThousandsAndComma) && !has_point {
            Separator::Comma
        } else if any(Look::ThousandsAndComma) || (any(Look::DecimalComma) && !has_point) {
            Separator::ProbablyComma
        } else if delimiter == b';' && !has_point {
            Separator::Unknown
        } else {
            Separator::Point
        }
    }

    pub fn notation(self) -> Notation {
        Notation {
            decimal_comma: matches!(self, Separator::Comma),
        }
    }
}

impl ColumnSummary {
    /// Records a non-empty value, if it is the first of its kind in the column.
    pub fn note(&mut self, look: Look, text: &str, line: u64) {
        self.has_negative_number |= text.starts_with('-') && NUMBERS.contains(&look);
        let add = |examples: &mut Vec<(Look, String)>| {
            if examples.iter().all(|(known, _)| *known != look) {
                let text: String = text.chars().take(40).collect();
                examples.push((look, format!("{text:?} in line {line}")));
            }
        };
        add(&mut self.examples);
        if text.starts_with('+') {
            add(&mut self.plus_examples);
        }
    }

    fn has(&self, look: Look) -> bool {
        self.example(&[look]).is_some()
    }

    fn example(&self, looks: &[Look]) -> Option<&str> {
        let found = self.examples.iter().find(|(look, _)| looks.contains(look));
        found.map(|(_, example)| example.as_str())
    }

    /// An example of a code, if the column has one.
    fn code(&self) -> Option<&str> {
        let phone = self.example(&[Look::Plus]);
        let phone = phone.filter(|_| !self.has_negative_number);
        self.example(&[Look::Code]).or(phone)
    }

    /// What the column was taken for, if a value is not stored as the number or text that it looks
    /// like.
    pub fn guess(&self, is_text: bool) -> Option<String> {
        if is_text {
            let example = self.code().or(self.example(&[Look::Text]))?;
            return Some(format!("only text (because of {example})"));
        }
        self.has(Look::Boolean).then(|| "booleans".to_owned())
    }

    /// Returns a notice if values lose their `+`, given that the column does not stay text.
    pub fn plus_notice(&self, name: &str, notation: Notation) -> Option<String> {
        let (_, example) = self.plus_examples.iter().find(|(look, _)| {
            NUMBERS.contains(look) || (notation.decimal_comma && COMMA_NUMBERS.contains(look))
        })?;
        Some(format!(
            "column {name:?} has values with a plus sign ({example}), which are imported as \
             numbers; to keep them as text, use --columns-have-types"
        ))
    }

    /// Decides how to read the column called `name`.
    pub fn decide(&self, name: &str, separator: Separator) -> Decision {
        let notation = separator.notation();
        let may_be_code = self.has(Look::Scientific)
            || (notation.decimal_comma && (self.has(Look::Thousands) || self.has(Look::Ambiguous)));
        let (is_text, notice) = if self.code().is_some() || (may_be_code && self.has(Look::Text)) {
            (true, None)
        } else if let Some((is_text, notice)) = self.comma_groups(notation) {
            (is_text, Some(notice))
        } else if let Some((is_text, notice)) = self.ambiguity(separator) {
            (is_text, Some(notice))
        } else {
            (false, self.mixture(notation))
        };
        let notice = notice.map(|notice| format!("column {name:?} {notice}"));
        Decision { is_text, notice }
    }

    /// Handles values like `1,250.50`. Returns whether the whole column stays text, and a notice
    /// for the user; `None` if there is nothing to report.
    fn comma_groups(&self, notation: Notation) -> Option<(bool, String)> {
        let example = self.example(COMMA_GROUPS)?;
        let misread = self.example(COMMA_NUMBERS);
        let misread = misread.or(self.example(&[Look::Ambiguous]));
        match misread.filter(|_| notation.decimal_comma) {
            Some(other) => Some((
                true,
                format!("is imported as text: {other} is ambiguous beside {example}"),
            )),
            None if self.has(Look::Text) => None,
            None => Some((
                false,
                format!(
                    "has values with commas between thousands ({example}), which are imported as \
                     text; remove those commas to import numbers"
                ),
            )),
        }
    }

    /// Handles ambiguous values like `1.200`. Returns whether the whole column stays text, and a
    /// notice for the user; `None` if there is nothing to report.
    fn ambiguity(&self, separator: Separator) -> Option<(bool, String)> {
        let example = self.example(&[Look::Ambiguous])?;
        let hint = "if the point separates thousands, use --decimal-comma";
        match (separator, self.example(&[Look::DecimalPoint])) {
            (Separator::Comma, Some(point)) => Some((
                true,
                format!("is imported as text: {example} is ambiguous beside {point}"),
            )),
            (Separator::ProbablyComma, None) => Some((
                true,
                format!("is imported as text: {example} is ambiguous; {hint}"),
            )),
            (Separator::Unknown, None) if !self.has(Look::Text) => Some((
                false,
                format!("is read with a decimal point ({example}); {hint}"),
            )),
            _ => None,
        }
    }

    /// Returns a notice if the column mixes types, or seems to have decimal commas that stay text.
    fn mixture(&self, notation: Notation) -> Option<String> {
        let (mut number, mut text) = (self.example(NUMBERS), self.example(&[Look::Text]));
        let comma = self.example(&[Look::DecimalComma, Look::ThousandsAndComma]);
        if notation.decimal_comma {
            number = number.or(self.example(COMMA_NUMBERS));
        } else if let (Some(example), None) = (comma, text) {
            return Some(format!(
                "is imported as text ({example}); if the comma is a decimal separator, use \
                 --decimal-comma"
            ));
        } else {
            text = text.or(self.example(COMMA_NUMBERS));
        }
        let boolean = self.example(&[Look::Boolean]);
        let kinds: Vec<String> = [("numbers", number), ("booleans", boolean), ("text", text)]
            .into_iter()
            .filter_map(|(kind, example)| Some(format!("{kind} ({})", example?)))
            .collect();
        (kinds.len() > 1).then(|| {
            format!(
                "mixes {}; each value keeps its own type. Use --columns-have-types to set one type",
                kinds.join(" and ")
            )
        })
    }
}
