//! Streams documents from JSON text: a sequence of objects (JSON Lines or pretty-printed), or one
//! array, which is never held in memory as a whole.

use std::cell::RefCell;
use std::fmt;
use std::io::{self, BufRead, Read};
use std::marker::PhantomData;

use bson::Bson;
use serde::de::{DeserializeOwned, Deserializer, SeqAccess, Visitor};

use super::extended_json::Json;
use super::position::Position;
use super::{SourceError, Take};

/// Passes each document to `take`, and returns warnings for the user. `T` is the dialect.
pub(super) fn read<T: DeserializeOwned + Into<Bson>>(
    input: &mut impl BufRead,
    take: Take<'_>,
) -> Result<Vec<String>, SourceError> {
    let is_array = first_byte(input)? == Some(b'[');
    let watch = RefCell::new(Watch::new());
    let input = WatchedReader {
        input,
        watch: &watch,
    };
    let mut take = |value: Bson| {
        let located = |reason: String| {
            let line = watch.borrow().at.line;
            SourceError::Input(format!("document ending on line {line}: {reason}"))
        };
        match value {
            Bson::Document(document) => take(document).map_err(|error| match error {
                SourceError::Input(reason) => located(reason),
                sending => sending,
            }),
            other => Err(located(format!("expected an object, found {other}"))),
        }
    };
    match is_array {
        true => read_array::<T>(input, &mut take)?,
        false => {
            for value in Json::parser(serde_json::Deserializer::from_reader(input)).into_iter::<T>()
            {
                take(value.map_err(|error| malformed(&error))?.into())?;
            }
        }
    }
    Ok(watch.into_inner().warning().into_iter().collect())
}

type TakeJson<'a> = &'a mut dyn FnMut(Bson) -> Result<(), SourceError>;

fn read_array<T: DeserializeOwned + Into<Bson>>(
    input: impl Read,
    take: TakeJson<'_>,
) -> Result<(), SourceError> {
    let mut failure = None;
    let mut deserializer = Json::parser(serde_json::Deserializer::from_reader(input));
    let read = deserializer.deserialize_seq(Elements {
        take,
        failure: &mut failure,
        dialect: PhantomData::<T>,
    });
    if let Some(failure) = failure {
        return Err(failure);
    }
    read.and_then(|()| deserializer.end())
        .map_err(|error| malformed(&error))
}

/// A visitor that passes each array element to `take` as soon as it is parsed. The first failure
/// stops the parser.
struct Elements<'a, 'b, T> {
    take: TakeJson<'a>,
    failure: &'b mut Option<SourceError>,
    dialect: PhantomData<T>,
}

impl<'de, T: DeserializeOwned + Into<Bson>> Visitor<'de> for Elements<'_, '_, T> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array of documents")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        while let Some(value) = elements.next_element::<T>()? {
            if let Err(failure) = (self.take)(value.into()) {
                *self.failure = Some(failure);
                return Err(serde::de::Error::custom("ended"));
            }
        }
        Ok(())
    }
}

/// Reformats a parser error, with its position first.
fn malformed(error: &serde_json::Error) -> SourceError {
    let (line, column, text) = (error.line(), error.column(), error.to_string());
    let reason = text.strip_suffix(&format!(" at line {line} column {column}"));
    SourceError::Input(match reason {
        Some(reason) if error.is_io() => reason.to_owned(),
        Some(reason) if line > 0 => {
            let hint = match reason {
                // Python's NaN and comments cause "expected value"; unquoted names cause "key must
                // be a string".
                "expected value" => {
                    ": an object, an array, text in double quotes, a number, true, false or \
                     null; --legacy accepts shell syntax such as ObjectId(\"...\")"
                }
                "key must be a string" => "; --legacy accepts unquoted field names",
                _ => "",
            };
            format!("line {line}, column {column}: not valid JSON: {reason}{hint}")
        }
        _ => text,
    })
}

/// Peeks at the first non-whitespace byte.
fn first_byte(input: &mut impl BufRead) -> Result<Option<u8>, SourceError> {
    Ok(input.fill_buf()?.trim_ascii_start().first().copied())
}

/// Scans the text alongside the parser to detect integers beyond 64 bits, which the parser silently
/// converts to doubles.
struct Watch {
    at: Position,
    in_string: bool,
    escaped: bool,
    /// The number that is being read.
    number: Vec<u8>,
    /// The first integer beyond 64 bits, and its line.
    beyond: Option<(String, u64)>,
}

impl Watch {
    fn new() -> Watch {
        Watch {
            at: Position::START,
            in_string: false,
            escaped: false,
            number: Vec::new(),
            beyond: None,
        }
    }

    fn pass(&mut self, byte: u8) {
        let line = self.at.line;
        self.at.pass(byte);
        match byte {
            _ if self.escaped => self.escaped = false,
            b'\\' if self.in_string => self.escaped = true,
            b'"' => self.in_string = !self.in_string,
            _ if self.in_string => {}
            b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E' => self.number.push(byte),
            _ if !self.number.is_empty() => {
                let number = std::mem::take(&mut self.number);
                if self.beyond.is_none() && exceeds_64_bits(&number) {
                    let text = String::from_utf8_lossy(&number).into_owned();
                    self.beyond = Some((text, line));
                }
            }
            _ => {}
        }
    }

    fn warning(self) -> Option<String> {
        let (number, line) = self.beyond?;
        Some(format!(
            "line {line}: {number} and other integers beyond 64 bits become doubles with \
             about 16 digits; to keep every digit, quote them or use {{\"$numberDecimal\": \
             \"{number}\"}}"
        ))
    }
}

/// Whether a number is an integer of more than 64 bits.
fn exceeds_64_bits(number: &[u8]) -> bool {
    let digits = number.strip_prefix(b"-").unwrap_or(number);
    // An integer that overflows `i64` has at least 19 digits.
    digits.len() >= 19
        && digits.iter().all(u8::is_ascii_digit)
        && std::str::from_utf8(number).is_ok_and(|text| text.parse::<i64>().is_err())
}

/// A reader that also feeds its bytes to a `Watch`.
struct WatchedReader<'a, R> {
    input: R,
    watch: &'a RefCell<Watch>,
}

impl<R: Read> Read for WatchedReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        let mut watch = self.watch.borrow_mut();
        buffer[..count].iter().for_each(|byte| watch.pass(*byte));
        Ok(count)
    }
}
