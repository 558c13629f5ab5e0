//! Translates the JSON of the `mongo` shell (`--legacy`) to Extended JSON while it is read:
//! constructors such as `ObjectId("…")`, unquoted names, single quotes, regular expression literals
//! and JavaScript's numbers. Line numbers are preserved. Anything else passes through, for the JSON
//! parser to reject.

use std::io::{self, BufRead, Read};

use super::position::Position;

/// The text that replaces a constructor's `(`, each of its commas, and its `)`.
type Template = &'static [&'static str];

const CONSTRUCTORS: &[(&str, Template)] = &[
    ("BinData", &[r#"{"$type":"#, r#","$binary":"#, "}"]),
    (
        "DBPointer",
        &[r#"{"$dbPointer":{"$ref":"#, r#","$id":"#, "}}"],
    ),
    ("DBRef", &[r#"{"$ref":"#, r#","$id":"#, "}"]),
    ("Date", &[r#"{"$date":"#, "}"]),
    ("ISODate", &[r#"{"$date":"#, "}"]),
    ("MaxKey", &[r#"{"$maxKey":1"#, "}"]),
    ("MinKey", &[r#"{"$minKey":1"#, "}"]),
    ("NumberDecimal", &[r#"{"$numberDecimal":"#, "}"]),
    ("NumberInt", &[r#"{"$numberInt":"#, "}"]),
    ("NumberLong", &[r#"{"$numberLong":"#, "}"]),
    ("ObjectId", &[r#"{"$oid":"#, "}"]),
    ("RegExp", &[r#"{"$regex":"#, r#","$options":"#, "}"]),
    ("Timestamp", &[r#"{"$timestamp":{"t":"#, r#","i":"#, "}}"]),
    ("UUID", &[r#"{"$uuid":"#, "}"]),
];
/// The size limit of an unquoted name, a number or a regular expression, which are buffered whole.
const TOKEN_BYTES_MAX: usize = 64 << 10;
/// The nesting limit of the translation. It is higher than the JSON parser's own limit.
const DEPTH_MAX: usize = 256;
const OUTPUT_BYTES: usize = 8 << 10;

/// A reader of the translated text.
pub(crate) struct ShellSyntax<R> {
    input: R,
    at: Position,
    output: Vec<u8>,
    consumed: usize,
    /// The quote that opened the current string.
    quote: Option<u8>,
    /// The rest of the template for each open constructor, and `None` for an object or array.
    open: Vec<Option<Template>>,
}

impl<R: BufRead> ShellSyntax<R> {
    pub fn new(input: R) -> Self {
        ShellSyntax {
            input,
            at: Position::START,
            output: Vec::new(),
            consumed: 0,
            quote: None,
            open: Vec::new(),
        }
    }

    fn next_if(&mut self, wanted: impl Fn(u8) -> bool) -> io::Result<Option<u8>> {
        let byte = self.input.fill_buf()?.first().copied();
        let byte = byte.filter(|byte| wanted(*byte));
        if let Some(byte) = byte {
            self.input.consume(1);
            self.at.pass(byte);
        }
        Ok(byte)
    }

    fn next(&mut self) -> io::Result<Option<u8>> {
        self.next_if(|_| true)
    }

    /// Appends to `token` while the bytes are `wanted`.
    fn extend(&mut self, mut token: Vec<u8>, wanted: fn(u8) -> bool) -> io::Result<String> {
        while let Some(byte) = self.next_if(wanted)? {
            if token.len() == TOKEN_BYTES_MAX {
                return Err(self.invalid("a name or number exceeds 64 KiB"));
            }
            token.push(byte);
        }
        Ok(String::from_utf8_lossy(&token).into_owned())
    }

    fn emit(&mut self, text: &str) {
        self.output.extend_from_slice(text.as_bytes());
    }

    fn invalid(&self, reason: &str) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, format!("{}: {reason}", self.at))
    }

    fn translate(&mut self, byte: u8) -> io::Result<()> {
        match (self.quote, byte) {
            (Some(_), b'\\') => match self.next()? {
                Some(b'\'') => self.emit("'"),
                escaped => self.output.extend([b'\\'].into_iter().chain(escaped)),
            },
            (Some(quote), _) if byte == quote => {
                self.quote = None;
                self.emit("\"");
            }
            (Some(_), b'"') => self.emit("\\\""),
            (None, b'"' | b'\'') => {
                self.quote = Some(byte);
                self.emit("\"");
            }
            (None, b'{' | b'[') => {
                self.enter(None)?;
                self.output.push(byte);
            }
            (None, b'}' | b']' | b',' | b')') => self.punctuation(byte)?,
            (None, b'/') => self.regular_expression()?,
            (None, _) if is_word(byte) => self.word(byte)?,
            _ => self.output.push(byte),
        }
        Ok(())
    }

    fn enter(&mut self, template: Option<Template>) -> io::Result<()> {
        if self.open.len() == DEPTH_MAX {
            return Err(self.invalid("the document is nested too deeply"));
        }
        self.open.push(template);
        Ok(())
    }

    fn punctuation(&mut self, byte: u8) -> io::Result<()> {
        match (self.open.pop().flatten(), byte) {
            (Some([last]), b')') => self.emit(last),
            (Some([next, rest @ ..]), b',') if !rest.is_empty() => {
                self.emit(next);
                self.open.push(Some(rest));
            }
            (Some(_), _) => return Err(self.invalid("wrong number of constructor arguments")),
            (None, b',') => {
                self.emit(",");
                self.open.push(None);
            }
            (None, _) => self.output.push(byte),
        }
        Ok(())
    }

    fn word(&mut self, first: u8) -> io::Result<()> {
        let word = self.extend(vec![first], is_word)?;
        let space = self.extend(Vec::new(), |byte| byte.is_ascii_whitespace())?;
        if self.next_if(|byte| byte == b':')?.is_some() {
            self.emit(&format!("\"{word}\"{space}:"));
        } else if self.next_if(|byte| byte == b'(')?.is_some() {
            let known = CONSTRUCTORS.iter().find(|(name, _)| *name == word);
            let Some((_, [start, rest @ ..])) = known else {
                return Err(self.invalid(&format!("unsupported constructor {word}()")));
            };
            self.enter(Some(rest))?;
            self.emit(&format!("{start}{space}"));
        } else {
            self.emit(&format!("{}{space}", literal(&word)));
        }
        Ok(())
    }

    fn regular_expression(&mut self) -> io::Result<()> {
        let (mut pattern, mut escaped, mut in_class) = (Vec::new(), false, false);
        loop {
            let byte = self.next_if(|byte| !matches!(byte, b'\n' | b'\r'))?;
            let Some(byte) = byte.filter(|_| pattern.len() < TOKEN_BYTES_MAX) else {
                return Err(self.invalid("unterminated regular expression"));
            };
            match byte {
                _ if escaped => {}
                b'/' if !in_class => break,
                b'[' | b']' => in_class = byte == b'[',
                _ => {}
            }
            escaped = byte == b'\\' && !escaped;
            pattern.push(byte);
        }
        let options = self.extend(Vec::new(), |byte| byte.is_ascii_lowercase())?;
        let pattern = String::from_utf8_lossy(&pattern);
        self.emit(&serde_json::json!({ "$regex": pattern, "$options": options }).to_string());
        Ok(())
    }
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_$.+-".contains(&byte)
}

/// The JSON for a keyword or number.
fn literal(word: &str) -> String {
    let (sign, unsigned) = match word.strip_prefix('-') {
        Some(unsigned) => ("-", unsigned),
        None => ("", word.strip_prefix('+').unwrap_or(word)),
    };
    let hexadecimal = unsigned.strip_prefix("0x").or(unsigned.strip_prefix("0X"));
    if let Some(number) = hexadecimal.and_then(|digits| u64::from_str_radix(digits, 16).ok()) {
        return format!("{sign}{number}");
    }
    match (word, unsigned) {
        ("new", _) => String::new(),
        ("undefined", _) => r#"{"$undefined":true}"#.to_owned(),
        ("MinKey", _) => r#"{"$minKey":1}"#.to_owned(),
        ("MaxKey", _) => r#"{"$maxKey":1}"#.to_owned(),
        (_, "NaN" | "Infinity") => format!(r#"{{"$numberDouble":"{sign}{unsigned}"}}"#),
        _ if unsigned.starts_with('.') => format!("{sign}0{unsigned}"),
        _ => format!("{sign}{unsigned}"),
    }
}

impl<R: BufRead> BufRead for ShellSyntax<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.consumed == self.output.len() {
            self.output.clear();
            self.consumed = 0;
            while self.output.len() < OUTPUT_BYTES
                && let Some(byte) = self.next()?
            {
                self.translate(byte)?;
            }
        }
        Ok(&self.output[self.consumed..])
    }

    fn consume(&mut self, amount: usize) {
        self.consumed += amount;
    }
}

impl<R: BufRead> Read for ShellSyntax<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}
