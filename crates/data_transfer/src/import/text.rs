//! Decodes a file to UTF-8. A byte order mark selects the encoding; without one it is UTF-8, or
//! UTF-16 if every other one of the first four bytes is zero. Other encodings require `--encoding`,
//! because a wrong guess would silently corrupt text. Invalid bytes are an error with their
//! position. Compressed files and workbooks are rejected too.

use std::io::{self, BufRead, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

use super::position::Position;

const BUFFER_BYTES: usize = 1 << 16;

/// The magic numbers of unsupported formats, each with its error message.
const NOT_TEXT: &[(&[u8], &str)] = &[
    (
        b"\x1f\x8b",
        "the input is compressed with gzip; decompress it first",
    ),
    (
        b"\x28\xb5\x2f\xfd",
        "the input is compressed with Zstandard; decompress it first",
    ),
    (
        b"PK\x03\x04",
        "the input is a ZIP archive or a workbook (.xlsx, .ods); save the sheet as CSV",
    ),
    (
        b"\xd0\xcf\x11\xe0",
        "the input is a workbook (.xls); save the sheet as CSV",
    ),
    (
        b"\xff\xfe\0\0",
        "UTF-32 is not supported; save the file as UTF-8",
    ),
    (
        b"\0\0\xfe\xff",
        "UTF-32 is not supported; save the file as UTF-8",
    ),
];

/// Reads decoded text.
pub(super) struct Text<R> {
    source: R,
    source_ended: bool,
    raw: Vec<u8>,
    raw_from: usize,
    decoder: Decoder,
    decoder_ended: bool,
    text: Vec<u8>,
    text_from: usize,
    text_to: usize,
    /// The position at the end of the decoded text.
    end: Position,
    /// If set, each invalid byte becomes U+FFFD instead of an error, and is counted here.
    pub replaced: Option<u64>,
}

impl<R: Read> Text<R> {
    /// Takes the encoding from the byte order mark, else from `encoding`, else from the first
    /// bytes.
    pub fn new(mut source: R, encoding: Option<&'static Encoding>) -> io::Result<Text<R>> {
        let mut raw = Vec::with_capacity(BUFFER_BYTES);
        (&mut source)
            .take(BUFFER_BYTES as u64)
            .read_to_end(&mut raw)?;
        if encoding.is_none()
            && let Some((_, reason)) = NOT_TEXT.iter().find(|(start, _)| raw.starts_with(start))
        {
            return Err(invalid((*reason).to_owned()));
        }
        let marked = Encoding::for_bom(&raw).map(|(marked, _)| marked);
        let encoding = marked.or(encoding).unwrap_or_else(|| sniff(&raw));
        Ok(Text {
            source,
            source_ended: raw.is_empty(),
            raw,
            raw_from: 0,
            decoder: encoding.new_decoder_with_bom_removal(),
            decoder_ended: false,
            text: vec![0; BUFFER_BYTES],
            text_from: 0,
            text_to: 0,
            end: Position::START,
            replaced: None,
        })
    }

    pub fn encoding(&self) -> &'static Encoding {
        self.decoder.encoding()
    }

    fn decode_more(&mut self) -> io::Result<()> {
        while self.text_from == self.text_to && !self.decoder_ended {
            if self.raw_from == self.raw.len() && !self.source_ended {
                self.raw.clear();
                self.raw_from = 0;
                let limit = BUFFER_BYTES as u64;
                (&mut self.source).take(limit).read_to_end(&mut self.raw)?;
                self.source_ended = self.raw.is_empty();
            }
            let raw = &self.raw[self.raw_from..];
            let (result, read, written) = self.decoder.decode_to_utf8_without_replacement(
                raw,
                &mut self.text[..BUFFER_BYTES],
                self.source_ended,
            );
            self.raw_from += read;
            (self.text_from, self.text_to) = (0, written);
            self.end.pass_all(&self.text[..written]);
            match result {
                DecoderResult::InputEmpty => self.decoder_ended = self.source_ended,
                DecoderResult::OutputFull => {}
                DecoderResult::Malformed(length, _) if self.replaced.is_some() => {
                    let marks = "\u{fffd}".repeat(length.into());
                    self.text_to += marks.len();
                    self.text.resize(self.text.len().max(self.text_to), 0);
                    self.text[written..self.text_to].copy_from_slice(marks.as_bytes());
                    self.replaced = self.replaced.map(|count| count + u64::from(length));
                }
                DecoderResult::Malformed(length, after) => {
                    let at = self.raw_from.checked_sub(usize::from(length + after));
                    return Err(self.malformed(at.and_then(|at| self.raw.get(at)).copied()));
                }
            }
        }
        Ok(())
    }

    fn malformed(&self, byte: Option<u8>) -> io::Error {
        let (at, encoding) = (self.end, self.decoder.encoding());
        let byte = byte.map_or_else(
            || "a byte".to_owned(),
            |byte| format!("the byte {byte:02X}"),
        );
        let hint = match encoding == UTF_8 {
            true => {
                "; for a legacy Windows file use --encoding windows-1252, otherwise save it \
                 as UTF-8"
            }
            false => "",
        };
        invalid(format!(
            "{at}: {byte} is not valid {}{hint}",
            encoding.name()
        ))
    }
}

fn sniff(start: &[u8]) -> &'static Encoding {
    match start {
        [first, 0, second, 0, ..] if *first != 0 && *second != 0 => UTF_16LE,
        [0, first, 0, second, ..] if *first != 0 && *second != 0 => UTF_16BE,
        _ => UTF_8,
    }
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

impl<R: Read> BufRead for Text<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.decode_more()?;
        Ok(&self.text[self.text_from..self.text_to])
    }

    fn consume(&mut self, amount: usize) {
        self.text_from += amount;
    }
}

impl<R: Read> Read for Text<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let available = self.fill_buf()?;
        let count = available.len().min(buffer.len());
        buffer[..count].copy_from_slice(&available[..count]);
        self.consume(count);
        Ok(count)
    }
}
