//! Reads the options of a definition or query by MongoDB's rules for search: null means absent, no
//! type is coerced, and every error has code 8.

use std::fmt::Display;
use std::ops::RangeInclusive;

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::{DocumentError, ErrorKind, display, raw};

/// An error with the code that MongoDB reports for invalid search definitions and queries.
pub fn invalid(message: impl Into<String>) -> DocumentError {
    const UNKNOWN_ERROR: i32 = 8;
    DocumentError::location(UNKNOWN_ERROR, message)
}

/// An error for a feature that MongoDB has and this server does not.
pub fn unsupported(feature: impl Display) -> DocumentError {
    let message = format!("{feature} is not supported");
    DocumentError::new(ErrorKind::CommandNotSupported, message)
}

pub fn type_name(value: RawBsonRef<'_>) -> &'static str {
    display::type_name(value.element_type())
}

/// A document of options.
pub struct Options<'a> {
    document: &'a RawDocument,
    /// The document's location in the specification, as a prefix for error messages.
    context: String,
}

impl<'a> Options<'a> {
    pub fn new(document: &'a RawDocument, context: impl Into<String>) -> Options<'a> {
        let context = context.into();
        Options { document, context }
    }

    pub fn error(&self, name: &str, problem: impl Display) -> DocumentError {
        invalid(format!("{}: \"{name}\" {problem}", self.context))
    }

    /// Rejects every option that is not in `names`.
    pub fn allow_only(&self, names: &[&str]) -> Result<(), DocumentError> {
        match raw::elements(self.document).find(|option| !names.contains(&option.name)) {
            Some(option) => Err(self.error(option.name, "is not a recognized option")),
            None => Ok(()),
        }
    }

    /// Reads an option with one of the methods below, and fails if it is absent.
    pub fn required<T>(
        &self,
        name: &str,
        read: impl FnOnce(&Self, &str) -> Result<Option<T>, DocumentError>,
    ) -> Result<T, DocumentError> {
        read(self, name)?.ok_or_else(|| self.error(name, "is required"))
    }

    pub fn value(&self, name: &str) -> Option<RawBsonRef<'a>> {
        raw::field(self.document, name).filter(|value| !matches!(value, RawBsonRef::Null))
    }

    pub fn string(&self, name: &str) -> Result<Option<&'a str>, DocumentError> {
        self.typed(name, "a string", |value| value.as_str())
    }

    pub fn boolean(&self, name: &str) -> Result<Option<bool>, DocumentError> {
        self.typed(name, "a boolean", |value| value.as_bool())
    }

    pub fn array(&self, name: &str) -> Result<Option<&'a RawArray>, DocumentError> {
        self.typed(name, "an array", |value| value.as_array())
    }

    pub fn document(&self, name: &str) -> Result<Option<&'a RawDocument>, DocumentError> {
        self.typed(name, "a document", |value| value.as_document())
    }

    pub fn options(&self, name: &str) -> Result<Option<Options<'a>>, DocumentError> {
        let nested = |document| Options::new(document, format!("{}.{name}", self.context));
        Ok(self.document(name)?.map(nested))
    }

    /// An int, long or whole double in `range`.
    pub fn integer(
        &self,
        name: &str,
        range: RangeInclusive<usize>,
    ) -> Result<Option<usize>, DocumentError> {
        let Some(value) = self.value(name) else {
            return Ok(None);
        };
        let integer = match value {
            RawBsonRef::Int32(integer) => usize::try_from(integer).ok(),
            RawBsonRef::Int64(integer) => usize::try_from(integer).ok(),
            RawBsonRef::Double(double) if double.fract() == 0.0 => {
                usize::try_from(double as i64).ok()
            }
            _ => None,
        };
        if integer.is_some_and(|integer| range.contains(&integer)) {
            return Ok(integer);
        }
        let (min, max) = range.into_inner();
        let found = display::excerpt(value);
        let problem = format!("must be an integer from {min} to {max}, not {found}");
        Err(self.error(name, problem))
    }

    /// The value that `choices` pairs with the option's string.
    pub fn choice<T: Copy>(
        &self,
        name: &str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, DocumentError> {
        let Some(found) = self.string(name)? else {
            return Ok(None);
        };
        if let Some((_, value)) = choices.iter().find(|(choice, _)| *choice == found) {
            return Ok(Some(*value));
        }
        let choices: Vec<&str> = choices.iter().map(|(choice, _)| *choice).collect();
        let problem = format!("must be one of {}, not \"{found}\"", choices.join(", "));
        Err(self.error(name, problem))
    }

    fn typed<T>(
        &self,
        name: &str,
        expected: &str,
        convert: impl FnOnce(RawBsonRef<'a>) -> Option<T>,
    ) -> Result<Option<T>, DocumentError> {
        let mismatch = |value| {
            let found = type_name(value);
            self.error(name, format!("must be {expected}, not {found}"))
        };
        let converted = |value| convert(value).ok_or_else(|| mismatch(value));
        self.value(name).map(converted).transpose()
    }
}
