//! Parses the options object of a stage. Fields are consumed one by one; any left over are unknown.

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::number::Numeric;
use document::{DocumentError, display, raw};

/// The options of one stage.
pub(super) struct Options<'a> {
    stage: &'static str,
    fields: Vec<(&'a str, Option<RawBsonRef<'a>>)>,
}

impl<'a> Options<'a> {
    /// Wraps a stage's argument. Fails with the error code `not_object` unless it is an object.
    pub fn of(
        stage: &'static str,
        argument: RawBsonRef<'a>,
        not_object: i32,
    ) -> Result<Options<'a>, DocumentError> {
        let RawBsonRef::Document(object) = argument else {
            return Err(DocumentError::location(
                not_object,
                format!(
                    "the {stage} stage specification must be an object, but found {}",
                    display::type_name(argument.element_type())
                ),
            ));
        };
        Ok(Options {
            stage,
            fields: raw::elements(object)
                .map(|field| (field.name, Some(field.value())))
                .collect(),
        })
    }

    pub fn take(&mut self, name: &str) -> Option<RawBsonRef<'a>> {
        let (_, value) = self.fields.iter_mut().find(|(known, _)| *known == name)?;
        value.take()
    }

    /// Treats a null value of this option as absent.
    pub fn without_null(&mut self, name: &str) -> &mut Self {
        let is_null =
            |field: &(&str, Option<RawBsonRef<'_>>)| *field == (name, Some(RawBsonRef::Null));
        self.fields.retain(|field| !is_null(field));
        self
    }

    pub fn require(&mut self, name: &str, code: i32) -> Result<RawBsonRef<'a>, DocumentError> {
        let stage = self.stage;
        self.take(name).ok_or_else(|| {
            DocumentError::location(
                code,
                format!("BSON field '{stage}.{name}' is missing but a required field"),
            )
        })
    }

    pub fn text(&mut self, name: &str) -> Result<Option<&'a str>, DocumentError> {
        match self.take(name) {
            None => Ok(None),
            Some(RawBsonRef::String(text)) => Ok(Some(text)),
            Some(other) => Err(self.wrong_type(name, other, "string")),
        }
    }

    /// Like `text`, with a specific error code for a wrong type.
    pub fn text_or(&mut self, name: &str, code: i32) -> Result<Option<&'a str>, DocumentError> {
        self.text(name)
            .map_err(|error| DocumentError::location(code, error.message))
    }

    pub fn document_or(
        &mut self,
        name: &str,
        code: i32,
    ) -> Result<Option<&'a RawDocument>, DocumentError> {
        self.document(name)
            .map_err(|error| DocumentError::location(code, error.message))
    }

    /// Takes an option that must be a non-negative integer. The three error codes are for
    /// non-numeric, negative and fractional values.
    pub fn count_or(
        &mut self,
        name: &str,
        [no_number, negative, no_whole]: [i32; 3],
    ) -> Result<Option<u64>, DocumentError> {
        let stage = self.stage;
        let Some(value) = self.take(name) else {
            return Ok(None);
        };
        let refused = |code: i32, what: &str| {
            let found = display::value(value);
            Err(DocumentError::location(
                code,
                format!("{stage} requires '{name}' to be {what}, found: {found}"),
            ))
        };
        let Some(number) = Numeric::of(value) else {
            return refused(no_number, "numeric");
        };
        match number.as_whole().map(u64::try_from) {
            Some(Ok(count)) => Ok(Some(count)),
            Some(Err(_)) => refused(negative, "non-negative"),
            None => refused(no_whole, "a whole number"),
        }
    }

    pub fn document(&mut self, name: &str) -> Result<Option<&'a RawDocument>, DocumentError> {
        match self.take(name) {
            None => Ok(None),
            Some(RawBsonRef::Document(document)) => Ok(Some(document)),
            Some(other) => Err(self.wrong_type(name, other, "object")),
        }
    }

    pub fn boolean(&mut self, name: &str) -> Result<Option<bool>, DocumentError> {
        match self.take(name) {
            None => Ok(None),
            Some(RawBsonRef::Boolean(value)) => Ok(Some(value)),
            Some(other) => Err(self.wrong_type(name, other, "bool")),
        }
    }

    pub fn array(&mut self, name: &str) -> Result<Option<Vec<RawBsonRef<'a>>>, DocumentError> {
        Ok(self.raw_array(name)?.map(|it| raw::members(it).collect()))
    }

    pub fn raw_array(&mut self, name: &str) -> Result<Option<&'a RawArray>, DocumentError> {
        match self.take(name) {
            None => Ok(None),
            Some(RawBsonRef::Array(array)) => Ok(Some(array)),
            Some(other) => Err(self.wrong_type(name, other, "array")),
        }
    }

    fn wrong_type(&self, name: &str, found: RawBsonRef<'_>, expected: &str) -> DocumentError {
        DocumentError::type_mismatch(format!(
            "BSON field '{}.{name}' is the wrong type '{}', expected type '{expected}'",
            self.stage,
            display::type_name(found.element_type())
        ))
    }

    /// Rejects any option that was not consumed.
    pub fn finish(self, code: i32) -> Result<(), DocumentError> {
        match self.fields.iter().find(|(_, value)| value.is_some()) {
            None => Ok(()),
            Some((name, _)) => Err(DocumentError::location(
                code,
                format!("BSON field '{}.{name}' is an unknown field.", self.stage),
            )),
        }
    }
}
