//! A recursive descent parser that writes BSON as it reads.

use bson::spec::ElementType;
use bson::{RawBson, RawBsonRef, RawDocumentBuf};
use document::raw::{self, DocumentWriter};
use document::validate::{DOCUMENT_BYTES_MAX, REQUEST_NESTING_MAX};

use super::constructors;
use super::shape::{Shape, StoredPath};

/// The largest document, and the framing of a [`Literal`].
const BYTES_MAX: usize = DOCUMENT_BYTES_MAX + 16;

/// A parsed value, stored as the only field of a document.
pub(crate) struct Literal(RawDocumentBuf);

impl Literal {
    pub fn value(&self) -> RawBsonRef<'_> {
        raw::field(&self.0, "").expect("the parser wrote it")
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{reason} at line {line}, column {column}")]
pub(crate) struct SyntaxError {
    reason: String,
    line: usize,
    column: usize,
    /// In UTF-16 units, as a browser counts.
    pub offset: usize,
}

pub(crate) fn parse(text: &str) -> Result<Literal, SyntaxError> {
    parse_replacement(text, &Shape::default())
}

/// Parses the new text of a stored value. A number without a constructor keeps the stored type.
pub(crate) fn parse_replacement(text: &str, stored: &Shape<'_>) -> Result<Literal, SyntaxError> {
    let mut parser = Parser {
        text,
        rest: text,
        depth: 0,
        stored: stored.root(),
    };
    let mut out = DocumentWriter::new();
    parser.value("", &mut out)?;
    if parser.peek().is_some() {
        return Err(parser.error("unexpected text after the value"));
    }
    Ok(Literal(out.finish()))
}

#[derive(Clone, Copy)]
struct Parser<'t> {
    text: &'t str,
    rest: &'t str,
    depth: usize,
    /// The current path, if the replaced value has it.
    stored: Option<StoredPath<'t>>,
}

impl<'t> Parser<'t> {
    fn value(&mut self, name: &str, out: &mut DocumentWriter) -> Result<(), SyntaxError> {
        if self.depth == REQUEST_NESTING_MAX {
            return Err(self.error("the value is nested too deeply"));
        }
        self.depth += 1;
        match self.peek() {
            Some('{') if self.is_at_wrapper() => {
                let (start, mut wrapper) = (*self, DocumentWriter::new());
                self.stored = None;
                self.fields(&mut wrapper)?;
                self.stored = start.stored;
                let value = constructors::unwrap(&wrapper.finish());
                let value = value.ok_or_else(|| start.error("invalid Extended JSON value"))?;
                out.append(name, value.as_raw_bson_ref());
            }
            Some('{') => self.object(name, out)?,
            Some('[') => {
                self.next();
                let begun = out.begin(ElementType::Array, name);
                self.members(']', out)?;
                out.end(begun);
            }
            Some('"' | '\'') => out.append(name, RawBsonRef::String(&self.string()?)),
            Some('/') => out.append(name, self.regex()?.as_raw_bson_ref()),
            _ => self.word_value(name, out)?,
        }
        self.depth -= 1;
        if out.len() > BYTES_MAX {
            return Err(self.error("the value exceeds 16 MiB"));
        }
        Ok(())
    }

    /// Whether the object that starts here is Extended JSON for another type.
    fn is_at_wrapper(mut self) -> bool {
        self.next();
        // Building an error takes linear time, so an empty object must not cause one.
        !self.eat('}')
            && self
                .name()
                .is_ok_and(|name| constructors::is_wrapper(&name))
    }

    fn object(&mut self, name: &str, out: &mut DocumentWriter) -> Result<(), SyntaxError> {
        let begun = out.begin_document(name);
        self.fields(out)?;
        out.end(begun);
        Ok(())
    }

    fn fields(&mut self, out: &mut DocumentWriter) -> Result<(), SyntaxError> {
        self.expect('{')?;
        while !self.eat('}') {
            let name = self.name()?;
            self.expect(':')?;
            let parent = self.stored;
            self.stored = parent.and_then(|it| it.field(&name));
            self.value(&name, out)?;
            self.stored = parent;
            self.separator('}')?;
        }
        Ok(())
    }

    fn members(&mut self, close: char, out: &mut DocumentWriter) -> Result<(), SyntaxError> {
        let mut position = 0_usize;
        while !self.eat(close) {
            self.value(&position.to_string(), out)?;
            self.separator(close)?;
            position += 1;
        }
        Ok(())
    }

    fn separator(&mut self, close: char) -> Result<(), SyntaxError> {
        if self.eat(',') || self.peek() == Some(close) {
            return Ok(());
        }
        Err(self.error(&format!("expected ',' or '{close}'")))
    }

    fn name(&mut self) -> Result<String, SyntaxError> {
        if matches!(self.peek(), Some('"' | '\'')) {
            let name = Some(self.string()?).filter(|name| !name.contains('\0'));
            return name.ok_or_else(|| self.error("a field name cannot contain a null character"));
        }
        match self.word() {
            "" => Err(self.error("expected a field name")),
            word => Ok(word.to_owned()),
        }
    }

    /// A number, a keyword or a constructor call.
    fn word_value(&mut self, name: &str, out: &mut DocumentWriter) -> Result<(), SyntaxError> {
        let start = *self;
        let mut word = self.word();
        if word == "new" {
            self.peek();
            word = self.word();
        }
        if word.is_empty() {
            return Err(self.error("expected a value"));
        }
        if !self.eat('(') {
            let value = match self.stored {
                Some(stored) => stored.constant(word),
                None => constructors::constant(word).map_err(str::to_owned),
            };
            out.append(name, value.map_err(|reason| start.error(&reason))?);
            return Ok(());
        }
        // `Object({ $oid: 1 })` is a plain object, although it looks like Extended JSON.
        if word == "Object" {
            self.object(name, out)?;
            return self.expect(')');
        }
        let mut arguments = DocumentWriter::new();
        // A constructor states the type, so its arguments are taken as written.
        self.stored = None;
        self.members(')', &mut arguments)?;
        self.stored = start.stored;
        let arguments = arguments.finish();
        let arguments: Vec<_> = raw::elements(&arguments).map(|it| it.value()).collect();
        let invalid = || {
            start.error(&format!(
                "unknown constructor or invalid arguments in {word:.40}()"
            ))
        };
        if word == "BSON" {
            let holder = constructors::encoded(&arguments).ok_or_else(invalid)?;
            out.copy_as(name, &raw::elements(&holder).next().ok_or_else(invalid)?);
        } else {
            out.append(
                name,
                constructors::call(word, &arguments)
                    .ok_or_else(invalid)?
                    .as_raw_bson_ref(),
            );
        }
        Ok(())
    }

    fn string(&mut self) -> Result<String, SyntaxError> {
        let start = *self;
        let quote = self.next();
        let mut text = String::new();
        loop {
            match self.next() {
                None | Some('\n') => return Err(start.error("unterminated string")),
                Some('\\') => text.push(
                    self.escape()
                        .ok_or_else(|| self.error("invalid escape; write a backslash as \\\\"))?,
                ),
                end if end == quote => return Ok(text),
                Some(character) => text.push(character),
            }
        }
    }

    fn escape(&mut self) -> Option<char> {
        Some(match self.next()? {
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'x' => char::from_u32(self.hexadecimal(2)?.into())?,
            'u' => {
                let first = self.hexadecimal(4)?;
                if let Some(character) = char::from_u32(first.into()) {
                    return Some(character);
                }
                self.rest = self.rest.strip_prefix("\\u")?;
                char::decode_utf16([first, self.hexadecimal(4)?])
                    .next()?
                    .ok()?
            }
            same @ ('"' | '\'' | '\\' | '/') => same,
            _ => return None,
        })
    }

    fn hexadecimal(&mut self, digits: usize) -> Option<u16> {
        (0..digits).try_fold(0, |sum, _| {
            Some(sum * 16 + self.next()?.to_digit(16)? as u16)
        })
    }

    fn regex(&mut self) -> Result<RawBson, SyntaxError> {
        let start = *self;
        self.next();
        let mut in_class = false;
        loop {
            match self.next() {
                None | Some('\n') => return Err(start.error("unterminated regular expression")),
                Some('\\') => _ = self.next(),
                Some(bracket @ ('[' | ']')) => in_class = bracket == '[',
                Some('/') if !in_class => break,
                Some(_) => {}
            }
        }
        let pattern = &start.rest[1..start.rest.len() - self.rest.len() - 1];
        document::extended_json::regex(pattern, self.word())
            .map(RawBson::from)
            .ok_or_else(|| start.error("invalid regular expression"))
    }

    fn word(&mut self) -> &'t str {
        let end = self
            .rest
            .find(|it: char| !it.is_alphanumeric() && !"_$.+-".contains(it));
        let word;
        (word, self.rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        word
    }

    /// Skips white space and comments, and returns the next character.
    fn peek(&mut self) -> Option<char> {
        loop {
            self.rest = self.rest.trim_start();
            let end = match self.rest.as_bytes() {
                [b'/', b'/', ..] => "\n",
                [b'/', b'*', ..] => "*/",
                _ => return self.rest.chars().next(),
            };
            self.rest = self.rest[2..].split_once(end).map_or("", |(_, rest)| rest);
        }
    }

    fn next(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    fn eat(&mut self, wanted: char) -> bool {
        self.peek() == Some(wanted) && self.next().is_some()
    }

    fn expect(&mut self, wanted: char) -> Result<(), SyntaxError> {
        self.eat(wanted)
            .then_some(())
            .ok_or_else(|| self.error(&format!("expected '{wanted}'")))
    }

    fn error(&self, reason: &str) -> SyntaxError {
        let before = &self.text[..self.text.len() - self.rest.len()];
        SyntaxError {
            reason: reason.to_owned(),
            line: before.split('\n').count(),
            column: before.chars().rev().take_while(|it| *it != '\n').count() + 1,
            offset: before.encode_utf16().count(),
        }
    }
}
