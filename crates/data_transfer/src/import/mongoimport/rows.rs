//! Splits text into rows and cells as mongoimport does. Only LF and CRLF end a line. TSV has no
//! quoting and keeps all spaces. CSV drops whitespace around a value, and skips empty lines.

use std::io::{BufRead, Read};

use crate::import::SourceError;
use crate::import::csv_records::{COLUMNS_MAX, RECORD_BYTES_MAX};

pub(super) struct Rows<'a, R> {
    input: &'a mut R,
    tabs: bool,
    /// The current line, without its ending.
    line: String,
    line_count: u64,
    /// The size of the current row so far.
    row_bytes: usize,
    /// Whether a row with any text has been read.
    has_begun: bool,
    /// The line on which the current row begins.
    pub first_line: u64,
}

impl<'a, R: BufRead> Rows<'a, R> {
    pub fn new(input: &'a mut R, tabs: bool) -> Self {
        Rows {
            input,
            tabs,
            line: String::new(),
            line_count: 0,
            row_bytes: 0,
            has_begun: false,
            first_line: 1,
        }
    }

    /// The cells of the next row; `None` at the end.
    pub fn read(&mut self) -> Result<Option<Vec<String>>, SourceError> {
        loop {
            (self.first_line, self.row_bytes) = (self.line_count + 1, 0);
            if !self.next_line(false)? {
                return Ok(None);
            }
            if self.tabs || !self.line.is_empty() {
                break;
            }
        }
        let cells = if self.tabs {
            let cells = self.line.trim_end_matches('\r').split('\t');
            cells.take(COLUMNS_MAX + 1).map(str::to_owned).collect()
        } else {
            self.comma_separated()?
        };
        if cells.len() > COLUMNS_MAX {
            return Err(self.invalid(&format!("there are more than {COLUMNS_MAX} values")));
        }
        self.has_begun |= !self.line.trim().is_empty();
        Ok(Some(cells))
    }

    fn next_line(&mut self, is_quoted: bool) -> Result<bool, SourceError> {
        let mut bytes = std::mem::take(&mut self.line).into_bytes();
        bytes.clear();
        let room = (RECORD_BYTES_MAX + 1 - self.row_bytes) as u64;
        let length = self
            .input
            .by_ref()
            .take(room)
            .read_until(b'\n', &mut bytes)?;
        self.row_bytes += length;
        self.line_count += 1;
        if self.row_bytes > RECORD_BYTES_MAX {
            return Err(self.invalid("the row exceeds the limit of 16 MiB, or has an open quote"));
        }
        bytes.pop_if(|byte| *byte == b'\n');
        bytes.pop_if(|byte| *byte == b'\r');
        if !self.has_begun && self.has_bare_return(&bytes, is_quoted) {
            // MongoDB's tool would take many lines for one, such as its header, and report success.
            return Err(self.invalid("the lines end in CR alone"));
        }
        self.line = String::from_utf8(bytes).expect("decoded text, cut at ASCII characters");
        Ok(length > 0)
    }

    /// Whether a CR outside quotes has text on both sides. `is_quoted` holds at the line's start.
    fn has_bare_return(&self, line: &[u8], mut is_quoted: bool) -> bool {
        line.trim_ascii().iter().any(|byte| {
            is_quoted ^= *byte == b'"' && !self.tabs;
            *byte == b'\r' && !is_quoted
        })
    }

    fn comma_separated(&mut self) -> Result<Vec<String>, SourceError> {
        let (mut cells, mut at) = (Vec::new(), 0);
        while cells.len() <= COLUMNS_MAX {
            let rest = self.line[at..].trim_start();
            at = self.line.len() - rest.len();
            if rest.starts_with('"') {
                let (cell, end) = self.quoted(at + 1)?;
                cells.push(cell);
                at = self.line.len() - self.line[end..].trim_start().len();
            } else {
                let length = rest.bytes().position(|byte| matches!(byte, b',' | b'"'));
                let length = length.unwrap_or(rest.len());
                cells.push(rest[..length].trim_end().to_owned());
                at += length;
            }
            match self.line.as_bytes().get(at) {
                None => break,
                Some(b',') => at += 1,
                Some(_) => {
                    return Err(self.invalid(
                        "a quote inside a value; write \"5\"\" pipe\" for 5\" pipe, or use \
                         --no-quotes to treat quotes as ordinary characters",
                    ));
                }
            }
        }
        Ok(cells)
    }

    /// Reads a quoted value from its first character. Also returns the position after its closing
    /// quote, which may be in a later line.
    fn quoted(&mut self, mut at: usize) -> Result<(String, usize), SourceError> {
        let mut cell = String::new();
        loop {
            let rest = &self.line[at..];
            let Some((text, after)) = rest.split_once('"') else {
                cell.extend([rest, "\n"]);
                at = 0;
                if !self.next_line(true)? {
                    return Err(self.invalid("unterminated quoted value"));
                }
                continue;
            };
            cell.push_str(text);
            at += text.len() + 1;
            if !after.starts_with('"') {
                return Ok((cell, at));
            }
            cell.push('"');
            at += 1;
        }
    }

    fn invalid(&self, reason: &str) -> SourceError {
        SourceError::Input(format!("line {}: {reason}", self.first_line))
    }
}
