//! Rewrites the two pieces of JSON that mongoimport reads differently from our parser. Half of a
//! surrogate pair, as in text that was cut inside an emoji, becomes U+FFFD, and `-0` becomes the
//! integer 0. The text keeps its length, so positions in messages stay right.

use std::io::{self, BufRead, Read};

/// The length of the longest pattern, `\ud83d\ude00`.
const LOOKAHEAD_BYTES: usize = 12;

/// A reader of the rewritten text.
pub(crate) struct Repaired<R> {
    input: R,
    buffer: Vec<u8>,
    consumed: usize,
    /// The end of the part of `buffer` that has been rewritten.
    ready: usize,
    in_string: bool,
    /// How many escapes were replaced.
    pub replaced: u64,
}

impl<R: BufRead> Repaired<R> {
    pub fn new(input: R) -> Self {
        Repaired {
            input,
            buffer: Vec::new(),
            consumed: 0,
            ready: 0,
            in_string: false,
            replaced: 0,
        }
    }

    /// Rewrites the patterns that begin before `limit`.
    fn rewrite(&mut self, limit: usize) {
        while self.ready < limit {
            let is_special = |byte: &u8| matches!(byte, b'"' | b'\\' | b'-' | b'e' | b'E');
            let unread = &self.buffer[self.ready..limit];
            let found = match self.in_string {
                true => unread.iter().position(|byte| matches!(byte, b'"' | b'\\')),
                false => unread.iter().position(is_special),
            };
            self.ready += found.unwrap_or(unread.len());
            if found.is_some() {
                self.ready += self.rewrite_one().min(self.buffer.len() - self.ready);
            }
        }
    }

    /// Handles the special character at `ready`, and returns the length of its pattern.
    fn rewrite_one(&mut self) -> usize {
        let rest = &mut self.buffer[self.ready..];
        match *rest {
            [b'"', ..] => self.in_string = !self.in_string,
            [b'\\', ..] => {
                return match (code_unit(rest), rest.get(6..).and_then(code_unit)) {
                    (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => 12,
                    (Some(0xd800..=0xdfff), _) => {
                        rest[..6].copy_from_slice(br"\ufffd");
                        self.replaced += 1;
                        6
                    }
                    _ => 2,
                };
            }
            // The sign of an exponent.
            [b'e' | b'E', b'-', ..] => return 2,
            [b'-', b'0', next, ..] if !next.is_ascii_alphanumeric() && next != b'.' => {
                rest[0] = b' ';
            }
            _ => {}
        }
        1
    }
}

/// The value of the `\uXXXX` at the start of `text`.
fn code_unit(text: &[u8]) -> Option<u16> {
    let digits = text.strip_prefix(br"\u")?.get(..4)?;
    u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

impl<R: BufRead> BufRead for Repaired<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.ready {
            self.buffer.drain(..self.ready);
            (self.consumed, self.ready) = (0, 0);
            let chunk = self.input.fill_buf()?;
            let length = chunk.len();
            self.buffer.extend_from_slice(chunk);
            self.input.consume(length);
            if length == 0 {
                self.rewrite(self.buffer.len());
                break;
            }
            self.rewrite(self.buffer.len().saturating_sub(LOOKAHEAD_BYTES));
        }
        Ok(&self.buffer[self.consumed..self.ready])
    }

    fn consume(&mut self, amount: usize) {
        self.consumed += amount;
    }
}

impl<R: BufRead> Read for Repaired<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}
