//! Positions in a text as an editor shows them: lines and characters, counted from 1.

use std::fmt;

/// A line and column. CR, LF and CRLF each end one line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub line: u64,
    pub column: u64,
    after_return: bool,
}

impl Position {
    pub const START: Position = Position {
        line: 1,
        column: 1,
        after_return: false,
    };

    /// Advances past one byte of UTF-8.
    pub fn pass(&mut self, byte: u8) {
        match byte {
            b'\n' if self.after_return => {}
            b'\n' | b'\r' => (self.line, self.column) = (self.line + 1, 1),
            // A continuation byte: the character is already counted.
            0x80..=0xbf => {}
            _ => self.column += 1,
        }
        self.after_return = byte == b'\r';
    }

    /// Advances past `bytes`.
    pub fn pass_all(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.pass(*byte));
    }
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "line {}, column {}", self.line, self.column)
    }
}
