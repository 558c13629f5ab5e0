//! Compressed frames: one Zstandard stream per connection, flushed at the end of each frame.
//!
//! The stream keeps its window between frames, so a single document is compressed against the
//! documents before it. Uncompressed frames may be interleaved; they are not part of the stream.
//! The body of a [`Kind::Compressed`] frame is:
//!
//! ```text
//!  0            1                    5
//!  | inner kind | expanded bytes u32 | the next blocks of the stream …
//! ```
//!
//! The receiver rejects an expanded size above the connection's frame limit, and allocates only as
//! the stream produces output. [`crate::compression_policy`] decides what is compressed.

use std::io;

use bytes::{Buf, Bytes};
use consensus::GroupId;
use zstd::stream::raw::{CParameter, DParameter, Decoder, Encoder, InBuffer, Operation, OutBuffer};

use crate::codec;
use crate::frame::{self, BODY_BYTES_MAX, Frame, FrameError, Kind};

/// Zstandard's default compression level. Level 1 misses many matches against earlier documents.
const LEVEL: i32 = 3;
/// The base-2 logarithm of the window size (1 MiB). It is part of the protocol, because the
/// receiver rejects a larger window.
const WINDOW_LOG: u32 = 20;
const PREFIX_BYTES: usize = 1 + 4;
/// The initial capacity of the buffer for a decompressed body, which doubles as needed.
const EXPANSION_STEP_BYTES: usize = 64 << 10;

/// The sending end of one connection's stream. Allocates on first use.
#[derive(Default)]
pub struct Compressor(Option<Encoder<'static>>);

impl Compressor {
    /// Whether a body of this size fits a frame even if it grows when compressed.
    pub fn fits(body_bytes: usize) -> bool {
        PREFIX_BYTES + zstd::compress_bound(body_bytes) <= BODY_BYTES_MAX
    }

    /// Compresses `body`, appends it to `buffer` as a `Compressed` frame, and returns the
    /// compressed body's size. The frame must be sent, because later frames refer back to its data.
    /// After an error, close the connection.
    pub fn encode(
        &mut self,
        buffer: &mut Vec<u8>,
        kind: Kind,
        group: GroupId,
        body: &[u8],
    ) -> io::Result<usize> {
        assert!(Self::fits(body.len()), "the caller checks the size");
        let encoder = match &mut self.0 {
            Some(encoder) => encoder,
            unused => {
                let mut encoder = Encoder::new(LEVEL)?;
                encoder.set_parameter(CParameter::WindowLog(WINDOW_LOG))?;
                unused.insert(encoder)
            }
        };
        let body_at = buffer.len() + frame::HEADER_BYTES;
        let mut outcome = Ok(());
        frame::encode(buffer, Kind::Compressed, group, |buffer| {
            buffer.push(kind as u8);
            buffer.extend_from_slice(&(body.len() as u32).to_le_bytes());
            outcome = compress_and_flush(encoder, body, buffer);
        });
        outcome.map(|()| buffer.len() - body_at)
    }
}

fn compress_and_flush(encoder: &mut Encoder, body: &[u8], buffer: &mut Vec<u8>) -> io::Result<()> {
    let mut input = InBuffer::around(body);
    loop {
        buffer.reserve(zstd::compress_bound(body.len() - input.pos()));
        let mut output = OutBuffer::around_pos(buffer, buffer.len());
        encoder.run(&mut input, &mut output)?;
        if input.pos() == body.len() && encoder.flush(&mut output)? == 0 {
            return Ok(());
        }
    }
}

/// The receiving end of one connection's stream. Allocates on first use.
#[derive(Default)]
pub struct Decompressor(Option<Decoder<'static>>);

impl Decompressor {
    /// Decompresses a `Compressed` frame, and returns any other frame unchanged. After an error,
    /// close the connection.
    pub fn expand(&mut self, frame: Frame, body_bytes_max: usize) -> Result<Frame, FrameError> {
        if frame.kind != Kind::Compressed {
            return Ok(frame);
        }
        let mut data = frame.body;
        if data.len() < PREFIX_BYTES {
            return Err(malformed("it is truncated"));
        }
        let kind = match Kind::from_byte(data.get_u8()) {
            Some(kind @ (Kind::Messages | Kind::Reply)) => kind,
            _ => return Err(malformed("only messages and replies may be compressed")),
        };
        let announced = data.get_u32_le() as usize;
        if announced > body_bytes_max {
            return Err(FrameError::TooLong {
                announced,
                allowed: body_bytes_max,
            });
        }
        let mut body = Vec::new();
        self.decompress(&data, announced, &mut body)
            .map_err(malformed)?;
        Ok(Frame {
            kind,
            group: frame.group,
            body: Bytes::from(body),
        })
    }

    fn decompress(&mut self, data: &[u8], announced: usize, body: &mut Vec<u8>) -> io::Result<()> {
        let decoder = match &mut self.0 {
            Some(decoder) => decoder,
            unused => {
                let mut decoder = Decoder::new()?;
                decoder.set_parameter(DParameter::WindowLogMax(WINDOW_LOG))?;
                unused.insert(decoder)
            }
        };
        let mut input = InBuffer::around(data);
        while body.len() <= announced {
            if body.len() == body.capacity() {
                // Allow one byte more than the announced size, to detect output that is too long.
                let step = body.len().max(EXPANSION_STEP_BYTES);
                body.reserve_exact(step.min(announced + 1 - body.len()));
            }
            decoder.run(&mut input, &mut OutBuffer::around_pos(body, body.len()))?;
            if input.pos() == data.len() && body.len() < body.capacity() {
                break;
            }
        }
        if body.len() != announced {
            let reason = format!("it does not expand to the announced {announced} bytes");
            return Err(io::Error::other(reason));
        }
        Ok(())
    }
}

fn malformed(detail: impl ToString) -> FrameError {
    codec::malformed(Kind::Compressed, detail)
}

#[cfg(test)]
mod tests;
