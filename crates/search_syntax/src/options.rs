//! Reads the options of definitions and queries. A null option counts as absent, an unknown option
//! is an error, and every error names the full path of its option.

use std::fmt::Display;
use std::ops::RangeInclusive;

use bson::{RawBsonRef, RawDocument};
use document::{DocumentError, ErrorKind, display, raw};

/// The result of reading an option.
pub type Result<T> = std::result::Result<T, DocumentError>;

/// Bounds the recursion over definitions and queries.
pub const NESTING_MAX: usize = 100;
/// The range of an integer option that has no limit of its own beyond that of an int32.
pub const NON_NEGATIVE: RangeInclusive<u32> = 0..=i32::MAX as u32;
/// Like [`NON_NEGATIVE`], without zero.
pub const POSITIVE: RangeInclusive<u32> = 1..=i32::MAX as u32;

/// An error with MongoDB's code `UnknownError`, which Atlas Search uses for all of its errors.
pub fn invalid(message: impl Into<String>) -> DocumentError {
    DocumentError::location(8, message)
}

/// An error with the code `CommandNotSupported`, for a feature that only MongoDB has.
pub fn unsupported(feature: impl Display) -> DocumentError {
    let message = format!("{feature} is not supported");
    DocumentError::new(ErrorKind::CommandNotSupported, message)
}

/// The name of a value's type, for error messages.
pub fn type_name(value: RawBsonRef<'_>) -> &'static str {
    display::type_name(value.element_type())
}

/// A value in a definition or query, with its dotted path for error messages.
#[derive(Clone)]
pub struct Setting<'a> {
    /// The value as the client sent it.
    pub value: RawBsonRef<'a>,
    place: String,
    depth: usize,
}

/// The options of a document that have not been read yet.
pub struct Options<'a> {
    unread: Vec<(&'a str, RawBsonRef<'a>)>,
    whole: Setting<'a>,
}

impl<'a> Setting<'a> {
    /// A whole definition or query, which error messages call `name`.
    pub fn root(name: &str, document: &'a RawDocument) -> Setting<'a> {
        Setting {
            value: RawBsonRef::Document(document),
            place: name.to_owned(),
            depth: 0,
        }
    }

    /// An error whose message is the quoted path followed by `problem`.
    pub fn error(&self, problem: impl Display) -> DocumentError {
        invalid(format!("\"{}\" {problem}", self.place))
    }

    /// Parses a document with `read`, and rejects any option that `read` did not consume.
    pub fn options<T>(&self, read: impl FnOnce(&mut Options<'a>) -> Result<T>) -> Result<T> {
        let mut options = Options {
            unread: self.fields()?.collect(),
            whole: self.clone(),
        };
        let result = read(&mut options)?;
        match options.unread.first() {
            Some((name, _)) => {
                Err(self.error(format_args!("has an unrecognized field \"{name}\"")))
            }
            None => Ok(result),
        }
    }

    /// The fields of a document whose names are chosen by the user.
    pub fn entries(&self) -> Result<impl Iterator<Item = (&'a str, Setting<'a>)>> {
        Ok(self
            .fields()?
            .map(|(name, value)| (name, self.child(name, value))))
    }

    /// Reads each member of an array, which may be empty.
    pub fn array<T>(&self, mut read: impl FnMut(&Setting<'a>) -> Result<T>) -> Result<Vec<T>> {
        let array = self
            .value
            .as_array()
            .ok_or_else(|| self.mismatch("an array"))?;
        let members = raw::elements(raw::array_as_document(array));
        members
            .map(|member| read(&self.child(member.name, member.value())))
            .collect()
    }

    /// Reads a single value or each member of a non-empty array.
    pub fn one_or_more<T>(
        &self,
        mut read: impl FnMut(&Setting<'a>) -> Result<T>,
    ) -> Result<Vec<T>> {
        match self.value {
            RawBsonRef::Array(array) if array.is_empty() => Err(self.error("cannot be empty")),
            RawBsonRef::Array(_) => self.array(read),
            _ => Ok(vec![read(self)?]),
        }
    }

    /// A document whose content another parser reads.
    pub fn document(&self) -> Result<&'a RawDocument> {
        self.value
            .as_document()
            .ok_or_else(|| self.mismatch("a document"))
    }

    /// A string, which may be empty.
    pub fn string(&self) -> Result<String> {
        let text = self.value.as_str().map(str::to_owned);
        text.ok_or_else(|| self.mismatch("a string"))
    }

    /// A string of at least one character.
    pub fn non_empty_string(&self) -> Result<String> {
        let text = Some(self.string()?).filter(|text| !text.is_empty());
        text.ok_or_else(|| self.error("cannot be empty"))
    }

    /// A boolean. Numbers are not converted.
    pub fn boolean(&self) -> Result<bool> {
        self.value
            .as_bool()
            .ok_or_else(|| self.mismatch("a boolean"))
    }

    /// A finite number of any type but decimal.
    pub fn number(&self) -> Result<f64> {
        match self.value {
            RawBsonRef::Int32(number) => Ok(number.into()),
            RawBsonRef::Int64(number) => Ok(number as f64),
            RawBsonRef::Double(number) if number.is_finite() => Ok(number),
            _ => Err(self.error("must be a finite number")),
        }
    }

    /// A finite number above zero.
    pub fn positive_number(&self) -> Result<f64> {
        let number = Some(self.number()?).filter(|number| *number > 0.0);
        number.ok_or_else(|| self.error("must be positive"))
    }

    /// An int, long or whole double in `range`.
    pub fn integer(&self, range: RangeInclusive<u32>) -> Result<u32> {
        let (min, max) = range.into_inner();
        match self.number() {
            Ok(number) if number.fract() == 0.0 && number >= min.into() && number <= max.into() => {
                Ok(number as u32)
            }
            _ => Err(self.error(format_args!(
                "must be an integer from {min} to {max}, not {}",
                display::excerpt(self.value)
            ))),
        }
    }

    /// The value that `choices` pairs with this string.
    pub fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Result<T> {
        let given = self.string()?;
        let found = choices.iter().find(|(name, _)| *name == given);
        found.map(|(_, choice)| *choice).ok_or_else(|| {
            let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
            let names = names.join(", ");
            self.error(format_args!("must be one of [{names}], not \"{given}\""))
        })
    }

    fn mismatch(&self, expected: &str) -> DocumentError {
        let found = type_name(self.value);
        self.error(format_args!("must be {expected}, not {found}"))
    }

    fn fields(&self) -> Result<impl Iterator<Item = (&'a str, RawBsonRef<'a>)> + use<'a>> {
        if self.depth > NESTING_MAX {
            return Err(self.error(format_args!(
                "is nested more than {NESTING_MAX} levels deep"
            )));
        }
        Ok(raw::elements(self.document()?).map(|element| (element.name, element.value())))
    }

    fn child(&self, name: &str, value: RawBsonRef<'a>) -> Setting<'a> {
        // The path in `place` is copied for every descendant, so long names are truncated.
        let name = &name[..name.floor_char_boundary(64)];
        Setting {
            value,
            place: format!("{}.{name}", self.place),
            depth: self.depth + 1,
        }
    }
}

impl<'a> Options<'a> {
    /// An error whose message is the quoted path followed by `problem`.
    pub fn error(&self, problem: impl Display) -> DocumentError {
        self.whole.error(problem)
    }

    /// Consumes an option. Unlike `get`, it does not treat null as absent.
    pub fn nullable(&mut self, name: &str) -> Option<Setting<'a>> {
        let (_, value) = *self.unread.iter().find(|(unread, _)| *unread == name)?;
        // A repeated option has its first value.
        self.unread.retain(|(unread, _)| *unread != name);
        Some(self.whole.child(name, value))
    }

    /// Consumes an option. Returns `None` if it is absent or null.
    pub fn get(&mut self, name: &str) -> Option<Setting<'a>> {
        self.nullable(name)
            .filter(|setting| setting.value != RawBsonRef::Null)
    }

    /// Consumes an option, and fails if it is absent or null.
    pub fn required(&mut self, name: &str) -> Result<Setting<'a>> {
        self.get(name)
            .ok_or_else(|| self.error(format_args!("requires \"{name}\"")))
    }

    /// Consumes an option, and parses it with `read` unless it is absent or null.
    pub fn optional<T>(
        &mut self,
        name: &str,
        read: impl FnOnce(&Setting<'a>) -> Result<T>,
    ) -> Result<Option<T>> {
        self.get(name).as_ref().map(read).transpose()
    }

    /// Consumes an optional boolean.
    pub fn boolean(&mut self, name: &str, default: bool) -> Result<bool> {
        Ok(self.optional(name, Setting::boolean)?.unwrap_or(default))
    }

    /// Consumes an optional integer in `range`.
    pub fn integer(&mut self, name: &str, range: RangeInclusive<u32>, default: u32) -> Result<u32> {
        Ok(self
            .optional(name, |it| it.integer(range))?
            .unwrap_or(default))
    }

    /// Reads an option that must name one of `choices`. The first choice is the default.
    pub fn choice<T: Copy>(&mut self, name: &str, choices: &[(&str, T)]) -> Result<T> {
        Ok(self
            .optional(name, |it| it.choice(choices))?
            .unwrap_or(choices[0].1))
    }

    /// Consumes the option among `names` that is present. Fails unless there is exactly one.
    pub fn one_of(&mut self, names: &[&'static str]) -> Result<(&'static str, Setting<'a>)> {
        let present = names
            .iter()
            .filter_map(|name| Some((*name, self.get(name)?)));
        let present: Vec<_> = present.collect();
        let names = names.join(", ");
        match (&present[..], self.unread.first()) {
            ([only], _) => Ok(only.clone()),
            ([], Some((name, _))) => Err(self.error(format_args!(
                "has an unrecognized field \"{name}\"; expected one of [{names}]"
            ))),
            _ => Err(self.error(format_args!("must contain exactly one of [{names}]"))),
        }
    }

    /// Rejects an option that Atlas Search has and this implementation lacks. An empty array
    /// requests nothing and is accepted.
    pub fn unsupported(&mut self, name: &str) -> Result<()> {
        match self.get(name) {
            Some(it) if !it.value.as_array().is_some_and(|array| array.is_empty()) => {
                Err(it.error("is not supported"))
            }
            _ => Ok(()),
        }
    }

    /// Accepts the remaining options, which another parser checks.
    pub fn skip_rest(&mut self) {
        self.unread.clear();
    }
}
