//! Rejects JSON documents that cannot fit in 16 MiB of BSON before they are parsed, because a
//! parsed document takes up to 50 times the memory of its text.
//!
//! The estimate is a lower bound, so a document that fits is never rejected. The exact size and
//! the syntax are checked later.

use std::io::BufRead;

use document::validate::DOCUMENT_BYTES_MAX;

use super::SourceError;
use super::position::Position;

/// The size of the length prefix and terminator of a BSON document, array or string.
const FRAMING_BYTES: usize = 5;
/// The number of bytes that are not counted for a string in an Extended JSON type wrapper. Its BSON
/// value can be much shorter: an 8-byte double can be written with over 300 digits.
const WRAPPED_TEXT_BYTES: usize = 400;
/// Digits beyond this many count towards the document's size, which bounds the parser's buffer for
/// one number.
const NUMBER_DIGITS_MAX: usize = 1024;
/// The check stops beyond this depth, because the parser rejects such nesting anyway.
const DEPTH_MAX: usize = 256;

/// Scans the whole input, and fails on the first document that is certainly too large.
pub(super) fn check(input: &mut impl BufRead) -> Result<(), SourceError> {
    let mut estimate = Estimate::default();
    let (mut at, mut first_line) = (Position::START, 1);
    loop {
        let chunk = input.fill_buf()?;
        if chunk.is_empty() {
            return Ok(());
        }
        for byte in chunk {
            if estimate.is_between_documents() {
                (estimate.quarter_bytes, first_line) = (0, at.line);
            }
            at.pass(*byte);
            estimate.pass(*byte);
            if estimate.open.len() > DEPTH_MAX {
                return Ok(());
            }
            if estimate.quarter_bytes > 4 * DOCUMENT_BYTES_MAX {
                return Err(SourceError::Input(format!(
                    "the document that starts on line {first_line} exceeds the limit of 16 MiB, \
                     or has an unclosed quote or bracket"
                )));
            }
        }
        let used = chunk.len();
        input.consume(used);
    }
}

/// An object or array that has not been closed yet.
struct Container {
    is_array: bool,
    members: usize,
    /// Whether the current member may be part of a type wrapper, as in
    /// `{"$date": {"$numberLong": "1"}}`.
    in_wrapper: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Token {
    #[default]
    None,
    /// A number or a keyword.
    Word,
    String,
    /// After a backslash in a string.
    Escape,
    /// Within `\uXXXX`, with this many digits to come.
    Unicode(u8),
}

#[derive(Default)]
struct Estimate {
    open: Vec<Container>,
    token: Token,
    token_bytes: usize,
    /// Whether the next string is a field name.
    expects_name: bool,
    /// The estimated size in quarters of a byte, because a base64 digit encodes three quarters.
    quarter_bytes: usize,
}

impl Estimate {
    /// Whether the scan is outside any document. A top-level array is the list of documents, and so
    /// is not part of one.
    fn is_between_documents(&self) -> bool {
        self.token == Token::None && self.is_outside()
    }

    fn is_outside(&self) -> bool {
        matches!(self.open[..], [] | [Container { is_array: true, .. }])
    }

    fn in_wrapper(&self) -> bool {
        self.open.last().is_some_and(|it| it.in_wrapper)
    }

    fn pass(&mut self, byte: u8) {
        match (self.token, byte) {
            (Token::String, b'"') => (self.token, self.expects_name) = (Token::None, false),
            (Token::String, b'\\') => self.token = Token::Escape,
            (Token::Escape, b'u') => self.token = Token::Unicode(4),
            (Token::Unicode(left @ 2..), _) => self.token = Token::Unicode(left - 1),
            (Token::String | Token::Escape | Token::Unicode(_), _) => self.character(byte),
            (Token::None | Token::Word, _) => self.syntax(byte),
        }
    }

    fn character(&mut self, byte: u8) {
        self.token = Token::String;
        self.token_bytes += 1;
        if self.expects_name && self.token_bytes == 1 {
            self.begin_member(byte == b'$');
        }
        if !self.in_wrapper() {
            self.quarter_bytes += 4;
        } else if self.token_bytes > WRAPPED_TEXT_BYTES {
            self.quarter_bytes += 3;
        }
    }

    fn begin_member(&mut self, has_dollar: bool) {
        let is_wrapped = matches!(&self.open[..], [.., outer, _] if outer.in_wrapper);
        let Some(object) = self.open.last_mut() else {
            return;
        };
        object.members += 1;
        object.in_wrapper = object.members <= 2 && (has_dollar || is_wrapped);
        if !object.in_wrapper {
            let framing = if object.members == 1 {
                FRAMING_BYTES
            } else {
                0
            };
            self.quarter_bytes += 4 * (2 + framing);
        }
    }

    fn syntax(&mut self, byte: u8) {
        let previous = std::mem::take(&mut self.token);
        match byte {
            b' ' | b'\t' | b'\n' | b'\r' | b':' => {}
            b',' => self.expects_name = self.open.last().is_some_and(|it| !it.is_array),
            b'}' | b']' => drop(self.open.pop()),
            b'{' | b'[' => {
                self.begin_value(if byte == b'[' { FRAMING_BYTES } else { 0 });
                self.expects_name = byte == b'{';
                self.open.push(Container {
                    is_array: byte == b'[',
                    members: 0,
                    in_wrapper: false,
                });
            }
            b'"' => {
                if !self.expects_name {
                    self.begin_value(FRAMING_BYTES);
                }
                (self.token, self.token_bytes) = (Token::String, 0);
            }
            _ if previous == Token::Word => {
                (self.token, self.token_bytes) = (Token::Word, self.token_bytes + 1);
                self.quarter_bytes += 4 * usize::from(self.token_bytes > NUMBER_DIGITS_MAX);
            }
            _ => {
                self.begin_value(if byte.is_ascii_alphabetic() { 0 } else { 4 });
                (self.token, self.token_bytes) = (Token::Word, 1);
            }
        }
    }

    /// Adds a value of at least `bytes` to the estimate. In an array, also adds the element's BSON
    /// key, which is its index.
    fn begin_value(&mut self, mut bytes: usize) {
        if self.is_outside() || self.in_wrapper() {
            return;
        }
        if let Some(array) = self.open.last_mut().filter(|it| it.is_array) {
            bytes += 3 + array.members.checked_ilog10().unwrap_or(0) as usize;
            array.members += 1;
        }
        self.quarter_bytes += 4 * bytes;
    }
}

/// The estimated minimum BSON size of one JSON document.
#[cfg(test)]
pub(crate) fn lower_bound(text: &str) -> usize {
    let mut estimate = Estimate::default();
    text.bytes().for_each(|byte| estimate.pass(byte));
    estimate.quarter_bytes / 4
}
