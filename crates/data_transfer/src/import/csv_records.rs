//! Splits CSV text into records and cells, following RFC 4180, with any line endings. Whitespace
//! before a value is ignored, as in MongoDB's tools. An unterminated or misplaced quote is reported
//! with its position. (CSV libraries accept such quotes, and the rest of the file ends up in one
//! cell.)

use std::io::{self, BufRead};

use super::SourceError;
use super::position::Position;

/// The size limit of a record: twice that of a document, because hexadecimal doubles the size of
/// binary values, plus a margin.
pub(super) const RECORD_BYTES_MAX: usize = 33 << 20;
/// The maximum number of values in one line, and of path components in all column names together.
pub(super) const COLUMNS_MAX: usize = 1_000_000;

/// The delimiter and quoting rules of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Dialect {
    /// An ASCII character.
    pub delimiter: u8,
    pub quotes: Quotes,
}

/// The treatment of quote characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quotes {
    /// A quote must begin or end a value, or be doubled within a quoted value.
    Strict,
    /// Like `Strict`, but a quote inside an unquoted value is an ordinary character. Used for TSV.
    AtStart,
    /// A quote is always an ordinary character.
    Ordinary,
}

/// The cells of one record. The buffers are reused for the next record.
#[derive(Debug, Default)]
pub(super) struct Record {
    bytes: Vec<u8>,
    ends: Vec<usize>,
    any_quoted: bool,
    /// The line on which the record begins.
    pub line: u64,
}

impl Record {
    pub fn cells(&self) -> impl Iterator<Item = &str> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, end)| {
            std::str::from_utf8(&self.bytes[start..*end]).expect("text, cut at ASCII characters")
        })
    }

    /// Whether a quoted value contains a line break.
    pub fn spans_lines(&self) -> bool {
        self.any_quoted && (self.bytes.contains(&b'\n') || self.bytes.contains(&b'\r'))
    }

    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether all cells are empty and unquoted, as in the lines that spreadsheets write below a
    /// table.
    pub fn is_blank(&self) -> bool {
        self.bytes.is_empty() && !self.any_quoted
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
        self.any_quoted = false;
    }
}

/// Reads records from decoded text.
pub(super) struct Records<'a, R> {
    input: &'a mut R,
    cutter: Cutter,
    at: Position,
    /// Whether the last record ended with a carriage return, so that a following line feed is
    /// skipped.
    after_return: bool,
}

impl<'a, R: BufRead> Records<'a, R> {
    /// `at` is the current position of the input.
    pub fn new(input: &'a mut R, dialect: Dialect, at: Position) -> Self {
        Records {
            input,
            cutter: Cutter {
                dialect,
                state: State::Start,
                opened: at,
            },
            at,
            after_return: false,
        }
    }

    /// Reads the next record; false at the end.
    pub fn read(&mut self, record: &mut Record) -> Result<bool, SourceError> {
        record.clear();
        self.cutter.state = State::Start;
        let mut begun = false;
        loop {
            let chunk = match self.input.fill_buf() {
                Ok(chunk) => chunk,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(SourceError::Input(error.to_string())),
            };
            if chunk.is_empty() {
                return self.cutter.end(record).map(|()| begun);
            }
            let mut used = 0;
            let mut whole = false;
            for byte in chunk {
                let at = self.at;
                self.at.pass(*byte);
                used += 1;
                if std::mem::take(&mut self.after_return) && *byte == b'\n' {
                    continue;
                }
                if !std::mem::replace(&mut begun, true) {
                    record.line = at.line;
                }
                if self.cutter.take(*byte, at, record)? {
                    self.after_return = *byte == b'\r';
                    whole = true;
                    break;
                }
            }
            self.input.consume(used);
            self.check_size(record)?;
            if whole {
                return Ok(true);
            }
        }
    }

    fn check_size(&self, record: &Record) -> Result<(), SourceError> {
        let line = record.line;
        let reason = if record.len() > COLUMNS_MAX {
            format!("line {line} has more than {COLUMNS_MAX} values")
        } else if record.bytes.len() <= RECORD_BYTES_MAX {
            return Ok(());
        } else if let State::Quoted = self.cutter.state {
            let opened = self.cutter.opened;
            format!("{opened}: the quoted value is unterminated, or exceeds the limit of 16 MiB")
        } else {
            format!("line {line} exceeds the document size limit of 16 MiB")
        };
        Err(SourceError::Input(reason))
    }
}

#[derive(Clone, Copy)]
enum State {
    /// Before a value.
    Start,
    Plain,
    Quoted,
    /// After a quote in a quoted value: either the closing quote, or the first half of `""`.
    Quote,
    /// After the closing quote.
    Closed,
}

struct Cutter {
    dialect: Dialect,
    state: State,
    /// Where the last quoted value began.
    opened: Position,
}

impl Cutter {
    /// Consumes one byte. Returns true if it ends the record.
    fn take(&mut self, byte: u8, at: Position, record: &mut Record) -> Result<bool, SourceError> {
        let blank = matches!(byte, b' ' | b'\t');
        match (self.state, byte) {
            (State::Quoted, b'"') => self.state = State::Quote,
            (State::Quoted, _) => record.bytes.push(byte),
            (State::Quote, b'"') => {
                record.bytes.push(byte);
                self.state = State::Quoted;
            }
            (_, _) if byte == self.dialect.delimiter => {
                record.ends.push(record.bytes.len());
                self.state = State::Start;
            }
            (_, b'\n' | b'\r') => {
                record.ends.push(record.bytes.len());
                return Ok(true);
            }
            (State::Start, _) if blank => {}
            (State::Start, b'"') if self.dialect.quotes != Quotes::Ordinary => {
                self.opened = at;
                record.any_quoted = true;
                self.state = State::Quoted;
            }
            (State::Plain, b'"') if self.dialect.quotes == Quotes::Strict => {
                return Err(SourceError::Input(format!(
                    "{at}: a quote inside an unquoted value; write \"5\"\" pipe\" for 5\" \
                     pipe, or use --no-quotes to treat quotes as ordinary characters"
                )));
            }
            (State::Start | State::Plain, _) => {
                record.bytes.push(byte);
                self.state = State::Plain;
            }
            (State::Quote | State::Closed, _) if blank => self.state = State::Closed,
            (State::Quote | State::Closed, _) => {
                return Err(SourceError::Input(format!(
                    "{at}: text after the closing quote of the value that starts at {}; \
                     double any quote inside a quoted value",
                    self.opened
                )));
            }
        }
        Ok(false)
    }

    fn end(&mut self, record: &mut Record) -> Result<(), SourceError> {
        if let State::Quoted = self.state {
            return Err(SourceError::Input(format!(
                "{}: unterminated quoted value",
                self.opened
            )));
        }
        record.ends.push(record.bytes.len());
        Ok(())
    }
}
